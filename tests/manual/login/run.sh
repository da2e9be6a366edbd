#!/bin/sh
# Logs in at a real OIDC provider with kubectl, and checks the suite's cases of login and admission against kube-apiserver.
# usage: sh tests/manual.sh login [PYTEST ARGUMENT ...]
# Needs Node.js with npm.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

case ${1:-} in -h | --help) show_help tests/manual/login/run.sh ;; esac
NODE=$(command -v node) && command -v npm >/dev/null || fail "Node.js is missing" "apt-get install nodejs npm"
build
.venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt

directory=$PWD/.cache/programs/oidc-provider-9.16.1
[ -d "$directory/node_modules/oidc-provider" ] || npm install --silent --ignore-scripts --prefix "$directory" oidc-provider@9.16.1
cp tests/manual/login/provider.mjs "$directory"
KUBECTL=${KUBECTL:-$(sh tests/programs/get.sh kubectl)}
KUBE_APISERVER=${KUBE_APISERVER:-$(sh tests/programs/get.sh kube-apiserver)}
export NODE KUBECTL KUBE_APISERVER OIDC_PROVIDER="$directory/provider.mjs"
exec .venv/bin/python -m pytest tests/manual/login/test_real_provider.py tests/manual/login/test_kubernetes.py "$@"
