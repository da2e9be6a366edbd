#!/bin/sh
# Runs the test binaries of the crates side by side. Cargo runs one at a time, and some of them mostly wait.
# usage: cargo test --no-run --message-format=json ... | sh tests/support/crate_tests.sh
set -eu

# Each binary runs in its crate's directory, as with cargo. Its output is printed in one piece when it has ended.
RUN_BINARY='cd "$0" && output=$(timeout --foreground 3600 "$1" -q 2>&1) && result=passed || result=FAILED
printf "%s (%s) %s%s\n\n" "${0##*/}" "${1##*/}" $result "$output"
[ $result = passed ]'

messages=$(cat)
case $messages in
*'"reason":"build-finished","success":true'*) ;;
*) echo "error: the tests of the crates were not built" >&2 && exit 1 ;;
esac
printf '%s\n' "$messages" |
    sed -n 's|.*"manifest_path":"\([^"]*\)/Cargo.toml".*"profile":{[^}]*"test":true}.*"executable":"\([^"]*\)".*|"\1" "\2"|p' |
    sort | xargs -L 1 -P 3 sh -c "$RUN_BINARY"
