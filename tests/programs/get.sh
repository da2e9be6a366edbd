#!/bin/sh
# Prints the path of a program that tests compare with or talk to, and first installs it in .cache/programs if it is missing.
# usage: sh tests/programs/get.sh NAME [VERSION]
#   actionlint, kubectl, kube-apiserver, kube-controller-manager, kube-scheduler, kubelet, kube-proxy, kustomize
#       from conda-forge where micromamba is installed and finds the version; else built from the Go module
#   cargo-deny
#       likewise from conda-forge; else built from crates.io
#   cargo-mutants
#       always built from crates.io
#   etcd, etcdctl
#       always built from the Go module: conda-forge and Debian 12 have only 3.4
#   e2e.test, ginkgo, agnhost, nonewprivs, resource-consumer, sample-apiserver, socket-proxy
#       the conformance suite and the programs in its images; always built from the Go module
#   metrics-server, coredns
#       an aggregated API server, and the DNS server of Kubernetes; always built from the Go module
#   metallb-controller, metallb-speaker, cloud-controller
#       MetalLB, and the controllers of k8s.io/cloud-provider with its fake cloud; always built from the Go module
#   flannel
#       the daemon of that pod network, without the backends udp and tencent-vpc; always built from the Go module
#   gateway.test, echo-basic
#       the conformance suite of the Gateway API, and its backend; always built from the Go module
#   victoria-logs, fluentforward
#       receivers of logs: VictoriaLogs, and the OpenTelemetry Collector's receiver; always built from the Go module
#   csi-mock, csi-lib, csi-node-driver-registrar
#       CSI drivers of Kubernetes and cert-manager, and the sidecar that registers them; always built from the Go module
#   traefik
#       the release that `knarr ingress enable` installs, without DNS providers, Knative and basic auth; always built from the Go module
#   docker-compose
#       from conda-forge where micromamba is installed; else built from the Go module
#   helm, argocd, redis-server
#       the programs of tests/manual.sh clients; only from conda-forge
#   prebuilt-kubectl, prebuilt-kube-scheduler
#       the newest that conda-forge has; never built
#   sample-device-plugin, pod-resources
#       Kubernetes' device plugin for tests, and a client of the pod-resources socket; always built from the Go module
#   allocator-cases
#       prints the test cases of Kubernetes' device allocator, with its results; always built from the Go module
#   runc
#       a release with idmapped mounts; only from conda-forge
#   weed
#       SeaweedFS, an S3 server; only from conda-forge: its releases are not versions of a Go module
#   prometheus
#       only from conda-forge: Debian's build has no discovery in Kubernetes
#   promtool
#       from Debian's package, which is only unpacked, in the version that apt has
# QUICK_BUILD=1: builds Kubernetes, etcd and the receivers of logs in half the time, with less optimization.
#       Benchmarks refuse these slower copies, by setting OPTIMIZED_ONLY=1.
# PROGRAMS_DIR=DIR: an absolute path to use instead of .cache/programs, such as that of another checkout.
# A build takes minutes. micromamba and Go keep downloads and objects in the user's caches, so a second clone is fast.
set -eu
cd "$(dirname "$0")/../.."
. deploy/lib.sh
root=$PWD

case $#:${1:-} in
1:-h | 1:--help) show_help tests/programs/get.sh ;;
[12]:*) name=$1 ;;
*) usage_error tests/programs/get.sh "expected the name of a program" ;;
esac

traefik_version() { sed -n 's/^IMAGE.*:v\(.*\)"$/\1/p' python/knarr/ingress/settings.py; }

kubernetes=k8s.io/kubernetes
conda_package= debian_package= crate=
case $name in
etcd) go_package=go.etcd.io/etcd/server/v3 ;;
etcdctl) go_package=go.etcd.io/etcd/etcdctl/v3 ;;
kubectl) conda_package=kubernetes-client go_package=$kubernetes/cmd/$name ;;
kubelet | kube-proxy) conda_package=kubernetes-node go_package=$kubernetes/cmd/$name ;;
kube-apiserver | kube-controller-manager | kube-scheduler) conda_package=kubernetes-server go_package=$kubernetes/cmd/$name ;;
prebuilt-kubectl) name=kubectl conda_package=kubernetes-client && set -- $name 1.34.2 ;;
prebuilt-kube-scheduler) name=kube-scheduler conda_package=kubernetes-server && set -- $name "${2:-1.34.3}" ;;
kustomize) conda_package=$name go_package=sigs.k8s.io/kustomize/kustomize/v5 ;;
e2e.test) go_package=$kubernetes/test/e2e ;;
ginkgo) go_package=github.com/onsi/ginkgo/v2/ginkgo ;;
agnhost | nonewprivs | resource-consumer | sample-device-plugin) go_package=$kubernetes/test/images/$name ;;
sample-apiserver) go_package=k8s.io/$name ;;
metrics-server) module=sigs.k8s.io/$name go_package=$module/cmd/$name ;;
coredns) module=github.com/coredns/coredns go_package=. ;;
metallb-controller | metallb-speaker) module=go.universe.tf/metallb go_package=$module/${name#*-} ;;
flannel) module=github.com/flannel-io/flannel go_package=./daemon ;;
gateway.test) module=sigs.k8s.io/gateway-api/conformance go_package=$module ;;
echo-basic) module=sigs.k8s.io/gateway-api-conformance-images go_package=$module/$name ;;
victoria-logs) module=github.com/VictoriaMetrics/VictoriaLogs go_package=$module/app/$name ;;
fluentforward) module=github.com/open-telemetry/opentelemetry-collector-contrib/receiver/fluentforwardreceiver go_package=. ;;
allocator-cases | cloud-controller | csi-mock | pod-resources | socket-proxy) go_package=. ;;
csi-lib) module=github.com/cert-manager/csi-lib go_package=. ;;
csi-node-driver-registrar) module=github.com/kubernetes-csi/node-driver-registrar go_package=$module/cmd/$name ;;
actionlint) conda_package=$name module=github.com/rhysd/$name go_package=$module/cmd/$name ;;
cargo-deny) conda_package=$name crate=$name ;;
cargo-mutants) crate=$name ;;
docker-compose) conda_package=$name module=github.com/docker/compose/v5 go_package=$module/cmd ;;
helm) conda_package=kubernetes-helm ;;
argocd) conda_package=argocd-cli ;;
traefik) module=github.com/traefik/traefik/v3 go_package=./cmd/$name ;;
redis-server | prometheus) conda_package=$name ;;
runc) conda_package=$name ;;
weed) conda_package=seaweedfs ;;
promtool) debian_package=prometheus ;;
*) usage_error tests/programs/get.sh "unknown program $name" ;;
esac

case $name in
etcd | etcdctl) project=etcd version=${2:-3.6.8} module=$go_package ;;
kustomize) project=$name version=${2:-5.8.1} module=$go_package ;;
metrics-server) project=$name version=${2:-0.8.1} ;;
coredns) project=$name version=${2:-1.12.1} ;;
metallb-*) project=metallb version=${2:-0.16.2} ;;
flannel) project=$name version=${2:-0.27.4} ;;
gateway.test | echo-basic) project=gateway-api version=${2:-1.7.0} ;;
victoria-logs) project=$name version=${2:-1.52.2} ;;
fluentforward) project=$name version=${2:-0.165.1} ;;
csi-lib) project=$name version=${2:-0.12.0} ;;
csi-node-driver-registrar) project=$name version=${2:-1.3.1-0.20261123145223-94d9281501c9} ;;
actionlint) project=$name version=${2:-1.7.12} ;;
cargo-deny) project=$name version=${2:-0.19.0} ;;
cargo-mutants) project=$name version=${2:-27.1.0} ;;
docker-compose) project=$name version=${2:-5.5.1} ;;
helm) project=$name version=${2:-4.2.0} ;;
argocd) project=$name version=${2:-3.4.3} ;;
traefik) project=$name version=${2:-$(traefik_version)} ;;
redis-server) project=$name version=${2:-8.8.0} ;;
prometheus) project=$name version=${2:-2.34.0} ;;
runc) project=$name version=${2:-1.4.1} ;;
weed) project=seaweedfs version=${2:-4.18} ;;
promtool) project=$name version=debian ;;
*) project=kubernetes version=${2:-$(kubernetes_version)} ;;
esac
conda_version=$version
# conda-forge lacks some patch releases of Kubernetes, so any of the minor version will do there.
[ $project != kubernetes ] || conda_version=${version%.*}
directory=${PROGRAMS_DIR:-$root/.cache/programs}/$project-$conda_version
case ${QUICK_BUILD:-}:$project in
1:kubernetes | 1:etcd | 1:victoria-logs | 1:fluentforward) [ -d "$directory" ] || directory=$directory-quick ;;
esac
program=$directory/$name
case ${OPTIMIZED_ONLY:-}:$(realpath -m "$program") in
1:*-quick/"$name") fail "a benchmark needs an optimised $name" "unset QUICK_BUILD, or set PROGRAMS_DIR to a directory that has one" ;;
esac

from_conda_forge() {
    [ -n "$conda_package" ] && command -v micromamba >/dev/null || return 1
    environment=$directory/conda/$conda_package
    [ -x "$environment/bin/$name" ] ||
        micromamba create -y -q -p "$environment" --override-channels -c conda-forge "$conda_package=$conda_version" \
            >"$directory/conda.log" 2>&1 || return 1
    [ -x "$environment/bin/$name" ] && ln -sf "conda/$conda_package/bin/$name" "$program"
}

from_debian() {
    [ -n "$debian_package" ] || return 1
    (cd "$directory" && apt-get -qq -o APT::Sandbox::User=root download "$debian_package" && dpkg-deb -x ./*.deb root && rm ./*.deb) >&2 ||
        fail "cannot download the package $debian_package" "run this on Debian 12, after apt-get update"
    ln -sf "root/usr/bin/$name" "$program"
}

from_crate() {
    [ -n "$crate" ] || return 1
    say "building $name $version from crates.io"
    need_rust
    env -u CARGO_TARGET_DIR cargo install -q --locked --debug --root "$directory" "$crate@$version" >&2 ||
        fail "cannot build $name" "install micromamba, which downloads it"
    ln -sf "bin/$name" "$program"
}

# Kubernetes' go.mod names its libraries as directories. Outside its repository they are modules with their own versions.
require_kubernetes() {
    "$go" mod download "$kubernetes@v$version"
    libraries=$(sed -n "s|^.*\(k8s.io/[a-z-]*\) => ./staging/.*|\1 => \1 v0.${version#1.}|p" \
        "$("$go" env GOMODCACHE)/$kubernetes@v$version/go.mod")
    printf '\nrequire %s v%s\n\nreplace (\n%s\n)\n' "$kubernetes" "$version" "$libraries" >>go.mod
}

# One of the omitted backends needs a C compiler, and the other a large SDK.
copy_flannel_main() {
    "$go" mod download "$module@v$version"
    mkdir -p daemon
    grep -Ev 'backend/(udp|tencentvpc)"' "$("$go" env GOMODCACHE)/$module@v$version/main.go" >daemon/main.go
    version=$(cd "$root" && kubernetes_version) # to share compiled libraries with the other programs
    require_kubernetes
}

# Traefik is built in a copy of its module, because its go.mod replaces other modules. One of them is missing from the
# archive, and has only two empty types.
copy_traefik() {
    "$go" mod download "$module@v$version"
    cp -R --no-preserve=mode "$("$go" env GOMODCACHE)/$module@v$version/." .
    mkdir -p pkg/config/dynamic/ext
    echo 'module github.com/traefik/traefik/dynamic/ext' >pkg/config/dynamic/ext/go.mod
    printf 'package ext\n\ntype HTTP struct{}\ntype Router struct{}\n' >pkg/config/dynamic/ext/ext.go
    ldflags="$ldflags -X $module/pkg/version.Version=$version"
    omit_unused_traefik_parts
}

# The DNS providers' SDKs would double the time of the build. Not every module proxy has the untagged commits that
# Knative and basic auth need. In this build, basic auth rejects every password.
omit_unused_traefik_parts() {
    sed -i 's#/providers/dns"#/providers/dns/exec"#; s#dns\.NewDNSChallengeProviderByName(.*)#exec.NewDNSProvider()#' pkg/provider/acme/provider.go
    sed -i '/knative[."]/d; /Providers.Knative != nil {/,/^\t}/d' pkg/config/static/static_config.go
    sed -i '/conf.Knative != nil {/,/^\t}/d' pkg/provider/aggregator/aggregator.go
    sed -i 's/goauth.CheckSecret/func(string, string) bool { return false }/' pkg/middlewares/auth/basic_auth.go
    sed -i 's/RequireAuthStale/RequireAuth/' pkg/middlewares/auth/digest_auth.go
    "$go" mod edit -replace github.com/abbot/go-http-auth=github.com/abbot/go-http-auth@v0.4.0
}

# With Traefik's go.mod, the suite and its backend share compiled libraries with Traefik.
require_gateway_api() {
    suite=sigs.k8s.io/gateway-api/conformance@v$version
    module=github.com/traefik/traefik/v3
    version=$(cd "$root" && traefik_version)
    copy_traefik
    "$go" mod edit -require "$suite"
}

# With these versions, MetalLB shares compiled libraries with the other programs.
require_metallb() {
    printf '\nrequire sigs.k8s.io/controller-runtime v0.25.3\n' >>go.mod
    version=$(cd "$root" && kubernetes_version)
    require_kubernetes
    # MetalLB asks for newer releases of some of Kubernetes' dependencies, which would compile everything again.
    sed -nE 's#^\s(\S+) (v[1-9]\S*|v0\.[1-9]\S*|v0\.0\.0-\S*).*#replace \1 => \1 \2#p' \
        "$("$go" env GOMODCACHE)/$kubernetes@v$version/go.mod" | grep -v mdlayher/ >>go.mod
    echo 'replace github.com/mdlayher/socket => github.com/mdlayher/socket v0.2.1' >>go.mod # for its ARP library
}

from_go_module() {
    [ -n "${go_package:-}" ] || fail "cannot install $name from conda-forge" "install micromamba, or see $directory/conda.log"
    say "building $name $version from its Go module"
    go=$(sh tests/programs/go.sh)
    mkdir -p "$directory/go/$name"
    [ "$go_package" != . ] || cp "tests/programs/$name/main.go" "$directory/go/$name"
    cd "$directory/go/$name"
    export GOFLAGS='-mod=mod -buildvcs=false' CGO_ENABLED=0
    printf 'module programs\n\ngo 1.27.0\n' >go.mod
    [ "$name" != allocator-cases ] || "$go" mod edit -module k8s.io/dynamic-resource-allocation/structured/cases # to import internal packages
    ldflags='-s -w'
    [ "$name" != victoria-logs ] || CGO_ENABLED=1 # as in its releases, which compress with the C library
    if [ $project != kubernetes ]; then
        [ "$name" = traefik ] || printf '\nrequire %s v%s\n' "$module" "$version" >>go.mod
    else
        require_kubernetes
        stamp='-X k8s.io/component-base/version'
        ldflags="$ldflags $stamp.gitVersion=v$version $stamp.gitMajor=1 $stamp.gitMinor=${conda_version#1.}"
    fi
    [ $project != metallb ] || require_metallb
    [ "$name" != flannel ] || copy_flannel_main
    [ "$name" != traefik ] || copy_traefik
    [ $project != gateway-api ] || require_gateway_api
    if [ "${name##*.}" = test ]; then set -- test -c -vet=off; else set -- build; fi
    gcflags=-dwarf=false
    # Nothing measures these programs, and they compile faster without optimization.
    case $project:$conda_package:$directory in
    kubernetes::* | kubernetes:*-quick | metrics-server:* | coredns:* | metallb:* | gateway-api:* | flannel:* | traefik:*) gcflags="-N -l $gcflags" ;;
    *-quick) gcflags="-l -c=1 $gcflags" ;;
    esac
    [ "$gcflags" = -dwarf=false ] || export GOGC=off GOMEMLIMIT=2GiB
    # Much of their time is spent in the standard library, which stays optimized and is then compiled only once.
    "$go" "$@" -gcflags "all=$gcflags" -gcflags std=-dwarf=false -ldflags "$ldflags" -o "$name" "$go_package"
    mv "$name" "$program"
}

if [ ! -x "$program" ]; then
    mkdir -p "$directory"
    exec 9>"$directory/lock"
    flock 9 # tests that run in parallel ask at the same time
    [ -x "$program" ] || from_debian || from_conda_forge || from_crate || from_go_module >&2
fi
echo "$program"
