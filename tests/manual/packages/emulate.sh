# usage: sh emulate.sh ROOT COMMAND ...
# Runs a command in an arm64 root directory. Must be started in new user and mount namespaces: since Linux 6.7 these
# have their own binfmt_misc, so the machine's is not changed.
set -eu
mkdir -p "$1/mnt"
mount -t binfmt_misc none "$1/mnt"
# Offset 18 of an ELF header is the machine; 0xb7 is AArch64. The flag F keeps qemu open for use inside the chroot.
printf '%s\n' ":arm64:M:18:\\xb7\\x00::$(command -v qemu-aarch64-static):F" >"$1/mnt/register"
mount -t proc proc "$1/proc"
mount --rbind /dev "$1/dev"
# The default CPU has pointer authentication, which Debian uses and qemu emulates very slowly.
QEMU_CPU=cortex-a72 chroot "$@"
