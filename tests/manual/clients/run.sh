#!/bin/sh
# Runs other people's clients, unchanged, against a cluster with real containers. Needs root, micromamba, a JDK and Maven.
# usage: sh tests/manual.sh clients [--record] [PROGRAM ...]
#   PROGRAM     helm, kr8s, fabric8, kopf, traefik, argocd or kubelet; the default is all
#   --record    write the results into docs/reference/conformance.md
# The output of each program is kept in .cache/clients/logs.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/manual/clients/run.sh ;; esac
[ "$(id -u)" = 0 ] || fail "containers need root" "sudo sh tests/manual.sh clients"
command -v mvn >/dev/null || fail "fabric8 needs Java 25 and Maven 3.10" "put java and mvn in PATH"
build_packages
node_packages
build
local_images

cache=$PWD/.cache/clients
mkdir -p "$cache/bin"
for name in kubectl kubelet helm traefik argocd redis-server; do
    program=$(sh tests/programs/get.sh $name)
    ln -sf "$program" "$cache/bin/$name"
done
[ -x "$cache/python/bin/pip" ] || .venv/bin/python -m venv "$cache/python"
"$cache/python/bin/pip" install --disable-pip-version-check -q -r tests/manual/clients/requirements.txt
[ "$cache/jars" -nt tests/manual/clients/pom.xml ] || {
    rm -rf "$cache/jars"
    mvn -B -q -f tests/manual/clients/pom.xml dependency:copy-dependencies -DoutputDirectory="$cache/jars"
}
# Argo CD's CRDs are in its Go module.
argocd=github.com/argoproj/argo-cd/v3@v3.4.3
go=$(sh tests/programs/go.sh)
(cd / && "$go" mod download $argocd)
ln -sfn "$("$go" env GOMODCACHE)/$argocd/manifests/crds" "$cache/argocd-crds"

KUBECTL=$cache/bin/kubectl exec unshare --net .venv/bin/python -m tests.manual.clients.run "$@"
