#!/bin/sh
# Fails if a Python package that knarr or its tests use has a known vulnerability. Asks PyPI, and builds nothing.
# usage: sh tests/audit.sh [OPTION OF pip-audit ...]      such as --ignore-vuln ID
set -eu
cd "$(dirname "$0")/.."
. deploy/lib.sh
case ${1:-} in -h | --help) show_help tests/audit.sh ;; esac

need_tools "$UV_REQUIREMENT" 'pip-audit>=2.10,<3'
pins=$(mktemp -d)
trap 'rm -rf "$pins"' EXIT
trap 'exit 130' INT TERM HUP

# resolve NAME ARGUMENT ...
resolve() {
    name=$1
    shift
    uv pip compile --quiet --only-binary :all: --python-version "$PYTHON_VERSION" --output-file "$pins/$name" "$@"
}

# A .deb holds the newest versions. An upgrade by wheel keeps what is installed, down to the lowest allowed.
resolve newest --all-extras pyproject.toml
resolve lowest --all-extras --resolution lowest-direct pyproject.toml
resolve test tests/requirements.txt

failed=
for name in newest lowest test; do
    say "the $name dependencies"
    pip-audit --strict --no-deps --disable-pip --progress-spinner off --requirement "$pins/$name" "$@" || failed="$failed $name"
done
[ -z "$failed" ] || fail "the audit failed for:$failed" "raise the versions in pyproject.toml or tests/requirements.txt"
