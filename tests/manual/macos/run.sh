#!/bin/sh
# Checks on Linux that the core compiles for macOS on arm64, and that the dependencies have wheels. It links nothing.
# usage: sh tests/manual.sh macos
# Rust and its standard library for macOS come from conda-forge, and zig compiles the C code of the dependencies.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

case ${1:-} in
'') ;;
-h | --help) show_help tests/manual/macos/run.sh ;;
*) usage_error tests/manual/macos/run.sh "unknown argument: $1" ;;
esac

target=aarch64-apple-darwin version=$RUST_MINIMUM
rust=$PWD/.cache/programs/rust-macos-$version
need_tools "$ZIG_REQUIREMENT"
[ -d "$rust/lib/rustlib/$target" ] ||
    micromamba create -y -q -p "$rust" --override-channels -c conda-forge "rust=$version" "rust-std-$target=$version" ||
    fail "cannot install Rust $version for $target from conda-forge" "install micromamba"

printf '#!/bin/sh\nexec python -m ziglang cc -target aarch64-macos "$@"\n' >"$rust/zig-cc"
chmod +x "$rust/zig-cc"
export RUSTC="$rust/bin/rustc" CC_aarch64_apple_darwin="$rust/zig-cc" AR_aarch64_apple_darwin=ar
export CRATE_CC_NO_DEFAULTS=1 # The default flags are for Apple's compiler.
export CARGO_TARGET_AARCH64_APPLE_DARWIN_RUSTFLAGS=-Dwarnings
export CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 PYO3_NO_PYTHON=1
# mimalloc's C code needs a header of Apple's SDK, so the setting skips its build script.
"$rust/bin/cargo" check --locked --keep-going --target $target -p knarr-py --features pyo3/extension-module \
    --config "target.$target.mimalloc.rustc-link-lib=[]"
say "the core compiles for $target"

python -c 'import tomllib; print(*tomllib.load(open("pyproject.toml", "rb"))["project"]["dependencies"], sep="\n")' \
    >"$rust/requirements.txt"
pip install --disable-pip-version-check -q --dry-run --ignore-installed --target "$rust/unused" \
    --platform macosx_13_0_arm64 --only-binary :all: -r "$rust/requirements.txt"
say "each Python dependency has a wheel for macOS"
