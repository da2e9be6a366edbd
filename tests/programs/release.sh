#!/bin/sh
# Prints the `knarr` of an earlier release. The first time, it is built from this clone's history into .cache/releases.
# usage: sh tests/programs/release.sh NUMBER      docs/reference/compatibility.md lists the releases
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

[ $# = 1 ] || fail "name one release" "usage: sh tests/programs/release.sh NUMBER"
commit=$(release_commit "$1")
[ -n "$commit" ] || fail "there is no release $1" "docs/reference/compatibility.md lists them"
release=$PWD/.cache/releases/$commit
if [ ! -e "$release/.venv/built" ]; then
    git cat-file -e "$commit^{commit}" 2>/dev/null || fail "this clone lacks the commit $commit" "run: git fetch --unshallow"
    say "building the release $1"
    need_rust
    mkdir -p "$release"
    git archive "$commit" | tar -x -C "$release"
    # Its own script might take a Python that is newer than the release. Any Rust from the release's minimum on will do.
    case $1 in 0.[1-5]) PYTHON_VERSION=3.11 ;; esac
    need_python "$PWD/.cache/python"
    "$PYTHON" -m venv --clear "$release/.venv"
    env -u CARGO_TARGET_DIR BUILD_ONLY=1 sh "$release/deploy/up.sh" >&2
    rm -rf "$release/target"
fi
echo "$release/.venv/bin/knarr"
