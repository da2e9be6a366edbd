#!/bin/sh
# Builds the packages: an sdist, a manylinux wheel and a .deb for each architecture, and a standalone install.sh.
# usage: sh deploy/package.sh [--arch amd64|arm64]... [--optimize] [--wheel FILE] [--out DIR]
#   --arch A      build only for this architecture (default: both)
#   --optimize    optimise at link time and, for this machine's architecture, by a profile; takes over a CPU hour
#   --wheel FILE  compile nothing; build the .deb from this wheel
#   --out DIR     where to write the packages (default: dist)
set -eu
caller=$PWD
cd "$(dirname "$0")/.."
. deploy/lib.sh
. deploy/packaging/pgo.sh

absolute() { (cd "$caller" && realpath -m -- "$1"); }

targets='' wheel='' cargo_profile=release out=$PWD/dist
while [ $# -gt 0 ]; do
    case $1 in
    -h | --help) show_help deploy/package.sh ;;
    --optimize) cargo_profile=optimized && shift && continue ;;
    --arch | --wheel | --out) [ -n "${2:-}" ] || usage_error deploy/package.sh "$1 needs a value" ;;
    *) usage_error deploy/package.sh "unknown argument: $1" ;;
    esac
    case $1=$2 in
    --arch=amd64 | --arch=x86_64) targets="$targets x86_64-unknown-linux-gnu" ;;
    --arch=arm64 | --arch=aarch64) targets="$targets aarch64-unknown-linux-gnu" ;;
    --arch=*) usage_error deploy/package.sh "--arch must be amd64 or arm64, not $2" ;;
    --wheel=*) wheel=$(absolute "$2") ;;
    --out=*) out=$(absolute "$2") ;;
    esac
    shift 2
done
[ -z "$wheel" ] || [ -z "$targets" ] || usage_error deploy/package.sh "--wheel and --arch cannot be combined"
[ -z "$wheel" ] || [ $cargo_profile = release ] || usage_error deploy/package.sh "--wheel and --optimize cannot be combined"
[ -z "$wheel" ] || [ -f "$wheel" ] || fail "$wheel does not exist"

# need_target TARGET: Rust's standard library for it
need_target() {
    [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup target add "$1" ||
        fail "Rust's standard library for $1 is missing" "run \`rustup target add $1\`, or select the other architecture with --arch"
}

# build_wheel TARGET DIRECTORY [OPTION ...]
build_wheel() {
    triple=$1 into=$2
    shift 2
    maturin build --profile "$cargo_profile" --locked --zig --compatibility manylinux_2_28 --target "$triple" --out "$into" "$@"
}

# standalone SCRIPT: prints it with the files that it sources in place
standalone() { awk '/^\. deploy\// { while ((getline line <$2) > 0) print line; next } { print }' "$1"; }

install_packages dpkg-deb=dpkg
mkdir -p "$out"
if [ -n "$wheel" ]; then
    need_tools "$UV_REQUIREMENT"
    python deploy/packaging/deb.py "$wheel" "$out"
else
    build_packages
    need_rust
    : "${targets:=x86_64-unknown-linux-gnu aarch64-unknown-linux-gnu}"
    for target in $targets; do need_target "$target"; done
    # zig compiles C and links for either architecture against glibc 2.28, whichever glibc this machine has.
    need_tools "$UV_REQUIREMENT" "$MATURIN_REQUIREMENT" "$ZIG_REQUIREMENT"
    staging=$(mktemp -d)
    trap 'rm -rf "$staging"' EXIT
    trap 'exit 130' INT TERM HUP
    stamp_build
    maturin sdist --out "$out"
    for target in $targets; do
        flags=${RUSTFLAGS:-} profile=''
        if [ $cargo_profile = optimized ] && [ "$target" = "$(rustc --print host-tuple)" ]; then
            need_profdata
            record_profile "$target"
            flags="$flags -Cprofile-use=$profile"
        fi
        say "building the wheel for $target"
        (export RUSTFLAGS="$flags" && build_wheel "$target" "$staging")
        [ -z "$profile" ] || check_profile "$target"
        python deploy/packaging/deb.py "$staging"/*.whl "$out"
        mv "$staging"/*.whl "$out"
    done
fi
standalone deploy/install.sh >"$out/install.sh"
(cd "$out" && sha256sum knarr[-_][0-9]* install.sh >SHA256SUMS)
say "the packages are in $out"
