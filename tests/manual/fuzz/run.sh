#!/bin/sh
# Fuzzes knarr's parsers with cargo-fuzz. Fails if an input causes a panic, takes 10 seconds or needs 2 GB.
# usage: sh tests/manual.sh fuzz [TARGET ...]      no argument: all targets in tests/fuzz/fuzz_targets
# DURATION=600: seconds for each target. JOBS=N: targets at a time; the default is the number of CPUs.
# Each target keeps its corpus, its log and its findings in .cache/fuzz/TARGET.
set -eu
cd "$(dirname "$0")/../../.."
. deploy/lib.sh

CARGO_FUZZ_VERSION=0.13.2

all=$(ls tests/fuzz/fuzz_targets | sed 's/\.rs$//' | xargs)
for target; do
    case $target in -h | --help) show_help tests/manual/fuzz/run.sh ;; esac
    [ -e "tests/fuzz/fuzz_targets/$target.rs" ] || fail "no target $target" "the targets are: $all"
done

need_rust
[ "$(id -u)" != 0 ] || { build_packages; install_packages c++=g++; }
tools=$PWD/.cache/cargo-fuzz-$CARGO_FUZZ_VERSION
[ -x "$tools/bin/cargo-fuzz" ] || cargo install cargo-fuzz --version $CARGO_FUZZ_VERSION --locked --debug --root "$tools"
# The parsers have no unsafe code, so no sanitizer is needed, and stable Rust is enough.
PATH=$tools/bin:$PATH RUSTFLAGS='-Clto=off -Cdebuginfo=0' \
    cargo fuzz build --fuzz-dir tests/fuzz --sanitizer none --release --features libfuzzer --codegen-units 64
PROGRAMS=${CARGO_TARGET_DIR:-target}/$(rustc --print host-tuple)/release
export PROGRAMS DURATION="${DURATION:-600}"

say "fuzzing for $DURATION s each"
printf '%s\n' ${*:-$all} | xargs -n 1 -P "${JOBS:-$(nproc)}" sh -c '
    directory=.cache/fuzz/$0
    mkdir -p "$directory/corpus" "$directory/seeds"
    if KNARR_FUZZ_SEEDS=$directory/seeds "$PROGRAMS/$0" -max_total_time="$DURATION" -timeout=10 -rss_limit_mb=2048 \
        -max_len=8192 -artifact_prefix="$directory/" "$directory/corpus" "$directory/seeds" 2>"$directory/log"; then
        echo "$0: $(tail -n 1 "$directory/log")"
    else
        echo "$0: FAILED, see $directory/log. To repeat it: $PROGRAMS/$0 $(sed -n "s/.*Test unit written to //p" "$directory/log")"
        exit 1
    fi' || fail "a target has failed" "fix the parser, and add the input to the tests of its crate"
