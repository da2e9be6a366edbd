# A Python for chroots and guests, whose Debian has none that knarr supports. It needs deploy/lib.sh.

COPIED_PYTHON=/opt/python

# copy_python ROOT: installs this machine's Python there. It must be relocatable, as uv's and conda-forge's are.
copy_python() {
    need_python "$PWD/.cache/python"
    python_prefix=$("$PYTHON" -c 'import sys; print(sys.base_prefix)')
    case $python_prefix in
    /usr | /usr/local) fail "the Python in $python_prefix cannot be copied" "put one from uv or conda-forge first in PATH" ;;
    esac
    mkdir -p "$1$COPIED_PYTHON"
    cp -a "$python_prefix/." "$1$COPIED_PYTHON"
    ln -s "$COPIED_PYTHON/bin/python$PYTHON_VERSION" "$1/usr/local/bin"
}

# link_copied_python ROOT: does for an unpacked .deb what its postinst would do
link_copied_python() {
    echo "home = $COPIED_PYTHON/bin" >"$1/usr/lib/knarr/pyvenv.cfg"
    ln -s "$COPIED_PYTHON/bin/python$PYTHON_VERSION" "$1/usr/lib/knarr/bin/python"
}
