#!/bin/sh
# Installs or upgrades knarr from a built package, with the Python and the system packages that a node needs. Starts no cluster.
# usage: sh install.sh PACKAGE       the path or URL of a .deb (Debian, Ubuntu) or of a wheel (also Fedora, RHEL)
#            --no-snapshot           on a master, do not save a snapshot first
#        sh install.sh --uninstall   stops the cluster and removes knarr; keeps the data and the configuration
set -eu
caller=$PWD
script=$(realpath "$0")
cd "$(dirname "$script")/.."
. deploy/lib/messages.sh
. deploy/lib/system.sh
. deploy/lib/python.sh
. deploy/lib/service.sh
. deploy/lib/snapshot.sh
. deploy/lib/wheel.sh
cd "$caller"

# Where a wheel goes. deploy/packaging/deb.py has the layout of the .deb.
VENV=/opt/knarr/venv
COMMAND=/usr/local/bin/knarr
# On RHEL and its rebuilds, sudo does not search /usr/local/bin.
SUDO_COMMAND=/usr/bin/knarr
UNIT=/usr/local/lib/systemd/system/knarr.service
DEB_VENV=/usr/lib/knarr
DATA_DIR=/var/lib/knarr

deb_is_installed() { [ -e $DEB_VENV/bin/knarr ]; }
wheel_is_installed() { [ "$(readlink $COMMAND)" = $VENV/bin/knarr ]; }
reject_switch() { fail "knarr is already installed from a $1" "first run sh $0 --uninstall, which keeps the data"; }

# check_upgrade PREFIX VERSION: it comes before any change. VERSION is the package's.
check_upgrade() {
    ! is_older "$2" $OLDEST_VERSION ||
        fail "this script installs knarr $OLDEST_VERSION or later" "use the install.sh that came with the package"
    case $2 in "$OLDEST_VERSION" | "$OLDEST_VERSION".*) ;; *) refuse_old_hosts "$1" ;; esac
}

# prepare_upgrade PREFIX: call it once the package is known to fit this host
prepare_upgrade() {
    [ -n "$(masters_of "$1" $DATA_DIR)" ] || return 0
    if [ ! -e "$1/bin/knarr" ]; then
        say "warning: no snapshot of the existing cluster is saved, because no knarr is installed that could do it"
        return
    fi
    is_master=1
    [ -n "$no_snapshot" ] || save_snapshots "$1" $DATA_DIR
}

install_deb() {
    [ "$(package_manager)" = apt-get ] || fail "a .deb needs Debian or Ubuntu" "install the wheel instead"
    ! wheel_is_installed || reject_switch wheel
    [ "$(dpkg-deb --field "$1" Package)" = knarr ] || fail "$package is not a knarr package"
    architecture=$(dpkg --print-architecture)
    [ "$(dpkg-deb --field "$1" Architecture)" = "$architecture" ] ||
        fail "$package is for another architecture" "use the package for $architecture"
    check_upgrade $DEB_VENV "$(dpkg-deb --field "$1" Version)"
    find_python $DOWNLOADED_PYTHON sys || need_python $DOWNLOADED_PYTHON
    prepare_upgrade $DEB_VENV
    # The network is used only if a dependency is missing.
    if ! plan=$(apt_install --simulate "$1" 2>&1) || echo "$plan" | grep '^Inst ' | grep -qv '^Inst knarr '; then
        apt_update
    fi
    apt_install --reinstall --allow-downgrades "$1" >&2 || fail "apt-get could not install $package" "its messages are above"
}

install_wheel() {
    ! deb_is_installed || reject_switch .deb
    [ ! -e $COMMAND ] || wheel_is_installed || fail "$COMMAND belongs to another installation" "remove it first"
    case ${1##*/} in
    knarr-*_"$(uname -m)".whl) ;;
    *) fail "$package is not a knarr wheel for $(uname -m)" "pip needs the wheel's original file name" ;;
    esac
    check_upgrade $VENV "$(echo "${1##*/}" | cut -d- -f2)"
    need_python $DOWNLOADED_PYTHON
    prepare_upgrade $VENV
    # shellcheck disable=SC2119
    runtime_packages
    say "installing knarr into $VENV"
    replace_environment $VENV "$1"
    mkdir -p "${COMMAND%/*}" "${UNIT%/*}"
    ln -sf $VENV/bin/knarr $COMMAND
    [ -e $SUDO_COMMAND ] || ln -sf $COMMAND $SUDO_COMMAND || say "warning: sudo may need the full path, $COMMAND"
    sed "s|/usr/bin/knarr|$COMMAND|g" $VENV/lib/python*/site-packages/knarr/cluster/knarr.service >$UNIT
    reload_units
    restart_upgraded $VENV
}

# remove_python: also after `apt-get remove`, which leaves it
remove_python() {
    [ ! -e $VENV ] && [ -d "${VENV%/*}" ] || return 0
    rm -rf $DOWNLOADED_PYTHON
    rmdir --ignore-fail-on-non-empty "${VENV%/*}"
}

uninstall() {
    if deb_is_installed; then
        dpkg --purge knarr >&2
    elif wheel_is_installed; then
        stop_clusters $VENV
        [ "$(readlink $SUDO_COMMAND)" != $COMMAND ] || rm $SUDO_COMMAND
        rm -rf $VENV $VENV.new $VENV.old $UNIT $COMMAND
        reload_units
    else
        say "knarr is not installed"
        return
    fi
    say "knarr is removed; its data, its configuration and the system packages are kept"
}

is_master='' no_snapshot='' snapshots=''
for argument do
    shift
    if [ "$argument" = --no-snapshot ]; then no_snapshot=1; else set -- "$@" "$argument"; fi
done
[ $# = 1 ] || usage_error "$0" "expected one package, or --uninstall"
[ "$no_snapshot:$1" != 1:--uninstall ] || usage_error "$0" "--no-snapshot needs a package"
package=$1
name=$(basename -- "${package%%\?*}")
case $name in
-h | --help) show_help "$script" ;;
--uninstall | *.deb | *.whl) ;;
*) usage_error "$0" "$package is neither a .deb nor a wheel" ;;
esac
[ "$(id -u)" = 0 ] || fail "changing the installation needs root" "run it with sudo"
PATH=$SYSTEM_PATH
umask 022 # Every user must be able to run the command.

case $package in
--uninstall) uninstall; remove_python; exit ;;
*://*)
    downloads=$(mktemp -d)
    trap 'rm -rf "$downloads"' EXIT
    trap 'exit 130' INT TERM HUP
    file=$downloads/$name
    download "$package" "$file" || fail "could not download $name"
    ;;
*)
    [ -f "$package" ] || fail "$package does not exist" "sh deploy/package.sh builds the packages"
    file=$(realpath -s -- "$package")
    ;;
esac
case $name in
*.deb) install_deb "$file" ;;
*) install_wheel "$file" ;;
esac
recommended_packages
if [ -n "$is_master" ]; then
    say "knarr is installed."
    say_way_back "$0"
else
    say "knarr is installed. Start a cluster with \`knarr init\`, or add this host to one with \`knarr join\`."
fi
