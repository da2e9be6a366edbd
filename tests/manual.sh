#!/bin/sh
# Runs one of the tests that take too long for tests/run.sh. It first installs and builds what the test needs.
# usage: sh tests/manual.sh NAME [ARGUMENT ...]      docs/maintainers/testing.md says what each does, and which need root
#   addons, backups, compose, csi, dashboard, databases, encryption, faults, history, ingress, keys, login, odd, operators,
#   runtimes, vm                                                             the arguments are pytest's
#   why kubernetes|knarr                                                     likewise; -s prints each diagnosis
#   coverage [PATH ...]                                                      these tests instead of tests/unit
#   tutorial                                                                 likewise; -s prints the session
#   hosts N                                                                  this many nodes join three masters
#   helm, macos, metrics_server, monitoring                                  no arguments
#   devices, user_namespaces                                                 no arguments
#   controllers [SCENARIO ...], gateway [FLAG OF THE SUITE ...], manifests [COUNT | --record]
#   accidents, authorization, clients, conformance, dra, drill, fuzz, histories, instructions, kubelet, packages, plan, record,
#   releases, scheduler, services, mutants, mutations, soak, suites, upgrade, verdicts NAME --help lists the arguments
# CHROMIUM, ETCD, HELM, KUBECTL, KUBELET, KUBE_APISERVER: test with these programs.
# ROUNDS=N, SEED=N: databases makes this many backups, and chooses its kills by this seed. operators causes this many failovers.
# PROPAGATION=private|shared: csi runs with only this propagation of mounts.
set -eu
name=${1:-}
# A test with a long set-up has a script of its own.
for script in "$(dirname "$0")/manual/$name/run.sh" "$(dirname "$0")/peers/$name/run.sh"; do
    [ ! -e "$script" ] || { shift && exec sh "$script" "$@"; }
done
cd "$(dirname "$0")/.."
. tests/support/lib.sh

use_coverage() {
    use_python
    pip install --disable-pip-version-check -q 'coverage>=7.17,<8'
    [ "$(id -u)" != 0 ] || install_packages ip=iproute2 mount=mount node=nodejs systemd-analyze=systemd
}

use_cluster() {
    use_python
    use_kubectl
}
use_containers() {
    need_root "the test $name"
    node_packages
    use_cluster
}
use_containerd_2() {
    use_containers
    if ! containerd --version | grep -Eq ' v?2\.'; then
        . tests/manual/runtimes/fetch.sh
        [ -d "$runtimes" ] || fetch_runtimes
        PATH=$runtimes/usr/bin:$PATH
    fi
    runc=$(program_path runc)
    PATH=$(dirname "$runc"):$PATH
}
need_checkout_outside_tmp() {
    case $PWD in /tmp/*) fail "the test $name hides /tmp, where its plugin creates devices" "use a checkout elsewhere" ;; esac
}
run_module() {
    use_cluster
    python -m "$@"
}
PYTEST="python -m pytest -m manual tests/manual/$name"

test_authorization() { run_module tests.api.authorization "$@"; }
test_controllers() { run_module tests.peers.oracle.run "$@"; }
test_helm() { run_module tests.manual.helm.run; }
test_histories() { run_module tests.peers.oracle.histories "$@"; }
test_manifests() { run_module tests.peers.differential.manifests "$@"; }
test_plan() { run_module tests.manual.plan.run "$@"; }
test_scheduler() { run_module tests.peers.oracle.scheduler "$@"; }

test_accidents() {
    use_containers
    install_packages restic=restic rsync=rsync
    HELM=${HELM:-$(program_path helm)}
    export HELM
    offline python -m tests.chaos.accidents "$@"
}

test_addons() {
    use_containers
    get_programs cloud-controller coredns flannel kube-proxy metallb-controller metallb-speaker
    offline $PYTEST "$@"
}

test_backups() {
    use_containers
    use_etcd
    install_packages age=age curl=curl restic=restic
    get_programs weed
    offline $PYTEST "$@"
}

test_compose() {
    use_traefik
    docker_packages
    install_packages pebble=pebble openssl=openssl curl=curl
    install_packages buildah=buildah pg_ctlcluster=postgresql /usr/lib/python3/dist-packages/psycopg2=python3-psycopg2
    get_programs docker-compose
    sh tests/programs/get.sh docker-compose 2.26.1 >/dev/null
    [ -z "${COMPOSE_FILES:-}" ] || get_programs etcd kube-apiserver kube-controller-manager kube-scheduler
    offline $PYTEST "$@"
}

test_coverage() {
    use_coverage
    [ $# -gt 0 ] || set -- tests/unit
    report=$PWD/.cache/coverage
    rm -rf "$report"
    export COVERAGE_FILE="$report/data"
    status=0
    coverage run -m pytest "$@" || status=$?
    coverage html -q -d "$report/html"
    coverage json -q -o "$report/files.json"
    python -m tests.manual.coverage.summary "$report/files.json" >"$report/summary.md"
    cat "$report/summary.md"
    say "the report for each file is in $report/html"
    return $status
}

test_csi() {
    use_containers
    install_packages mkfs.ext4=e2fsprogs losetup=mount
    get_programs csi-mock csi-lib csi-node-driver-registrar
    for propagation in ${PROPAGATION:-private shared}; do
        unshare --mount --net sh tests/manual/csi/isolate.sh "$propagation" $PYTEST -x "$@"
    done
}

test_dashboard() {
    use_containers
    [ -n "${CHROMIUM:-}" ] || install_packages chromium,chromium-browser=chromium
    $PYTEST "$@"
}

test_databases() {
    use_containers
    install_packages pg_ctlcluster=postgresql /usr/bin/sqlite3=sqlite3 restic=restic
    offline $PYTEST "$@"
}

test_devices() {
    need_checkout_outside_tmp
    use_containerd_2
    KUBELET=${KUBELET:-$(program_path kubelet)}
    DEVICE_PLUGIN=$(program_path sample-device-plugin)
    POD_RESOURCES=$(program_path pod-resources)
    export KUBELET DEVICE_PLUGIN POD_RESOURCES
    python -m tests.peers.devices.run
}

test_dra() {
    use_containerd_2
    sh tests/peers/conformance/run.sh --dra "$@"
}

test_drill() {
    use_containers
    python -m tests.chaos.drill "$@"
}

test_encryption() {
    use_cluster
    use_etcd
    $PYTEST "$@"
}

test_faults() {
    use_containers
    install_packages cc=gcc curl=curl restic=restic
    export FORK_COMMANDS="${FORK_COMMANDS:-1}"
    without_disk_pressure offline $PYTEST "$@"
}

test_history() {
    use_cluster
    use_etcd
    $PYTEST "$@"
}

test_hosts() {
    use_containers
    without_disk_pressure python -m tests.manual.hosts "$@"
}

use_traefik() {
    use_containers
    python -c 'from tests.support import ingress; ingress.traefik_image(); ingress.module_proxy()'
}

test_gateway() {
    use_traefik
    get_programs gateway.test echo-basic
    offline python -m tests.manual.gateway.run "$@"
}

test_ingress() {
    use_traefik
    install_packages pebble=pebble openssl=openssl curl=curl
    offline $PYTEST -x "$@"
}

test_instructions() {
    use_python
    install_packages valgrind=valgrind
    python -m bench.instructions "$@"
}

test_keys() {
    use_containers
    use_etcd
    offline $PYTEST -x "$@"
}

test_kubelet() {
    use_containers
    KUBELET=${KUBELET:-$(program_path kubelet)}
    export KUBELET
    python -m tests.peers.kubelet.run "$@"
}

test_login() {
    use_cluster
    install_packages node=nodejs npm=npm
    directory=$PWD/.cache/programs/oidc-provider-9.18.0
    [ -d "$directory/node_modules/oidc-provider" ] ||
        npm install --silent --ignore-scripts --prefix "$directory" oidc-provider@9.18.0
    cp tests/manual/login/provider.mjs "$directory"
    NODE=$(command -v node)
    KUBE_APISERVER=${KUBE_APISERVER:-$(program_path kube-apiserver)}
    export NODE KUBE_APISERVER OIDC_PROVIDER="$directory/provider.mjs"
    $PYTEST "$@"
}

test_metrics_server() {
    use_containers
    server=$(program_path metrics-server)
    go=$(sh tests/programs/go.sh)
    source=$("$go" -C "$(dirname "$server")/go/metrics-server" mod download -json sigs.k8s.io/metrics-server |
        sed -n 's/.*"Dir": "\(.*\)",/\1/p')
    offline python -m tests.manual.metrics_server.run "$server" "$source/manifests/base"
}

test_monitoring() {
    use_containers
    get_programs promtool prometheus
    python -m tests.manual.monitoring.rules "$(program_path promtool)"
    offline python -m tests.manual.monitoring.run "$(program_path prometheus)"
}

test_mutants() {
    use_python
    need_rust
    CARGO_MUTANTS=$(program_path cargo-mutants) python -m tests.manual.mutations.crates "$@"
}

test_mutations() {
    use_coverage
    python -m tests.manual.mutations.run "$@"
}

test_odd() {
    use_python
    ODD_SEEDS=${ODD_SEEDS:-100} python -m pytest tests/unit/*/test_odd_*.py "$@"
}

test_operators() {
    use_containers
    install_packages pg_ctlcluster=postgresql curl=curl openssl=openssl
    get_programs helm prometheus weed
    sh tests/programs/operators.sh >/dev/null
    offline $PYTEST "$@"
}

test_services() {
    use_containers
    python -m tests.peers.services.run "$@"
}

test_soak() {
    use_containers
    python -m tests.manual.soak "$@"
}

test_suites() {
    use_containers
    python -m tests.peers.suites.run "$@"
}

test_tutorial() {
    use_traefik
    install_packages pebble=pebble openssl=openssl curl=curl buildah=buildah /usr/bin/python3=python3
    get_programs redis-server
    offline $PYTEST "$@"
}

test_user_namespaces() {
    need_checkout_outside_tmp
    use_containerd_2
    DEVICE_PLUGIN=$(program_path sample-device-plugin)
    export DEVICE_PLUGIN
    # The plugin creates its devices in /tmp. `knarr down` must not see a cluster of the host in the same directory.
    unshare --mount --net --pid --fork --mount-proc sh -c 'mount -t tmpfs tmpfs /tmp && "$@"' sh \
        sh tests/manual/csi/isolate.sh shared $PYTEST -x "$@"
}

use_verdicts_site() {
    use_traefik
    install_packages cc=gcc
    get_programs docker-compose
}

test_releases() {
    use_verdicts_site
    offline python -m tests.chaos.releases "$@"
}

test_verdicts() {
    use_verdicts_site
    offline python -m tests.chaos.verdicts "$@"
}

test_why() {
    case ${1:-} in kubernetes | knarr) ;; *) usage_error tests/manual.sh "expected kubernetes or knarr" ;; esac
    use_containers
    python -m tests.manual.why.run "$@"
}

case $name in -h | --help) show_help tests/manual.sh ;; esac
[ "$(command -v "test_$name")" = "test_$name" ] || usage_error tests/manual.sh "unknown test '$name'"
shift
"test_$name" "$@"
