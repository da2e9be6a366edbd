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
    # A profile names functions by symbols whose hashes depend on the options of the build, so these are the wheel's.
    # Only the linker differs, because zig cannot link the code that writes the counts.
    (
        export CARGO_TARGET_DIR="$work/target" RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-generate=$work/counts -Clinker=cc"
        build_wheel "$1" "$work" --auditwheel skip
    )
    python -m venv "$work/venv"
    "$work/venv/bin/pip" install --disable-pip-version-check -q "$work"/*.whl
    say "recording the profile"
    sh deploy/packaging/training/run.sh "$work/venv/bin/knarr" "$work/data"
    # --sparse: a function that never ran has no profile. Otherwise it would be optimised for size.
    "$LLVM_PROFDATA" merge --sparse --output "$profile" "$work"/counts/*.profraw
}

# check_profile TARGET: the compiler silently ignores a profile whose symbols are not those of the build
check_profile() {
    legacy='_ZN11knarr_value.*17h[0-9a-f]*E' v0='_R[0-9A-Za-z_]*11knarr_value[0-9A-Za-z_]*' # rustc's two forms of symbols
    # Cargo does not promise where it puts a library. The newest is this build's, because each new profile rebuilds it.
    library=$(find "${CARGO_TARGET_DIR:-target}/$1/optimized" -name 'libknarr_value-*.rlib' -exec ls -t {} + | head -n1)
    "$LLVM_PROFDATA" show --all-functions "$profile" | grep -oE "$legacy|$v0" >"$work/symbols" &&
        grep -qF -f "$work/symbols" "$library" ||
        fail "the profile does not match the build" "build without --optimize"
}
