"""Builds stand-ins for the images that Kubernetes' conformance tests name, as one OCI archive and without a registry.

usage: python -m tests.peers.conformance.images DEBIAN_ROOT OUT.tar      (`tests/manual.sh conformance` runs it)

agnhost, nonewprivs, sample-apiserver, CoreDNS and etcd are the real programs. The rest is only what the tests use:
busybox serves the pages of httpd and nginx, and Debian provides dig and curl.
Names and tags: test/utils/image/manifest.go of Kubernetes.
"""

from __future__ import annotations

import json
import re
import sys
import tarfile
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

from knarr.agent.daemons.containerd import pause_archive
from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.kits.oci import add_directory, add_file, add_link

from deploy.images.build import busybox_files, find_busybox, shared_libraries
from tests.support.programs import program

Fill = Callable[[tarfile.TarFile], None]

PREFIX = "registry.k8s.io/e2e-test-images"
UNUSED = re.compile(r"(usr/share/(doc|man|locale|info)|var/cache/apt|var/lib/apt/lists|dev|proc|sys)/")
HTDOCS = "usr/local/apache2/htdocs"
# Tests expect busybox's shell, with its messages. But Debian's build of it drops environment variables whose names are
# no identifiers, and other tests print such variables. Only then is the shell bash.
SHELL = b"""#!/bin/bash-static
while IFS= read -r -d '' variable; do
    [[ $variable =~ ^[A-Za-z_][A-Za-z_0-9]*= ]] || exec -a "$0" /bin/bash-static "$@"
done </proc/self/environ
exec -a "$0" /bin/busybox "$@"
"""
# Debian's busybox lacks it.
PRINTENV = b"""#!/bin/bash-static
[ $# != 0 ] || exec env
for name; do [[ -v $name ]] && echo "${!name}" || exit 1; done
"""


def files(contents: Mapping[str, bytes], mode: int = 0o644) -> Fill:
    def fill(tar: tarfile.TarFile) -> None:
        for name, data in contents.items():
            add_file(tar, name, data, mode)

    return fill


def debian_files(root: Path) -> Fill:
    def fill(tar: tarfile.TarFile) -> None:
        for path in sorted(root.rglob("*")):
            name = str(path.relative_to(root))
            if not UNUSED.match(name):
                tar.add(path, name, recursive=False)

    return fill


def agnhost_files(debian: Path) -> Fill:
    """What test/images/agnhost/Dockerfile adds. Tests check the user and the groups by number."""
    user = b"user-defined-in-image:x:1000:1000::/tmp:/bin/sh\n"
    groups = b"user-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n"
    with tempfile.TemporaryDirectory() as scratch:  # `agnhost porter` serves TLS with any certificate
        ensure_authority(Path(scratch))
        certificate, key = (Path(scratch, name).read_bytes() for name in ("ca.crt", "ca.key"))
    contents = {
        "etc/passwd": (debian / "etc/passwd").read_bytes() + user,
        "etc/group": (debian / "etc/group").read_bytes() + groups,
        "localhost.crt": certificate,
        "localhost.key": key,
    }

    def fill(tar: tarfile.TarFile) -> None:
        add_file(tar, "agnhost", program("agnhost").read_bytes())
        add_file(tar, "coredns", program("coredns").read_bytes())
        add_link(tar, "agnhost-2", "agnhost")
        add_directory(tar, "uploads", 0o777)
        files(contents)(tar)

    return fill


def build(debian_root: Path, out: Path) -> None:
    archive = pause_archive("registry.k8s.io/pause:3.10.1")
    debian = archive.layer(debian_files(debian_root))
    agnhost = [debian, archive.layer(agnhost_files(debian_root))]
    scripts = {"bin/sh": SHELL, "bin/printenv": PRINTENV}
    shell = archive.layer(files({**scripts, "bin/bash-static": Path("/bin/bash-static").read_bytes()}, 0o755))
    busybox = [archive.layer(busybox_files(Path(find_busybox() or "busybox"))), shell]
    page = archive.layer(files({f"{HTDOCS}/index.html": b"<html><body><h1>It works!</h1></body></html>\n"}))
    # A test copies kubectl into httpd, and conda-forge's build of it needs the dynamic loader.
    libraries = {str(path.relative_to("/")): path.read_bytes() for path in shared_libraries(Path("/bin/sh"))}
    httpd = [*busybox, page, archive.layer(files(libraries, 0o755))]
    setuid = archive.layer(files({"usr/local/bin/nnp": program("nonewprivs").read_bytes()}, 0o6755))

    archive.image(f"{PREFIX}/agnhost:2.56", agnhost, Entrypoint=["/agnhost"], Cmd=["pause"])
    archive.image(f"{PREFIX}/busybox:1.37.0-1", busybox, Cmd=["sh"])
    archive.image(f"{PREFIX}/jessie-dnsutils:1.7", [debian], Cmd=["bash"])
    archive.image(f"{PREFIX}/nonewprivs:1.3", [*busybox, setuid], Cmd=["nnp"])
    archive.image(f"{PREFIX}/nonroot:1.4", busybox, Cmd=["sh"], User="1234")
    sample = archive.layer(files({"sample-apiserver": program("sample-apiserver").read_bytes()}, 0o755))
    archive.image(f"{PREFIX}/sample-apiserver:1.29.2", [*busybox, sample], Entrypoint=["/sample-apiserver"])
    etcd = archive.layer(files({"usr/local/bin/etcd": program("etcd").read_bytes()}, 0o755))
    archive.image("registry.k8s.io/etcd:3.6.4-0", [debian, etcd], Cmd=["etcd"])
    for name in ("httpd:2.4.38-4", "httpd:2.4.39-4", "nginx:1.14-4", "nginx:1.15-4"):
        archive.image(f"{PREFIX}/{name}", httpd, Cmd=["/bin/busybox", "httpd", "-f", "-h", f"/{HTDOCS}"])
    for name in ("kitten", "nautilus"):
        data = archive.layer(files({"data.json": json.dumps({"image": f"{name}.jpg"}).encode()}))
        archive.image(f"{PREFIX}/{name}:1.7", [*agnhost, data], Entrypoint=["/agnhost"], Cmd=["test-webserver"])
    archive.write(out)


if __name__ == "__main__":
    build(*map(Path, sys.argv[1:]))
