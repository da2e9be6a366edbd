#!/bin/sh
# Prints the Helm that tests/manual/helm/run.py uses: $HELM, else 3.22 built from its Go module, which takes some minutes once.
set -eu
cd "$(dirname "$0")/../.."
. deploy/lib.sh

if [ -n "${HELM:-}" ]; then echo "$HELM"; exit 0; fi
version=3.22.2
built=$PWD/.cache/helm/helm
if [ ! -x "$built" ]; then
    say "building Helm $version from its Go module"
    go=$(sh tests/programs/go.sh)
    GOBIN=$PWD/.cache/helm CGO_ENABLED=0 "$go" install -ldflags "-s -w" "helm.sh/helm/v3/cmd/helm@v$version" >&2
fi
echo "$built"
