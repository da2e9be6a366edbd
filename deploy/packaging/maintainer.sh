# The .deb's maintainer scripts. deb.py gives each one deploy/lib/messages.sh, python.sh and service.sh, this file and a
# call of its function.

PREFIX=/usr/lib/knarr
PATH=$SYSTEM_PATH

# Debian 12 and 13 have no package of this Python, so it cannot be a dependency.
require_python() {
    find_python $DOWNLOADED_PYTHON sys ||
        fail "knarr needs Python $PYTHON_VERSION, which this host lacks" \
            "install the package with install.sh, which downloads it, or provide /usr/local/bin/python$PYTHON_VERSION"
}

# link_python: completes the virtual environment
link_python() {
    require_python
    interpreter=$(realpath "$(command -v "$PYTHON")")
    printf 'home = %s\ninclude-system-site-packages = false\n' "${interpreter%/*}" >$PREFIX/pyvenv.cfg
    ln -sf "$interpreter" $PREFIX/bin/python
}

# It runs before any file is unpacked, so a refusal leaves the installed release as it is.
preinst() {
    [ "$1" != abort-upgrade ] || return 0
    refuse_old_hosts $PREFIX
    require_python
}

postinst() {
    link_python
    # Users other than root cannot write bytecode here, and would compile it on every start.
    $PREFIX/bin/python -I -m compileall -q -j 0 $PREFIX/site-packages
    reload_units
    [ "$1" != configure ] || [ -z "${2:-}" ] || restart_upgraded $PREFIX
}

prerm() {
    if [ "$1" = remove ]; then
        stop_clusters $PREFIX
        rm -f $PREFIX/bin/python $PREFIX/pyvenv.cfg
    fi
    find $PREFIX -name __pycache__ -prune -exec rm -rf {} +
}

postrm() { [ "$1" != remove ] || reload_units; }
