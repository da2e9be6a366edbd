"""Builds the image of the examples and tests from the machine's busybox, as one OCI archive and without a registry.

usage: build.py OUT.tar [--busybox FILE]

Import: ctr -n k8s.io images import --all-platforms OUT.tar   (or `knarr.agent.daemons.containerd.import_images`)
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Callable, Sequence
from pathlib import Path

from knarr.kits.oci import Archive, add_directory, add_file, add_link

BUSYBOX = "knarr.dev/busybox:1"


def find_busybox() -> str | None:
    """Fedora installs it in sbin, which is not in every user's PATH."""
    return shutil.which("busybox", path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"]))


def shared_libraries(program: Path) -> list[Path]:
    """The dynamic loader and the libraries that `program` needs; none if it is linked statically."""
    # ldd fails for a static program. The empty environment keeps preloaded libraries out of the list.
    listing = subprocess.run(["ldd", program], env={"PATH": os.defpath}, check=False, capture_output=True, text=True)
    return sorted({Path(path) for path in re.findall(r"(?<=\s)/\S+", listing.stdout)})


def busybox_files(busybox: Path) -> Callable[[tarfile.TarFile], None]:
    """A root file system with busybox, its applets and its shared libraries."""
    applets = subprocess.run([str(busybox), "--list"], check=True, capture_output=True, text=True).stdout.split()
    libraries = {library.relative_to("/"): library for library in shared_libraries(busybox)}
    directories = {"bin", "etc", "home", "root", "usr", "usr/bin", "usr/local", "var", "www"}
    directories |= {str(parent) for path in libraries for parent in path.parents[:-1]}

    def fill(tar: tarfile.TarFile) -> None:
        for name in sorted(directories):
            add_directory(tar, name)
        add_directory(tar, "tmp", 0o1777)
        add_file(tar, "bin/busybox", busybox.read_bytes())
        for path, library in libraries.items():
            add_file(tar, str(path), library.read_bytes())
        for applet in sorted(set(applets) - {"busybox"}):
            add_link(tar, f"bin/{applet}", "busybox")
        passwd = b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/home:/bin/false\n"
        add_file(tar, "etc/passwd", passwd, 0o644)
        add_file(tar, "etc/group", b"root:x:0:\nnogroup:x:65534:\n", 0o644)

    return fill


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n")[0])
    parser.add_argument("out", type=Path)
    parser.add_argument("--busybox", type=Path, default=find_busybox())
    options = parser.parse_args(arguments)
    if options.busybox is None or not options.busybox.exists():
        print(f"error: {options.busybox or 'busybox'} is missing\nhint: install the package busybox", file=sys.stderr)
        return 1
    archive = Archive()
    archive.image(BUSYBOX, [archive.layer(busybox_files(options.busybox.absolute()))], is_base=True, Cmd=["sh"])
    archive.write(options.out)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
