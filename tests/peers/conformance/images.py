"""Builds stand-ins for the images that Kubernetes' conformance tests name, as one OCI archive and without a registry.

usage: python -m tests.peers.conformance.images DEBIAN_ROOT OUT.tar      (`tests/manual.sh conformance` runs it)

agnhost, nonewprivs, sample-apiserver, sample-device-plugin, CoreDNS and etcd are the real programs. The rest is only
what the tests use: busybox serves the pages of nginx, Debian provides dig and curl, and hostpathplugin is only a proxy.
Names and tags: test/utils/image/manifest.go of Kubernetes.
"""

import json
import re
import sys
import tarfile
import tempfile
from collections.abc import Callable, Mapping
from hashlib import sha256
from pathlib import Path

from knarr.agent.daemons.containerd import pause_archive
from knarr.cluster.pki.host_certificates import ensure_authority
from knarr.kits.oci import add_directory, add_file, add_link

from deploy.images.build import busybox_files, find_busybox
from tests.support.programs import program
from tests.support.registry import read_archive
from tools.gen_schema import sources

Fill = Callable[[tarfile.TarFile], None]

UNUSED = re.compile(r"(usr/share/(doc|man|locale|info)|var/cache/apt|var/lib/apt/lists|dev|proc|sys)/")
HTDOCS = "usr/share/nginx/html"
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
        registry_files(tar)

    return fill


def registry_files(tar: tarfile.TarFile) -> None:
    """The image pause:testing, as `agnhost fake-registry-server` reads it."""
    with tempfile.TemporaryDirectory() as scratch:
        pause_archive("pause:testing").write(Path(scratch, "pause.tar"))
        contents = read_archive(Path(scratch, "pause.tar"))
    index = contents["index.json"]
    add_file(tar, "var/registry/pause/manifests/testing", f"sha256:{sha256(index).hexdigest()}".encode())
    for data in contents.values():
        digest = sha256(data).hexdigest()
        for kind in ("manifests", "blobs"):
            add_file(tar, f"var/registry/pause/{kind}/sha256/{digest[:2]}/{digest}/data", data)


def image_names() -> dict[str, str]:
    """The full name of each image, by its constant in the suite's source."""
    text = (sources.fetch().folder("k8s.io/kubernetes/test/utils/image") / "manifest.go").read_text()
    registries = dict(re.findall(r'(\w+Registry): +"(.+)"', text))
    found = re.findall(r'configs\[(\w+)\] = Config\{list\.(\w+), "(.+)", "(.+)"\}', text)
    return {constant: f"{registries[registry]}/{name}:{tag}" for constant, registry, name, tag in found}


def image_in(manifest: str, name: str) -> str:
    """The full name of an image that only one of the suite's manifests has."""
    text = (sources.fetch().folder("k8s.io/kubernetes/test/e2e/testing-manifests") / manifest).read_text()
    return str(re.findall(rf"image: (\S+/{name}:\S+)", text)[0])


def build(debian_root: Path, out: Path) -> None:
    names = image_names()
    archive = pause_archive(names["Pause"])
    debian = archive.layer(debian_files(debian_root))
    agnhost = [debian, archive.layer(agnhost_files(debian_root))]
    scripts = {"bin/sh": SHELL, "bin/printenv": PRINTENV}
    shell = archive.layer(files({**scripts, "bin/bash-static": Path("/bin/bash-static").read_bytes()}, 0o755))
    busybox = [archive.layer(busybox_files(Path(find_busybox() or "busybox"))), shell]
    page = archive.layer(files({f"{HTDOCS}/index.html": b"<html><body><h1>It works!</h1></body></html>\n"}))
    setuid = archive.layer(files({"usr/local/bin/nnp": program("nonewprivs").read_bytes()}, 0o6755))

    for name in ("Agnhost", "AgnhostPrev"):
        archive.image(names[name], agnhost, Entrypoint=["/agnhost"], Cmd=["pause"], Labels={"name": name})
    archive.image(names["BusyBox"], busybox, Cmd=["sh"])
    archive.image(names["GlibcDnsTesting"], agnhost, Cmd=["bash"])
    archive.image(names["Nonewprivs"], [*busybox, setuid], Cmd=["nnp"])
    archive.image(names["NonRoot"], busybox, Cmd=["sh"], User="1234")
    sample = archive.layer(files({"sample-apiserver": program("sample-apiserver").read_bytes()}, 0o755))
    archive.image(names["APIServer"], [*busybox, sample], Entrypoint=["/sample-apiserver"])
    consumer = archive.layer(files({"consumer": program("resource-consumer").read_bytes()}, 0o755))
    archive.image(names["ResourceConsumer"], [*busybox, consumer], Entrypoint=["/consumer"])
    etcd = archive.layer(files({"usr/local/bin/etcd": program("etcd").read_bytes()}, 0o755))
    archive.image(names["Etcd"], [debian, etcd], Cmd=["etcd"])
    for name in ("Nginx", "NginxNew"):
        archive.image(names[name], [*busybox, page], Cmd=["/bin/busybox", "httpd", "-f", "-h", f"/{HTDOCS}"])
    # The test of image volumes looks for the name of the real image's base.
    release = archive.layer(files({"etc/os-release": b'NAME="Stand-in for Alpine Linux"\n'}))
    for name in ("kitten", "nautilus"):
        data = archive.layer(files({"data.json": json.dumps({"image": f"{name}.jpg"}).encode()}))
        archive.image(names[name.title()], [*agnhost, release, data], Entrypoint=["/agnhost"], Cmd=["test-webserver"])
    proxy = archive.layer(files({"hostpathplugin": program("socket-proxy").read_bytes()}, 0o755))
    name = image_in("storage-csi/mock/csi-mock-proxy.yaml", "hostpathplugin")
    archive.image(name, [*busybox, proxy], Entrypoint=["/hostpathplugin"])
    plugin = archive.layer(files({"sampledeviceplugin": program("sample-device-plugin").read_bytes()}, 0o755))
    name = image_in("sample-device-plugin/sample-device-plugin.yaml", "sample-device-plugin")
    archive.image(name, [*busybox, plugin], Entrypoint=["/sampledeviceplugin"])
    archive.write(out)


if __name__ == "__main__":
    build(*map(Path, sys.argv[1:]))
