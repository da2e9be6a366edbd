#!/bin/sh
# In a new mount namespace: hides the host's directories of a cluster, and runs a command.
# usage: unshare --mount --net sh tests/manual/csi/isolate.sh private|shared COMMAND ...
set -eu
propagation=$1
shift
scratch=$(mktemp -d)
mount -t tmpfs tmpfs "$scratch"
trap 'umount --lazy "$scratch"; rmdir "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
for directory in /etc /opt; do
    mkdir "$scratch$directory" "$scratch$directory.work"
    mount -t overlay -o "lowerdir=$directory,upperdir=$scratch$directory,workdir=$scratch$directory.work" overlay $directory
done
for directory in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 tmpfs $directory; done
mount "--make-r$propagation" /
ip link set lo up
"$@"
