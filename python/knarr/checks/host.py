"""The machine as the checks see it: its files, and how its distribution installs packages."""

import os
import re
from dataclasses import dataclass
from pathlib import Path

from knarr.kits.system import user_namespace

# Maps Debian package names to RPM package names, where the two differ.
RPM_PACKAGES = {
    "iproute2": "iproute",
    "iptables": "iptables-nft",
    "libnftables1": "nftables",
    "docker.io": "moby-engine",
}
# RHEL and its rebuilds get these packages from Docker's repository
DOCKER_PACKAGES = {"containerd": "containerd.io", "runc": "containerd.io", "docker.io": "docker-ce"}
DOCKER_REPOSITORY = "https://download.docker.com/linux/rhel/docker-ce.repo"


@dataclass(frozen=True, slots=True)
class Host:
    root: Path = Path("/")  # The directory that holds /proc, /sys and /etc.
    kernel: str = os.uname().release  # The release of the running kernel.

    def path(self, name: str | Path) -> Path:
        return self.root / Path(name).relative_to("/")

    def read(self, name: str | Path) -> str:
        """The text of a file; "" if there is none. Raises OSError."""
        try:
            return self.path(name).read_text(errors="replace").strip()
        except FileNotFoundError, NotADirectoryError, IsADirectoryError:
            return ""

    def is_read_only(self, name: str | Path) -> bool:
        return bool(os.statvfs(self.path(name)).f_flag & os.ST_RDONLY)

    @property
    def is_unprivileged_container(self) -> bool:
        return user_namespace.is_in_user_namespace(self.path(user_namespace.ID_MAP))

    def os_release(self, key: str) -> str:
        """A value of os-release(5); "" if it is unknown.

        The value is only used in messages, so no check fails without it.
        """
        try:
            text = self.read("/etc/os-release") or self.read("/usr/lib/os-release")
        except OSError:
            return ""
        found = re.search(rf"^{key}=(.*)", text, re.M)
        return found[1].strip("\"' ") if found else ""

    @property
    def family(self) -> str:
        """The closest of the known distributions; empty if there is none."""
        names = [self.os_release("ID"), *self.os_release("ID_LIKE").split()]
        return next((name for name in ("ubuntu", "debian", "rhel", "fedora") if name in names), "")

    def install_command(self, package: str) -> str:
        """The command that installs a package on this host. `package` is its Debian name."""
        if self.family in ("debian", "ubuntu"):
            return f"apt-get install {package}"
        if self.family == "rhel" and package in DOCKER_PACKAGES:
            return f"dnf config-manager --add-repo {DOCKER_REPOSITORY} && dnf install {DOCKER_PACKAGES[package]}"
        if self.family:
            return f"dnf install {RPM_PACKAGES.get(package, package)}"
        return f"install this distribution's equivalent of Debian's package {package}"

    def modules_command(self) -> str:
        """How to install all modules of the running kernel."""
        commands = {
            "debian": f"apt-get install --reinstall linux-image-{self.kernel}",
            "ubuntu": f"apt-get install linux-modules-extra-{self.kernel}",
            "": f"install the modules of kernel {self.kernel}",
        }
        return commands.get(self.family, f"dnf install kernel-modules-extra-{self.kernel}")
