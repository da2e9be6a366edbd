#!/bin/sh
# Prints a directory with the programs of real operators, and first builds those that are missing from their Go modules.
# usage: sh tests/programs/operators.sh
# The directory `sources` in it has a link to each module, for the manifests and charts. PROGRAMS_DIR is as for get.sh.
set -eu
cd "$(dirname "$0")/../.."
. deploy/lib.sh
[ $# = 0 ] || usage_error tests/programs/operators.sh "expected no arguments"

libraries=v0.$(kubernetes_version | cut -d. -f2-)
velero_version=v1.18.3
modules="
github.com/bitnami/sealed-secrets v0.40.0
github.com/cloudnative-pg/cloudnative-pg v1.31.0
github.com/fluxcd/kustomize-controller v1.9.6
github.com/prometheus-operator/prometheus-operator v0.94.2
github.com/vmware-tanzu/velero $velero_version
github.com/vmware-tanzu/velero-plugin-for-aws v1.14.3
"
# Only for the definitions of Flux's sources.
source_controller=github.com/fluxcd/source-controller@v1.9.6

go=$(sh tests/programs/go.sh)
directory=${PROGRAMS_DIR:-$PWD/.cache/programs}/operators-$(echo "$modules $source_controller $libraries" | cksum | cut -d' ' -f1)
mkdir -p "$directory/sources"
cd "$directory"
exec 9>lock
flock 9
export GOFLAGS='-mod=mod -buildvcs=false' CGO_ENABLED=0

# One module requires them all, so that they share compiled libraries. Kubernetes' libraries must be of one release.
# The replacements are those of Flux's and Velero's own go.mod.
[ -e go.mod ] || cat >go.mod <<END
module operators

go 1.27.0

require ($modules
k8s.io/apiextensions-apiserver $libraries
k8s.io/apiserver $libraries
k8s.io/cli-runtime $libraries
k8s.io/component-base $libraries
k8s.io/kube-aggregator $libraries
k8s.io/kubectl $libraries
)

replace github.com/opencontainers/go-digest => github.com/opencontainers/go-digest v1.0.1-0.20220411205349-bde1400a84be
replace github.com/kopia/kopia => github.com/project-velero/kopia v0.0.0-20251230033609-d946b1e75197
END

# build_program NAME PACKAGE. Without the tag, gRPC's xDS code does not compile with these versions.
build_program() {
    [ ! -x "$1" ] || return 0
    say "building $1 from its Go module"
    "$go" build -tags disable_grpc_modules -gcflags 'all=-N -l -dwarf=false' -o "$1.new" \
        -ldflags "-s -w -X github.com/vmware-tanzu/velero/pkg/buildinfo.Version=$velero_version" "github.com/$2"
    mv "$1.new" "$1"
}

# link_source MODULE@VERSION
link_source() {
    link=sources/$(basename "${1%@*}")
    [ ! -d "$link" ] || return 0
    (cd / && "$go" mod download "$1") # outside of the module, whose requirements it would change
    ln -sfn "$("$go" env GOMODCACHE)/$1" "$link"
}

{
    for module in $(echo "$modules" | tr ' ' @) $source_controller; do link_source "$module"; done
    build_program cnpg-manager cloudnative-pg/cloudnative-pg/cmd/manager
    build_program kustomize-controller fluxcd/kustomize-controller
    build_program prometheus-operator prometheus-operator/prometheus-operator/cmd/operator
    build_program prometheus-config-reloader prometheus-operator/prometheus-operator/cmd/prometheus-config-reloader
    build_program velero vmware-tanzu/velero/cmd/velero
    build_program velero-restore-helper vmware-tanzu/velero/cmd/velero-restore-helper
    build_program velero-plugin-for-aws vmware-tanzu/velero-plugin-for-aws/velero-plugin-for-aws
    build_program sealed-secrets-controller bitnami/sealed-secrets/cmd/controller
    build_program kubeseal bitnami/sealed-secrets/cmd/kubeseal
} >&2
echo "$directory"
