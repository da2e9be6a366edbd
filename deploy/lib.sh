# What the scripts of this project share. Sourced by `sh` in the project's root; needs nothing but a POSIX shell.

. deploy/lib/messages.sh
. deploy/lib/system.sh
. deploy/lib/python.sh
. deploy/lib/rust.sh
. deploy/lib/service.sh

MATURIN_REQUIREMENT='maturin>=1.17,<2'
ZIG_REQUIREMENT='ziglang==0.17.1'

# local_images: $images is an archive of the images that the examples run, built on this machine
local_images() {
    images=.cache/images.tar
    mkdir -p .cache
    .venv/bin/python deploy/images/build.py $images.$$
    # An unchanged archive keeps its timestamp, so it is not loaded again.
    if cmp -s $images.$$ $images; then rm $images.$$; else mv $images.$$ $images; fi
}

# stamp_build: records the commit, the state of the tree and the commit's date, for `knarr --version` and /version.
# Sources without a repository, such as an sdist, keep the record that they came with.
stamp_build() {
    [ -e .git ] && [ -w python/knarr ] || return 0
    if [ -z "$(git --no-optional-locks status --porcelain 2>/dev/null)" ]; then tree=clean; else tree=dirty; fi
    rm -f python/knarr/_build.txt # Another user's build may own it.
    TZ=UTC git log -1 --no-show-signature --format="%H $tree %cd" --date=format-local:%Y-%m-%dT%H:%M:%SZ \
        >python/knarr/_build.txt 2>/dev/null || true # Without git, the commit is unknown.
}

# is_built: whether the core in .venv is up to date
is_built() {
    [ -x .venv/bin/knarr ] && [ -e .venv/built ] && [ "$(cat .venv/built)" = "${UNOPTIMIZED:-}" ] && ! has_other_python .venv &&
        [ -z "$(find rust Cargo.toml Cargo.lock pyproject.toml python/knarr/__init__.py -newer .venv/built -type f | head -n1)" ]
}

# unoptimized_options: prints cargo's options that compile the crates in $UNOPTIMIZED, and the bindings, quickly
unoptimized_options() {
    for crate in ${UNOPTIMIZED:+$UNOPTIMIZED knarr-py}; do
        for setting in opt-level=0 incremental=true codegen-units=256; do
            echo "--config=profile.release.package.$crate.$setting"
        done
    done
}

# need_venv: makes .venv with $PYTHON, unless it works and has that version
need_venv() {
    has_other_python .venv || ! .venv/bin/pip --version >/dev/null 2>&1 || return 0
    say "making .venv with Python $PYTHON_VERSION"
    if [ ! -e .venv ] || [ -z "$(data_directories "$PWD/.venv")" ]; then
        "$PYTHON" -m venv --clear .venv
        return
    fi
    # The cluster's processes go on importing from the old Python's directory in .venv/lib.
    rm -rf ".venv/lib/python$PYTHON_VERSION"
    find .venv -mindepth 1 -maxdepth 1 ! -name lib -exec rm -rf {} +
    "$PYTHON" -m venv .venv
    say "warning: a cluster runs from the old .venv. After the build, restart it: knarr down, then knarr up --detach"
}

# build: installs the dependencies and the core into .venv, unless they are up to date
build() {
    stamp_build
    ! is_built || return 0
    need_rust
    need_python "$PWD/.cache/python"
    need_venv
    say "building knarr (the first time takes 10 to 21 minutes of CPU time, or more on a slower processor)"
    rm -f .venv/built
    echo "${UNOPTIMIZED:-}" >.venv/begun # Its timestamp makes the next build see edits made during this one.
    # cargo sees only the pipe, and would hide its progress bar
    if [ -t 2 ]; then progress=always; else progress=never; fi
    {
        # into this .venv, whatever environment the caller has activated
        .venv/bin/pip install --disable-pip-version-check -q "$MATURIN_REQUIREMENT" &&
            env -u CONDA_PREFIX VIRTUAL_ENV="$PWD/.venv" CARGO_TERM_PROGRESS_WHEN=$progress CARGO_TERM_PROGRESS_WIDTH=80 \
                .venv/bin/maturin develop --release --locked --extras acme,s3 $(unoptimized_options) &&
            .venv/bin/python -m compileall -q python/knarr && # knarr may run where it cannot write bytecode.
            mv .venv/begun .venv/built
    } 2>&1 | tee .venv/build.log >&2
    [ -e .venv/built ] || fail "the build failed" "see .venv/build.log"
}

# need_tools REQUIREMENT ...: installs programs from PyPI into .cache/tools, and puts them and their Python in PATH
need_tools() {
    if has_other_python .cache/tools || ! .cache/tools/bin/pip --version >/dev/null 2>&1; then
        need_python "$PWD/.cache/python"
        "$PYTHON" -m venv --clear .cache/tools
    fi
    .cache/tools/bin/pip install --disable-pip-version-check -q "$@"
    PATH=$PWD/.cache/tools/bin:$PATH
}

# kubernetes_version: prints the release of Kubernetes whose API knarr serves
kubernetes_version() { sed -n 's/^KUBERNETES = "\(.*\)"$/\1/p' python/knarr/kits/api_level.py; }
