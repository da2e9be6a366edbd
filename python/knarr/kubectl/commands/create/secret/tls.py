"""kubectl create secret tls."""

from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import NamedTemporaryFile
lazy import ssl

from knarr.kits.system.bounded_read import read_file
from knarr.kubectl.command import Command
from knarr.kubectl.commands.create.secret import create_secret
from knarr.kubectl.errors import CommandError, format_open_error
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE, name_argument
from knarr.kubectl.generators.sources import HASH
from knarr.kubectl.session import Session


def _create_tls_secret(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    if not flags.key or not flags.cert:
        raise CommandError("key and cert must be specified")
    certificate, key = _read(flags.cert), _read(flags.key)
    _check_key_pair(certificate, key)
    create_secret(session, name, "kubernetes.io/tls", [("tls.crt", certificate), ("tls.key", key)])


def _read(name: str) -> bytes:
    try:
        return read_file(name)
    except OSError as error:
        raise CommandError(f"Cannot read file {name}, {format_open_error(error)}") from None


def _check_key_pair(certificate: bytes, key: bytes) -> None:
    """Check that the key matches the certificate, because a TLS server needs a matching pair. Raises CommandError."""
    for data, what in ((certificate, "certificate"), (key, "key")):
        if b"-----BEGIN " not in data:
            raise CommandError(f"tls: failed to find any PEM data in {what} input")
    try:
        # The ssl module reads only files, and the user's may be pipes, which are empty by now.
        with _as_file(certificate) as certificate_file, _as_file(key) as key_file:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate_file, key_file, password=lambda: "")
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise CommandError("tls: private key does not match public key") from None
        raise CommandError(f"tls: failed to parse the certificate or its key: {error.reason}") from None


@contextmanager
def _as_file(data: bytes) -> Iterator[str]:
    """The path of a private, temporary file with this content."""
    with NamedTemporaryFile() as file:
        file.write(data)
        file.flush()
        yield file.name


COMMAND = Command(
    usage="NAME --cert=FILE --key=FILE [flags]",
    help="Create a secret with a certificate and its key.",
    run=_create_tls_secret,
    flags=(
        *CREATE,
        HASH,
        Flag("cert", "The file with the certificate, as PEM."),
        Flag("key", "The file with the private key, as PEM."),
    ),
)
