"""A real etcd for tests, with TLS. tests/programs/etcd.sh prints which program is used, unless ETCD names one."""

import contextlib
import datetime
import functools
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.x509.oid import NameOID
from knarr.kits.crypto.certificates import PEM, CertificateSpec, make_key, pem_of_key, sign

from tests.support.clusters import ROOT, Done, free_port, run
from tests.support.polling import eventually


@functools.cache
def program() -> Path:
    if named := os.environ.get("ETCD"):
        return Path(named)
    return Path(
        subprocess.run(
            ["sh", ROOT / "tests/programs/etcd.sh"], check=True, capture_output=True, text=True
        ).stdout.strip()
    )


def certificates(folder: Path, names: Sequence[str]) -> None:
    """A CA (ca.crt), and a certificate (etcd.crt, etcd.key) for servers with these names and for clients."""
    authority, key = make_key(), make_key()
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "etcd-ca")])
    now = datetime.datetime.now(datetime.UTC)
    ca = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(authority.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(hours=1))
        .not_valid_after(now + datetime.timedelta(days=2))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(authority, hashes.SHA256())
    )
    leaf = CertificateSpec("etcd", "etcd", names=tuple(names), both=True)
    (folder / "ca.crt").write_bytes(ca.public_bytes(PEM))
    (folder / "etcd.crt").write_bytes(sign(leaf, key.public_key(), ca, authority).public_bytes(PEM))
    (folder / "etcd.key").write_bytes(pem_of_key(key))


class Etcd:
    """One cluster of etcd. hosts: for each member its address, and the command that enters its host."""

    def __init__(self, folder: Path, hosts: Sequence[tuple[str, tuple[str, ...]]]) -> None:
        self.folder, self.hosts = folder, hosts
        self.ports = [(free_port("127.0.0.1"), free_port("127.0.0.1")) for _ in hosts]
        self.processes: list[subprocess.Popen[bytes] | None] = [None for _ in hosts]
        folder.mkdir(parents=True, exist_ok=True)
        certificates(folder, [address for address, _ in hosts])

    def start(self, member: int, *flags: str) -> None:
        """Start a member, also after it was killed."""
        (address, enter), (client, peer) = self.hosts[member], self.ports[member]
        peers = [
            f"m{i}=http://{host}:{port}"
            for i, ((host, _), (_, port)) in enumerate(zip(self.hosts, self.ports, strict=True))
        ]
        here, there = f"https://{address}:{client}", f"http://{address}:{peer}"
        with open(self.folder / "log", "ab") as log:
            self.processes[member] = subprocess.Popen(
                [
                    *enter, program(), "--name", f"m{member}", "--data-dir", self.folder / f"m{member}",
                    "--listen-client-urls", here, "--advertise-client-urls", here,
                    "--listen-peer-urls", there, "--initial-advertise-peer-urls", there,
                    "--initial-cluster", ",".join(peers), "--client-cert-auth",
                    "--trusted-ca-file", self.folder / "ca.crt", "--cert-file", self.folder / "etcd.crt",
                    "--key-file", self.folder / "etcd.key", *flags,
                ],
                stdout=log,
                stderr=log,
            )  # fmt: skip

    def kill(self, member: int) -> None:
        process = self.processes[member]
        if process is not None:
            process.send_signal(signal.SIGKILL)
            process.wait()
            self.processes[member] = None

    @property
    def members(self) -> list[str]:
        return [f"{address}:{port}" for (address, _), (port, _) in zip(self.hosts, self.ports, strict=True)]

    @property
    def files(self) -> tuple[str, ...]:
        """How knarr uses it."""
        names = {"--store-ca": "ca.crt", "--store-cert": "etcd.crt", "--store-key": "etcd.key"}
        return tuple(each for flag, name in names.items() for each in (flag, str(self.folder / name)))

    @property
    def url(self) -> str:
        return f"etcd://{','.join(self.members)}"

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags of a cluster that keeps its data here."""
        return ("--store", self.url, *self.files)

    def ctl(self, *arguments: str) -> Done:
        names = {"--cacert": "ca.crt", "--cert": "etcd.crt", "--key": "etcd.key"}
        files = [each for flag, name in names.items() for each in (flag, str(self.folder / name))]
        command = (str(program().with_name("etcdctl")), "--endpoints", ",".join(self.members), *files)
        return run(*self.hosts[0][1], *command, *arguments)


@contextmanager
def etcd(
    folder: Path, hosts: Sequence[tuple[str, tuple[str, ...]]] = (("127.0.0.1", ()),), flags: Sequence[str] = ()
) -> Iterator[Etcd]:
    """A running etcd."""
    made = Etcd(folder, hosts)
    try:
        for member in range(len(hosts)):
            made.start(member, *flags)

        def healthy() -> bool:
            assert made.ctl("endpoint", "health").code == 0, (folder / "log").read_text()[-2000:]
            return True

        eventually(healthy)
        yield made
    finally:
        for member in range(len(hosts)):
            with contextlib.suppress(OSError):
                made.kill(member)
