# Finds a supported Python: one in PATH, else the distribution's, else one that uv downloads.

UV_REQUIREMENT='uv>=0.13,<1'

# find_python DIRECTORY: sets $PYTHON. DIRECTORY is where an earlier run may have downloaded one.
find_python() {
    for PYTHON in python3.11 python3.12 python3.13 python3.14 python3 "$1"/cpython-*/bin/python3; do
        ! "$PYTHON" -c 'import sys, ensurepip; sys.exit(not (3, 11, 2) <= sys.version_info < (3, 15))' 2>/dev/null || return 0
    done
    return 1
}

# need_python DIRECTORY: sets $PYTHON to one that can create virtual environments
need_python() {
    ! find_python "$1" || return 0
    case $(package_manager) in
    apt-get) python3 -c 'import ensurepip' 2>/dev/null || add_packages python3 python3-venv ;;
    dnf) [ "$(id -u)" != 0 ] || (add_packages python3.12) || say "the distribution has no Python 3.12" ;;
    esac
    ! find_python "$1" || return 0
    say "downloading Python into $1"
    { download_python "$1" >&2 && find_python "$1"; } ||
        fail "Python 3.11.2 to 3.14 is needed, and could not be downloaded" \
            "check the network and HTTPS_PROXY, or put one in PATH"
}

# download_python DIRECTORY. An unsupported Python is still good enough to install uv.
download_python() {
    python3 -m venv "$1/.uv" && "$1/.uv/bin/pip" install --disable-pip-version-check -q --only-binary :all: "$UV_REQUIREMENT" &&
        "$1/.uv/bin/uv" python install --no-config --no-bin --install-dir "$1" 3.13 && rm -r "$1/.uv"
}
