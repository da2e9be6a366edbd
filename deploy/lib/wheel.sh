# Installs a wheel into a virtual environment that a cluster may be running from. It needs messages.sh.
# All that can fail happens in VENV.new, which then takes the place of VENV.

# replace_environment VENV WHEEL: the new environment runs on $PYTHON
replace_environment() (
    venv=$1 staged=$1.new wheel=$2
    trap 'rm -rf "$staged"' EXIT
    trap 'exit 130' INT TERM HUP
    "$PYTHON" -I -m venv --clear "$staged" || fail "could not create $staged, so nothing was installed"
    copy_libraries || fail "could not copy $venv, so nothing was installed"
    # The first call skips a wheel whose version is installed, although it may be another build.
    { pip_install "$wheel" && pip_install --force-reinstall --no-deps "$wheel"; } ||
        fail "pip could not install ${wheel##*/}, so nothing was installed" \
            "its dependencies, for $("$PYTHON" --version), come from PyPI, or from PIP_INDEX_URL or PIP_FIND_LINKS"
    add_extra s3 obstore "backups to S3"
    add_extra acme acme "certificates by ACME"
    "$staged/bin/knarr" --version >/dev/null || fail "${wheel##*/} does not run on this host, so nothing was installed"
    # Scripts name their interpreter by its path.
    find "$staged/bin" "$staged/pyvenv.cfg" -maxdepth 1 -type f -exec sed -i "s|$staged|$venv|g" {} +
    trap '' INT TERM HUP
    rm -rf "$venv.old"
    [ ! -e "$venv" ] || mv "$venv" "$venv.old"
    mv "$staged" "$venv"
    rm -rf "$venv.old"
)

# copy_libraries: takes over what is installed, also for other versions of Python. A cluster that still runs on one of
# them goes on importing its own release, and going back to that release needs no network.
copy_libraries() {
    # An upgrade of the distribution may have removed the environment's Python.
    "$venv/bin/pip" --version >/dev/null 2>&1 || return 0
    for library in "$venv"/lib/python*; do
        rm -rf "$staged/lib/${library##*/}" && cp -a "$library" "$staged/lib" || return
    done
    # install.sh expects exactly one unit, which the wheel brings.
    rm -f "$staged"/lib/python*/site-packages/knarr/cluster/knarr.service
}

# add_extra EXTRA MODULE PURPOSE. A mirror may lack it, and most hosts do not need it. But no upgrade takes it away.
add_extra() {
    ! pip_install "${wheel}[$1]" || return 0
    if has_module "$venv" "$2" && ! has_module "$staged" "$2"; then
        fail "pip could not install $2, which $3 need, so nothing was installed" \
            "provide it for $("$PYTHON" --version); to do without it, first run $venv/bin/pip uninstall $2"
    fi
    say "warning: $3 will not work, because pip could not install $2"
}

has_module() { "$1/bin/python" -I -c "import $2" 2>/dev/null; }
pip_install() { "$staged/bin/pip" install --disable-pip-version-check -q --only-binary :all: "$@"; }
