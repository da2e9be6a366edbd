#!/bin/sh
# Measures the time from a built package to a served page: install, start a cluster, deploy the example, fetch its page.
# usage: sh bench/install/run.sh FILE.deb      as root
# The system packages are installed first and not counted. knarr itself goes into overlays in a private mount namespace,
# and has a network namespace with no way out.
set -eu
caller=$PWD
cd "$(dirname "$0")/../.."
. deploy/lib.sh

case $#:${1:-} in
1:-h | 1:--help) show_help bench/install/run.sh ;;
1:*.deb) package=$(cd "$caller" && realpath -e -- "$1") ;;
*) usage_error bench/install/run.sh "expected one .deb" ;;
esac
[ "$(id -u)" = 0 ] || fail "containers need root" "run as root"

if [ -z "${KNARR_BENCH_SCRATCH:-}" ]; then
    node_packages
    scratch=$(mktemp -d /var/tmp/knarr-bench-XXXXXX)
    trap 'rm -rf "$scratch"' EXIT
    trap 'exit 130' INT TERM HUP
    KNARR_BENCH_SCRATCH=$scratch unshare --mount --net sh bench/install/run.sh "$package"
    exit
fi

scratch=$KNARR_BENCH_SCRATCH
for directory in /etc /opt /usr /var/cache /var/lib /var/log; do
    upper=$scratch/upper$directory work=$scratch/overlay$directory
    mkdir -p "$upper" "$work"
    mount -t overlay overlay -o "lowerdir=$directory,upperdir=$upper,workdir=$work" $directory
done
mount -t tmpfs tmpfs /run # hides the machine's systemd and D-Bus
ip -batch - <<END
link set lo up
link add bench0 up type bridge
address add 192.0.2.77/24 dev bench0
route add default via 192.0.2.1
END

report() { printf '%-40s %3d.%d s\n' "$1" $(($2 / 1000)) $(($2 % 1000 / 100)); }

# step NAME COMMAND ...
step() {
    name=$1 began_ms=$(date +%s%3N)
    shift
    "$@" >"$scratch/log" 2>&1 || { cat "$scratch/log" >&2; fail "could not $name"; }
    elapsed_ms=$(($(date +%s%3N) - began_ms))
    total_ms=$((total_ms + elapsed_ms))
    report "$name" $elapsed_ms
}

total_ms=0 bin=/usr/lib/knarr/bin
step "install the package" sh deploy/install.sh "$package"
trap '$bin/knarr down --purge --yes --data-dir "$scratch/data" >/dev/null' EXIT
trap 'exit 130' INT TERM HUP
step "start the cluster" $bin/knarr up --detach --config /dev/null --data-dir "$scratch/data"
step "build the image" $bin/python deploy/images/build.py "$scratch/images.tar"
step "deploy the example and fetch its page" $bin/python deploy/show.py --data-dir "$scratch/data" --images "$scratch/images.tar"
report "package to served page" $total_ms
