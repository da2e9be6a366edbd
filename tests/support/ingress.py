"""What tests of ingress need instead of the internet: Traefik's image, the Gateway CRDs, and an ACME server."""

import json
import os
import ssl
import struct
import subprocess
import tarfile
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from knarr.ingress import gateway_crds
from knarr.ingress.settings import IMAGE
from knarr.kits.oci import Archive, add_file
from knarr.network.family import IPV4, IPV6

from deploy.images.build import shared_libraries
from tests.support.clusters import free_port
from tests.support.polling import eventually
from tests.support.programs import ROOT, go, program

PT_INTERP = 3


def traefik_image() -> Path:
    """An archive with Traefik, under the name that `knarr ingress enable` uses. It is built once."""
    return program_image(program("traefik"), IMAGE)


def program_image(binary: Path, name: str) -> Path:
    """An archive with an image whose entry point is this program. It is kept beside the program."""
    out = binary.with_name(f"{name.rpartition('/')[2].replace(':', '-')}.tar")

    def fill(tar: tarfile.TarFile) -> None:
        add_file(tar, binary.name, content := binary.read_bytes())
        for library in sorted({*shared_libraries(binary), *_loaders_of(content)}):
            add_file(tar, str(library.relative_to("/")), library.read_bytes())

    if not out.exists():
        archive = Archive()
        archive.image(name, [archive.layer(fill)], Entrypoint=[f"/{binary.name}"])
        archive.write(scratch := out.with_suffix(f".{os.getpid()}"))
        scratch.replace(out)
    return out


def _loaders_of(elf: bytes) -> Iterator[Path]:
    """The loader that a 64-bit program names. ldd omits it if the program needs no library."""
    table, entry_bytes, count = struct.unpack_from("<Q14xHH", elf, 32)
    for index in range(count):
        kind, offset, size = struct.unpack_from("<I4xQ16xQ", elf, table + index * entry_bytes)
        if kind == PT_INTERP:
            yield Path(elf[offset : offset + size].partition(b"\0")[0].decode())


def module_proxy() -> str:
    """A value of GOPROXY with which `knarr ingress enable` finds the Gateway CRDs in Go's cache. Only the first call on
    a machine needs the network."""
    command = [go(), "mod", "download", "-json", f"{gateway_crds.MODULE}@{gateway_crds.VERSION}"]
    # The command also fails if this Go is too old to compile the module, but it downloads it first.
    result = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=False).stdout)
    assert "Zip" in result, result["Error"]
    return Path(result["Zip"]).parents[3].as_uri()


@dataclass(frozen=True)
class Pebble:
    flags: tuple[str, ...]  # for `knarr ingress enable`
    root: Path  # the CA of the certificates that it issues


@contextmanager
def pebble(folder: Path, address: str, resolve_to: str = "", lifetime_seconds: int = 90 * 86400) -> Iterator[Pebble]:
    """An ACME server at `address`. It checks challenges for all names at `resolve_to`; without that, it accepts them
    unchecked. It refuses the name blocked.test."""
    port, ca, key = free_port(address), folder / "pebble.crt", folder / "pebble.key"
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=ca",
         "-addext", f"subjectAltName=IP:{address}", "-keyout", key, "-out", ca],
        check=True, capture_output=True,
    )  # fmt: skip
    acme, management, dns, dns_management = (f"{address}:{port + offset}" for offset in range(4))
    config = {
        "listenAddress": acme,
        "managementListenAddress": management,
        "certificate": str(ca),
        "privateKey": str(key),
        "httpPort": 80,
        "domainBlocklist": ["blocked.test"],
        "certificateValidityPeriod": lifetime_seconds,
    }
    (folder / "pebble.json").write_text(json.dumps({"pebble": config}))
    commands = [
        ["pebble-challtestsrv", f"-dns01={dns}", f"-management={dns_management}", "-http01=", "-https01=",
         "-tlsalpn01=", f"-defaultIPv6={IPV6.ranges(resolve_to)}", f"-defaultIPv4={IPV4.ranges(resolve_to)}"],
        ["pebble", f"-config={folder}/pebble.json", f"-dnsserver={dns}"],
    ]  # fmt: skip
    environment = {"PATH": os.environ["PATH"], "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    environment |= {"PEBBLE_AUTHZREUSE": "0", "PEBBLE_VA_ALWAYS_VALID": "0" if resolve_to else "1"}
    https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca))
    opener = urllib.request.build_opener(https, urllib.request.ProxyHandler({}))

    def root_certificate() -> bytes:
        with suppress(OSError), opener.open(f"https://{acme}/dir"), opener.open(f"https://{management}/roots/0") as pem:
            return bytes(pem.read())
        return b""

    with ExitStack() as stack, (folder / "pebble.log").open("wb") as log:
        for command in commands:
            stack.callback(stack.enter_context(subprocess.Popen(command, env=environment, stdout=log, stderr=log)).kill)
        (root := folder / "pebble-root.crt").write_bytes(eventually(root_certificate))
        yield Pebble(("--acme-email=admin@example.com", f"--acme-server=https://{acme}/dir", f"--acme-ca={ca}"), root)
