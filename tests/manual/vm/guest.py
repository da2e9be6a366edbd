"""A Debian 13 machine in qemu, under software emulation. It cannot reach anything; some of its ports are forwarded from
this machine's loopback. disk.sh builds its disk, and each guest writes to an overlay of its own."""

import subprocess

from tests.support.clusters import ROOT, eventually, free_port, run

BASE = ROOT / ".cache" / "vm"
TIMEOUT_SECONDS = 900
"""Emulation is some twenty times slower than the machine."""
# While the guest computes, its clock advances by one nanosecond per instruction. So the timeouts of its programs, such
# as containerd's 100 ms for a connection to a shim, do not depend on the speed or the load of this machine.
INSTRUCTION_CLOCK = "shift=0,sleep=on"
# qemu can reuse the code that it has translated only if each process has it at the same address: norandmaps.
KERNEL_OPTIONS = (
    "root=/dev/vda console=ttyS0 no_timer_check "
    "mitigations=off norandmaps init_on_alloc=0 transparent_hugepage=madvise cryptomgr.notests"
)


class Guest:
    def __init__(self, directory, ports, addresses):
        """ports: the guest's TCP ports to forward, besides SSH. `self.ports` maps them to ports on 127.0.0.1.
        addresses: by port, where the guest listens, if not on the address of its own link."""
        self.directory = directory
        self.ports = {port: free_port("127.0.0.1") for port in (22, *ports)}
        self._addresses = addresses
        self._qemu = None
        self._disk = directory / "disk.qcow2"
        done = run("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", BASE / "disk.raw", self._disk)
        assert done.code == 0, done.err
        self._ssh_options = (
            "-F", "/dev/null", "-i", BASE / "key", f"-oPort={self.ports[22]}", "-oUser=root", "-oBatchMode=yes",
            "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "-oLogLevel=ERROR", "-oConnectTimeout=60",
            # A login takes seconds, so all commands share one. It ends with qemu.
            "-oControlMaster=auto", "-oControlPersist=yes", f"-oControlPath={directory}/ssh",
        )  # fmt: skip

    def power_on(self):
        forwards = "".join(
            f",hostfwd=tcp:127.0.0.1:{outer}-{self._addresses.get(inner, '')}:{inner}"
            for inner, outer in self.ports.items()
        )
        console = self.directory / "console.log"
        command = [
            "qemu-system-x86_64", "-accel", "tcg", "-cpu", "Nehalem", "-m", "3G", "-no-reboot",
            "-icount", INSTRUCTION_CLOCK, "-nodefaults", "-display", "none", "-device", "virtio-rng-pci",
            "-chardev", f"file,id=console,path={console},append=on", "-serial", "chardev:console",
            "-kernel", BASE / "kernel", "-initrd", BASE / "initrd",
            "-append", KERNEL_OPTIONS,
            "-drive", f"file={self._disk},if=virtio", "-nic", f"user,model=virtio-net-pci,restrict=on{forwards}",
        ]  # fmt: skip
        self._qemu = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        eventually(lambda: self._qemu.poll() is not None or self.run("true").code == 0, TIMEOUT_SECONDS, 2)
        assert self._qemu.poll() is None, f"the guest did not boot; see {console}"

    def cut_power(self):
        """What the guest has not yet written to its disk is lost."""
        if self._qemu is not None:
            self._qemu.kill()
            self._qemu.wait()

    def reboot(self):
        self.run("systemctl reboot")  # may end the connection before it returns
        self._qemu.wait(TIMEOUT_SECONDS)
        self.power_on()

    def run(self, script, stdin=""):
        """Run a shell script in a login session of root."""
        return run("ssh", *self._ssh_options, "127.0.0.1", f"set -e\n{script}", stdin=stdin, timeout=TIMEOUT_SECONDS)

    def ok(self, script, stdin=""):
        """The output of a script that must succeed."""
        done = self.run(script, stdin)
        assert done.code == 0, f"{script}\n{done.out}{done.err}"
        return done.out

    def upload(self, source, target):
        done = run("scp", "-r", *self._ssh_options, source, f"127.0.0.1:{target}", timeout=TIMEOUT_SECONDS)
        assert done.code == 0, done.err
