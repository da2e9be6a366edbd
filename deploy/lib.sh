# What the scripts of this project share. Sourced by `sh` in the project's root; needs nothing but a POSIX shell.

. deploy/lib/messages.sh
. deploy/lib/system.sh
. deploy/lib/python.sh
. deploy/lib/rust.sh

MATURIN_REQUIREMENT='maturin>=1.16,<2'

# local_images: $images is an archive of the images that the examples run, built on this machine
local_images() {
    images=.cache/images.tar
    mkdir -p .cache
    .venv/bin/python deploy/images/build.py $images.new
    # An unchanged archive keeps its timestamp, so it is not loaded again.
    if cmp -s $images.new $images; then rm $images.new; else mv $images.new $images; fi
}

# is_built: whether .venv has what the sources are
is_built() {
    [ -x .venv/bin/knarr ] && [ -e .venv/built ] &&
        [ -z "$(find rust Cargo.toml Cargo.lock pyproject.toml python/knarr/__init__.py -newer .venv/built -type f | head -n1)" ]
}

# build: .venv with the dependencies and the core; nothing to do where nothing changed
build() {
    ! is_built || return 0
    need_rust
    need_python "$PWD/.cache/python"
    .venv/bin/pip --version >/dev/null 2>&1 || { say "making .venv"; "$PYTHON" -m venv .venv; }
    say "building knarr (the first time takes about 15 minutes of CPU time)"
    rm -f .venv/built
    touch .venv/begun # what changes while it builds is built the next time
    # cargo sees only the pipe, and would hide its progress bar
    if [ -t 2 ]; then progress=always; else progress=never; fi
    {
        # into this .venv, whatever environment the caller has activated
        .venv/bin/pip install --disable-pip-version-check -q "$MATURIN_REQUIREMENT" &&
            env -u CONDA_PREFIX VIRTUAL_ENV="$PWD/.venv" CARGO_TERM_PROGRESS_WHEN=$progress CARGO_TERM_PROGRESS_WIDTH=80 \
                .venv/bin/maturin develop --release --locked --extras s3 &&
            mv .venv/begun .venv/built
    } 2>&1 | tee .venv/build.log >&2
    [ -e .venv/built ] || fail "the build failed" "see .venv/build.log"
}

# need_tools REQUIREMENT ...: installs programs from PyPI into .cache/tools, and puts them and their Python in PATH
need_tools() {
    .cache/tools/bin/pip --version >/dev/null 2>&1 || {
        need_python "$PWD/.cache/python"
        "$PYTHON" -m venv --clear .cache/tools
    }
    .cache/tools/bin/pip install --disable-pip-version-check -q "$@"
    PATH=$PWD/.cache/tools/bin:$PATH
}
