# Profile-guided optimisation of the core, for deploy/package.sh. Source: the rustc book, "Profile-guided Optimization".

# need_profdata: $LLVM_PROFDATA is an llvm-profdata that reads the profiles of this compiler
need_profdata() {
    [ -z "${LLVM_PROFDATA:-}" ] || return 0
    LLVM_PROFDATA=$(rustc --print target-libdir)/../bin/llvm-profdata
    [ -x "$LLVM_PROFDATA" ] || rustup component add llvm-tools ||
        fail "llvm-profdata is missing" "run \`rustup component add llvm-tools\`, or set LLVM_PROFDATA to that of $(rustc -vV | grep LLVM)"
}

# record_profile TARGET: builds a core that counts what it executes, and puts it under load. $profile is the result.
record_profile() {
    work=$PWD/.cache/pgo
    profile=$work/knarr.profdata
    rm -rf "$work"
    say "building a core that records a profile"
    RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-generate=$work/counts" \
        maturin build --profile optimized --locked --compatibility linux --target "$1" --out "$work"
    python -m venv "$work/venv"
    "$work/venv/bin/pip" install --disable-pip-version-check -q "$work"/*.whl
    say "recording the profile"
    sh deploy/packaging/training/run.sh "$work/venv/bin/knarr" "$work/data"
    # --sparse: a function that never ran has no profile. Otherwise it would be optimised for size.
    "$LLVM_PROFDATA" merge --sparse --output "$profile" "$work"/counts/*.profraw
}
