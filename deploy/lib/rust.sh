# Finds Rust, or downloads it into .cache. The user's own toolchains and shell profile are never changed.

RUST_MINIMUM=1.100

# rustup would install the toolchain that rust-toolchain.toml names. If the user lacks it, try their default one.
select_installed_toolchain() {
    [ -z "${RUSTUP_TOOLCHAIN:-}" ] && [ -e rust-toolchain.toml ] && command -v rustup >/dev/null 2>&1 || return 0
    pinned=$(sed -n 's/^channel = "\(.*\)"$/\1/p' rust-toolchain.toml)
    # Outside the project, because older versions of rustup install it on any command.
    case $(cd / && rustup toolchain list 2>/dev/null) in
    *"$pinned"-*) ;;
    *)
        default=$(cd / && rustup default 2>/dev/null | cut -d' ' -f1)
        [ -n "$default" ] && export RUSTUP_TOOLCHAIN="$default"
        ;;
    esac
}

rust_is_usable() {
    command -v cargo >/dev/null 2>&1 && select_installed_toolchain || return 1
    have=$(rustc --version 2>/dev/null | cut -d' ' -f2)
    [ "$(printf '%s\n%s\n' "$RUST_MINIMUM" "$have" | sort -V | head -n1)" = "$RUST_MINIMUM" ]
}

# need_rust: puts cargo and rustc in PATH
need_rust() {
    ! rust_is_usable || return 0
    PATH=${CARGO_HOME:-${HOME:-}/.cargo}/bin:$PATH
    ! rust_is_usable || return 0
    rust=$PWD/.cache/rust
    export RUSTUP_HOME="$rust/rustup" PATH="$rust/bin:$PATH"
    unset RUSTUP_TOOLCHAIN
    ! rust_is_usable || return 0
    say "downloading Rust $RUST_MINIMUM into .cache/rust"
    { download_rust "$rust" >&2 && hash -r && rust_is_usable; } ||
        fail "Rust $RUST_MINIMUM or later is needed, and could not be downloaded" \
            "check the network and HTTPS_PROXY, or install it yourself: https://rustup.rs"
}

# download_rust DIRECTORY. rustup's own variables RUSTUP_UPDATE_ROOT and RUSTUP_DIST_SERVER select a mirror.
download_rust() {
    url=${RUSTUP_UPDATE_ROOT:-https://static.rust-lang.org/rustup}/dist/$(uname -m)-unknown-linux-gnu/rustup-init
    mkdir -p "$1" && download "$url" "$1/rustup-init" && chmod +x "$1/rustup-init" &&
        CARGO_HOME=$1 RUSTUP_INIT_SKIP_PATH_CHECK=yes "$1/rustup-init" -y --no-modify-path \
            --default-toolchain "$RUST_MINIMUM" --profile minimal --component clippy,rustfmt >/dev/null # its advice on PATH does not apply
}
