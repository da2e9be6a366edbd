# Finds a supported Python: one in PATH, else the distribution's, else one that uv downloads.

PYTHON_VERSION=3.15
UV_REQUIREMENT='uv>=0.14.1,<1'
# A service must not depend on a Python in somebody's home directory. The packages look only in these two places.
SYSTEM_PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
DOWNLOADED_PYTHON=/opt/knarr/cpython

# is_supported_python PROGRAM MODULE
is_supported_python() {
    "$1" -I -c "import sys, $2; sys.exit('%d.%d' % sys.version_info[:2] != '$PYTHON_VERSION')" 2>/dev/null
}

# find_python DIRECTORY [MODULE]: sets $PYTHON. DIRECTORY is where an earlier run may have downloaded one.
# It must have MODULE. The default is the one that virtual environments need, which Debian packages separately.
find_python() {
    for PYTHON in "python$PYTHON_VERSION" python3 "$1"/cpython-*/bin/python3; do
        ! is_supported_python "$PYTHON" "${2:-ensurepip}" || return 0
    done
    return 1
}

# need_python DIRECTORY: sets $PYTHON to one that can create virtual environments
need_python() {
    ! find_python "$1" || return 0
    add_python_package || say "the distribution has no Python $PYTHON_VERSION that could be installed"
    ! find_python "$1" || return 0
    say "downloading Python $PYTHON_VERSION into $1"
    { download_python "$1" >&2 && find_python "$1"; } ||
        fail "Python $PYTHON_VERSION is needed, and could not be downloaded" \
            "check the network and HTTPS_PROXY, or install it yourself as /usr/local/bin/python$PYTHON_VERSION"
}

add_python_package() (
    fail() { exit 1; }
    [ "$(id -u)" = 0 ] || return 0
    case $(package_manager) in
    apt-get) apt_update && apt-cache show "python$PYTHON_VERSION-venv" >/dev/null 2>&1 && add_packages "python$PYTHON_VERSION-venv" ;;
    dnf) add_packages "python$PYTHON_VERSION" ;;
    esac
)

# download_python DIRECTORY. An unsupported Python is still good enough to install uv.
download_python() (
    trap 'rm -rf "$1/.uv"' EXIT
    trap 'exit 130' INT TERM HUP
    [ "$(package_manager)" != apt-get ] || python3 -c 'import ensurepip' 2>/dev/null || add_packages python3 python3-venv
    python3 -m venv "$1/.uv" && "$1/.uv/bin/pip" install --disable-pip-version-check -q --only-binary :all: "$UV_REQUIREMENT" &&
        "$1/.uv/bin/uv" python install --no-config --no-bin --install-dir "$1" "$PYTHON_VERSION"
)

# has_other_python VENV: whether this virtual environment was made with a Python that is not supported
has_other_python() { [ -e "$1/pyvenv.cfg" ] && [ ! -d "$1/lib/python$PYTHON_VERSION" ]; }
