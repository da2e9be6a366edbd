#!/bin/sh
# Prints the `knarr` of an earlier release. The first time, it is built from this clone's history into .cache/releases.
# usage: sh tests/programs/release.sh COMMIT
set -eu
cd "$(dirname "$0")/../.."
. deploy/lib.sh

[ $# = 1 ] || fail "name one commit" "usage: sh tests/programs/release.sh COMMIT"
release=$PWD/.cache/releases/$1
if [ ! -e "$release/.venv/built" ]; then
    git cat-file -e "$1^{commit}" 2>/dev/null || fail "this clone lacks the commit $1" "run: git fetch --unshallow"
    say "building the release $1"
    need_rust
    mkdir -p "$release"
    git archive "$1" | tar -x -C "$release"
    env -u CARGO_TARGET_DIR BUILD_ONLY=1 sh "$release/deploy/up.sh" >&2
    rm -rf "$release/target"
fi
echo "$release/.venv/bin/knarr"
