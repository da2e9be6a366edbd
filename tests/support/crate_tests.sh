#!/bin/sh
# Lints and compiles the tests of the crates, and runs them side by side. Cargo runs one binary at a time, and some mostly wait.
# usage: sh tests/support/crate_tests.sh [--no-run] [TARGETS]      TARGETS: as for cargo test; --workspace --all-targets
set -eu
cd "$(dirname "$0")/../.."

[ "${1:-}" != --no-run ] || { no_run=1 && shift; }
[ $# -gt 0 ] || set -- --workspace --all-targets
# The bindings have no tests. They are compiled for the lints, which needs no Python.
messages=$(
    CARGO_BUILD_WARNINGS=deny PYO3_NO_PYTHON=1 PYO3_BUILD_EXTENSION_MODULE=1 \
        cargo test --config 'build.rustc-wrapper="tests/support/rustc.sh"' --release --locked -q "$@" \
        --no-run --message-format=json-render-diagnostics
)
[ -z "${no_run:-}" ] || exit 0

# Each binary runs in its crate's directory, as with cargo. Its output is printed in one piece when it has ended.
RUN_BINARY='cd "$0" && output=$(timeout --foreground 3600 "$1" -q 2>&1) && result=passed || result=FAILED
printf "%s (%s) %s%s\n\n" "${0##*/}" "${1##*/}" $result "$output"
[ $result = passed ]'

# Examples, benchmarks and libraries without tests have "test":false.
printf '%s\n' "$messages" |
    sed -n 's|.*"manifest_path":"\([^"]*\)/Cargo.toml","target":{[^}]*"test":true}.*"executable":"\([^"]*\)".*|"\1" "\2"|p' |
    sort | xargs -L 1 -P 3 sh -c "$RUN_BINARY"
