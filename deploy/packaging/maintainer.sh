# The .deb's maintainer scripts. deb.py gives each one deploy/lib/service.sh, this file and a call of its function.

PREFIX=/usr/lib/knarr

postinst() {
    # Users other than root cannot write bytecode here, and would compile it on every start.
    $PREFIX/bin/python -I -m compileall -q -j 0 $PREFIX/site-packages
    reload_units
    [ "$1" != configure ] || [ -z "${2:-}" ] || restart_upgraded $PREFIX
}

prerm() {
    [ "$1" != remove ] || stop_clusters $PREFIX
    find $PREFIX -name __pycache__ -prune -exec rm -rf {} +
}

postrm() { [ "$1" != remove ] || reload_units; }
