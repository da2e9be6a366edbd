"""--raw: sends a file to a path of the server, and prints the response."""

import sys
from typing import Final

from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag
from knarr.kubectl.session import Session

RAW: Final = Flag("raw", "Send the request to this path, with the file of -f as it is.")


def send(session: Session, method: str) -> None:
    """Send the --raw request and print the response. Raises CommandError."""
    flags = session.flags
    if len(flags.filename) > 1 or (method != "DELETE" and not flags.filename):
        raise CommandError("--raw can only use a single local file or stdin")
    if any(name.startswith(("http://", "https://")) for name in flags.filename):
        raise CommandError("--raw cannot read from a url")
    for name in ("recursive", "output"):
        if getattr(flags, name):
            raise CommandError(f"--raw and --{name} are mutually exclusive")
    if not flags.raw.startswith("/"):
        raise CommandError(f'--raw must be a valid URL path: parse "{flags.raw}": invalid URI for request')
    body = session.read_file(flags.filename[0]) if flags.filename else None
    sys.stdout.buffer.write(session.finish(session.http.request(method, flags.raw, body=body)))
