#!/bin/sh
# Builds the guest of tests/manual.sh vm in DIR: disk.raw with Debian 13, its kernel and initrd, and an SSH key for root.
# The disk's files stay in DIR/root, for bytecode.sh.
# usage: sh tests/manual/vm/disk.sh DIR          MIRROR=URL: the Debian mirror, if not mmdebstrap's default
set -eu
. deploy/lib.sh
. tests/manual/packages/python.sh
out=$1
root=$out/root
system=linux-image-amd64,systemd-sysv,systemd-resolved,udev,dbus,libpam-systemd,apparmor,ufw,openssh-server,e2fsprogs,procps
system=$system,nfs-common,nfs-kernel-server,wireguard-tools
# The guest cannot download anything, so it comes with what knarr's package depends on. The tests use python3.
runtimes=python3,containerd,runc,containernetworking-plugins,nftables,iptables,iproute2,kmod,tzdata,ca-certificates,docker.io,docker-cli
runtimes=$runtimes,restic,rsync

rm -rf --one-file-system "$root" "$out/disk.raw" "$out/key" "$out/key.pub"
mkdir -p "$out"
mmdebstrap --quiet --variant=minbase --architectures=amd64 --include="$system,$runtimes" \
    --essential-hook='mkdir -p "$1/etc/initramfs-tools/conf.d"
        echo MODULES=list >"$1/etc/initramfs-tools/conf.d/modules"
        printf "virtio_pci\nvirtio_blk\next4\n" >"$1/etc/initramfs-tools/modules"' \
    trixie "$root" ${MIRROR:+"$MIRROR"}

copy_python "$root"
echo guest >"$root/etc/hostname"
printf '127.0.0.1 localhost\n127.0.1.1 guest\n' >"$root/etc/hosts"
echo '/dev/vda / ext4 defaults 0 1' >"$root/etc/fstab"
# An isolated qemu network announces no router and no resolver, which an ordinary host has.
cat >"$root/etc/systemd/network/wired.network" <<'END'
[Match]
Name=en*

[Network]
DHCP=ipv4
Gateway=10.0.2.2
DNS=10.0.2.3
END
ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
ssh-keygen -q -t ed25519 -N '' -C '' -f "$out/key"
cp "$out/key.pub" "$root/etc/ssh/authorized_keys"
echo 'AuthorizedKeysFile /etc/ssh/authorized_keys' >"$root/etc/ssh/sshd_config.d/key.conf"
systemctl --root="$root" --quiet enable systemd-networkd
# Each test starts the runtime that it needs.
systemctl --root="$root" --quiet disable docker.service docker.socket containerd.service nfs-server.service
systemctl --root="$root" --quiet mask timers.target e2scrub_reap.service serial-getty@ttyS0.service ldconfig.service
# Each boot would load a hundred AppArmor profiles, nearly all for programs that the guest lacks.
find "$root/etc/apparmor.d" -maxdepth 1 -type f ! -name runc ! -name busybox ! -name unprivileged_userns -delete
printf 'ShowStatus=error\nDefaultTimeoutStartSec=10min\n' >>"$root/etc/systemd/system.conf"

cp "$root"/boot/vmlinuz-* "$out/kernel"
cp "$root"/boot/initrd.img-* "$out/initrd"
mke2fs -q -F -t ext4 -E lazy_itable_init=0 -d "$root" "$out/disk.new" 12G
mv "$out/disk.new" "$out/disk.raw"
