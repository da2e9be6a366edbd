"""Builds the .deb from a wheel. Needs uv and dpkg-deb; deploy/package.sh provides them.

The package holds a virtual environment with all of knarr's Python dependencies, because Debian's own are too old.
It has no interpreter: maintainer.sh links the host's. One package therefore fits several Debian releases.
Nothing from the wheel is executed, so it may be for another architecture.
"""

import argparse
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from string import Template

HERE = Path(__file__).parent
PREFIX = "usr/lib/knarr"
PYTHON_VERSION = "3.15"
MAINTAINER_SOURCES = ("lib/messages.sh", "lib/python.sh", "lib/service.sh", "packaging/maintainer.sh")
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
DEPENDENCIES_GLIBC_MINOR = 28
LAUNCHER = f"#!/{PREFIX}/bin/python\nfrom knarr.cli import main\n\nmain()\n"


@dataclass(frozen=True)
class Wheel:
    path: Path
    version: str
    machine: str
    glibc_minor: int


def parse_wheel(path: Path) -> Wheel:
    match = re.fullmatch(
        r"knarr-([^-]+)-cp\d+-abi3-(?:linux|manylinux_2_(\d+))_(x86_64|aarch64)\.(.+\.)?whl", path.name
    )
    if match is None:
        raise SystemExit(f"error: {path.name} is not a knarr wheel for Linux on x86-64 or arm64")
    # A wheel without a manylinux tag is only known to work with this machine's glibc.
    glibc_minor = int(match[2] or platform.libc_ver()[1].split(".")[1])
    return Wheel(path, match[1], match[3], max(glibc_minor, DEPENDENCIES_GLIBC_MINOR))


def install_packages(wheel: Wheel, site: Path, scratch: Path) -> None:
    """Unpack the wheel into `site`, and add its dependencies."""
    shutil.unpack_archive(wheel.path, site, "zip")
    metadata = (site / f"knarr-{wheel.version}.dist-info" / "METADATA").read_text(encoding="utf-8")
    # The package has no pip, so it includes the extras.
    requirements = "\n".join(re.findall(r"^Requires-Dist: (.+?)(?: *; *extra == .+)?$", metadata, re.MULTILINE))
    target = f"{wheel.machine}-manylinux_2_{DEPENDENCIES_GLIBC_MINOR}"
    options = ["--quiet", "--only-binary=:all:", f"--python={sys.executable}", f"--python-platform={target}"]
    install = ["uv", "pip", "install", *options, f"--python-version={PYTHON_VERSION}", "--link-mode=copy"]
    subprocess.run([*install, "--target", scratch, "-r", "-"], input=requirements, text=True, check=True)
    # Not needed at run time: console scripts, uv's lock file, and the sources of extension modules.
    unused = shutil.ignore_patterns("bin", ".lock", "*.c", "*.cpp", "*.pyx", "*.pxd", "*.pxi")
    shutil.copytree(scratch, site, ignore=unused, copy_function=shutil.copyfile, dirs_exist_ok=True)


def write(path: Path, text: str, mode: int = 0o644) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def link(path: Path, target: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(target)


def add_environment(root: Path) -> None:
    """The virtual environment around site-packages, the command and the unit."""
    prefix = root / PREFIX
    link(prefix / f"lib/python{PYTHON_VERSION}/site-packages", "../../site-packages")
    write(prefix / "bin/knarr", LAUNCHER, 0o755)
    link(root / "usr/bin/knarr", "../lib/knarr/bin/knarr")
    unit = prefix / "site-packages/knarr/cluster/knarr.service"
    write(root / "usr/lib/systemd/system/knarr.service", unit.read_text())
    notice = f"The licences of the bundled Python packages are in /{PREFIX}/site-packages/*.dist-info.\n"
    notice += f"Those of the dashboard's libraries are in /{PREFIX}/site-packages/knarr/dashboard/static.\n\n"
    write(root / "usr/share/doc/knarr/copyright", notice + (HERE.parents[1] / "LICENSE").read_text())


def add_control_files(root: Path, wheel: Wheel) -> None:
    control = Template((HERE / "control").read_text()).substitute(
        version=wheel.version,
        architecture=ARCHITECTURES[wheel.machine],
        glibc=f"2.{wheel.glibc_minor}",
        python=PYTHON_VERSION,
        size_kib=sum(path.lstat().st_size for path in root.rglob("*")) // 1024,
    )
    write(root / "DEBIAN/control", control)
    functions = "\n".join((HERE.parent / name).read_text() for name in MAINTAINER_SOURCES)
    for name in ("preinst", "postinst", "prerm", "postrm"):
        write(root / "DEBIAN" / name, f'#!/bin/sh\nset -e\n\n{functions}\n{name} "$@"\n', 0o755)


def main() -> None:
    parser = argparse.ArgumentParser(description="Build the .deb from a wheel.")
    parser.add_argument("wheel", type=Path)
    parser.add_argument("out", type=Path, help="an existing directory")
    arguments = parser.parse_args()
    wheel = parse_wheel(arguments.wheel)
    os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="knarr-deb-") as scratch:
        root = Path(scratch) / "root"
        install_packages(wheel, root / PREFIX / "site-packages", Path(scratch) / "dependencies")
        add_environment(root)
        add_control_files(root, wheel)
        subprocess.run(["dpkg-deb", "--root-owner-group", "-Zzstd", "-z6", "--build", root, arguments.out], check=True)


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        raise SystemExit(f"error: {error}") from None
