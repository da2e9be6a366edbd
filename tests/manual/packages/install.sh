# Goal: install.sh works without a compiler, and no upgrade or removal loses data. Method: tests/manual/packages/run.sh runs this
# in a disposable minimal Debian. One hollow cluster lives through every way to install and remove knarr.
set -eux
[ -e /dist/install.sh ] && [ -d /wheels ] || exit 2
export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels LC_ALL=C
unset KUBECONFIG
cd /dist
deb=$(echo knarr_*_"$(dpkg --print-architecture)".deb)
wheel=$(echo knarr-*_"$(uname -m)".whl)
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d # packages start no daemons
chmod +x /usr/sbin/policy-rc.d
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast
touch /run/offline
unshare --net=/run/offline true

offline() { nsenter --net=/run/offline "$@"; }
not() { ! "$@"; }
start() { offline knarr up --detach --runtime hollow --node-ip 127.0.0.1; }
has_data() { [ "$(offline knarr get configmap kept -o 'jsonpath={.data.key}')" = value ]; }
rejected() {
    not offline sh install.sh "$1" 2>/tmp/error
    grep "^error: .*$2" /tmp/error
}
runs_on() { "$1/bin/python" --version | grep -F "$2"; }
is_old() { [ "$(knarr --version)" = 'knarr 0.6.0' ] && [ ! -e "$1"/lib/python3.15/site-packages/knarr/errors.py ]; }
is_removed() {
    not pgrep -f -- --data-dir
    [ -z "$(find /usr /opt -name 'knarr*')" ]
    [ -s /etc/knarr/config.yaml ]
}

: the .deb brings its dependencies, and starts nothing
sh install.sh "$deb"
not command -v cc
not command -v python3
[ ! -e /var/lib/knarr ]
/usr/lib/knarr/bin/python -c 'import acme, obstore'
offline ip link set lo up
offline setpriv --reuid=nobody --regid=nogroup --clear-groups env HOME=/tmp /usr/lib/knarr/bin/python /tests/smoke.py
mkdir /etc/knarr
echo '# kept' >/etc/knarr/config.yaml
start
offline knarr create configmap kept --from-literal=key=value

: Docker can be installed beside it
apt-get install --simulate --no-remove docker.io >/dev/null

: a damaged package changes nothing, and an upgrade needs no network
head -c 1000000 "$deb" >/tmp/damaged.deb
rejected /tmp/damaged.deb 'could not install'
rejected "$wheel" 'already installed from a .deb'
offline sh install.sh "$deb"
has_data
knarr snapshot verify /var/lib/knarr/before-upgrade/*.snapshot
dpkg --remove knarr
is_removed
offline dpkg --install "$deb"
sh install.sh --uninstall
is_removed

: the wheel, from a URL, finds the same cluster
sh install.sh "file:///dist/$wheel"
not command -v cc
PATH=/sbin:/bin:/usr/sbin:/usr/bin knarr --version # the search path of sudo on RHEL
grep '^ExecStart=/usr/local/bin/knarr ' /usr/local/lib/systemd/system/knarr.service
start
has_data
rejected "$deb" 'already installed from a wheel'
head -c 1000000 "$wheel" >"/tmp/$wheel"
rejected "/tmp/$wheel" 'could not install'
has_data
rm /opt/knarr/venv/lib/python*/site-packages/knarr/_core*.so # the same version must be installed again
rejected "$wheel" 'no snapshot could be saved'
offline sh install.sh --no-snapshot "$wheel"
has_data
sh install.sh --uninstall
is_removed

: without Python 3.15, the .deb of 0.6 stays as it is
old_deb=$(echo /old/knarr_*.deb)
old_wheel=$(echo /old/knarr-*.whl)
sh /old/deploy/install.sh --no-snapshot "$old_deb"
mv /usr/local/bin/python3.15 /tmp
rejected "$deb" 'Python 3.15 is needed'
not dpkg --install "$deb" 2>/tmp/error
grep '^error: knarr needs Python 3.15' /tmp/error
[ -z "$(dpkg --audit; dpkg --verify knarr)" ]
is_old /usr/lib/knarr

: with a downloaded Python it is upgraded, and can go back
mkdir -p /opt/knarr/cpython
ln -s /opt/python /opt/knarr/cpython/cpython-3.15
offline sh install.sh --no-snapshot "$deb"
runs_on /usr/lib/knarr 3.15
start
has_data
offline knarr down
offline sh install.sh --no-snapshot "$old_deb"
[ -z "$(dpkg --audit; dpkg --verify knarr)" ]
is_old /usr/lib/knarr
offline dpkg --install "$deb"
sh install.sh --uninstall
is_removed

: without a dependency, the wheel of 0.6 stays as it is
mv /tmp/python3.15 /usr/local/bin
mkdir /old/wheels
PIP_FIND_LINKS=/old/wheels sh /old/deploy/install.sh --no-snapshot "$old_wheel"
not env PIP_FIND_LINKS=/old/wheels sh install.sh --no-snapshot "$wheel" 2>/tmp/error
grep '^error: pip could not install' /tmp/error
is_old /opt/knarr/venv

: with its dependencies it is upgraded, and can go back without its dependencies
offline sh install.sh --no-snapshot "$wheel"
runs_on /opt/knarr/venv 3.15
[ "$(grep -c ^ExecStart= /usr/local/lib/systemd/system/knarr.service)" = 1 ]
start
has_data
offline knarr down
offline env -u PIP_FIND_LINKS sh install.sh --no-snapshot "$old_wheel"
is_old /opt/knarr/venv
sh install.sh --uninstall
is_removed

: Fedora, with a dnf that only records its arguments
echo ID=fedora >/etc/os-release
printf '#!/bin/sh\necho "$*" >>/tmp/dnf\n' >/usr/local/bin/dnf
chmod +x /usr/local/bin/dnf
mv /usr/lib/cni /usr/libexec/cni
rm "$(command -v sysctl)"
rejected "$deb" 'needs Debian or Ubuntu'
offline sh install.sh "$wheel"
[ "$(cat /tmp/dnf)" = 'install -y --setopt=install_weak_deps=False procps-ng' ]
start
has_data
