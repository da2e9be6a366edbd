#!/bin/sh
# Drives the dashboard in headless Chromium, against a cluster with real containers. Needs root.
# usage: sh tests/manual.sh dashboard [ARGUMENT OF PYTEST ...]
# CHROMIUM=FILE: test with this browser.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh
case ${1:-} in -h | --help) show_help tests/manual/dashboard/run.sh ;; esac

[ "$(id -u)" = 0 ] || fail "this test needs root" "run it as root"
is_built || build_packages
node_packages
[ -n "${CHROMIUM:-}" ] || install_packages chromium,chromium-browser=chromium
build
.venv/bin/pip install --disable-pip-version-check -q -r tests/requirements.txt -r tests/manual/dashboard/requirements.txt
KUBECTL=$(sh tests/programs/kubectl.sh)
export KUBECTL
exec .venv/bin/python -m pytest tests/manual/dashboard/test_browser.py "$@"
