"""Reads the files of a LogEndpoint. No error quotes their content."""

import base64
import re
import ssl

from knarr.kits.crypto.tls import client_context
from knarr.kits.system.bounded_read import read_file
from knarr.kits.text.decoding import decode_text
from knarr.logs.settings import LogEndpoint

FILE_BYTES_MAX = 1 << 16
HEADER = re.compile(r"([-\w!#$%&'*+.^`|~]+)[ \t]*:[ \t]*([\t -~]+)", re.ASCII)
OWN_HEADERS = ("content-length", "content-type", "content-encoding", "transfer-encoding", "connection")


class CredentialsError(Exception):
    """A credentials file is unreadable or invalid."""


def tls_context(endpoint: LogEndpoint) -> ssl.SSLContext | None:
    """Build the TLS context, or None without TLS. The host's CAs are the default. Raises CredentialsError."""
    if not endpoint.uses_tls:
        return None
    for option in ("ca-file", "cert-file", "key-file"):
        _check_size(option, getattr(endpoint, option.replace("-", "_")))
    try:
        context = client_context(ca_file=endpoint.ca_file)
    except OSError as cause:
        raise unusable_file_error(f"ca-file {endpoint.ca_file}", cause, "a PEM certificate") from None
    if endpoint.cert_file:
        try:
            # Pass an empty password, or OpenSSL would prompt on the terminal.
            context.load_cert_chain(endpoint.cert_file, endpoint.key_file, password="")
        except OSError as cause:
            files = f"cert-file {endpoint.cert_file} with key-file {endpoint.key_file}"
            raise unusable_file_error(files, cause, "a PEM certificate with its unencrypted key") from None
    return context


def _check_size(option: str, path: str) -> None:
    """Raises CredentialsError for a file that is too large, because OpenSSL would read it without a limit."""
    try:
        if path:
            read_file(path)
    except OSError as cause:
        raise unusable_file_error(f"{option} {path}", cause, "PEM") from None


def read_headers(endpoint: LogEndpoint) -> dict[str, str]:
    """The headers of each request, with names in lower case. Raises CredentialsError."""
    found = {}
    for number, line in read_lines("headers-file", endpoint.headers_file):
        where = f"headers-file {endpoint.headers_file}, line {number}"
        header = HEADER.fullmatch(line.strip())
        if header is None:
            raise CredentialsError(f"{where}: expected `Name: value`")
        name = header[1].lower()
        if name in found or name in OWN_HEADERS:
            raise CredentialsError(f"{where}: this header is already set")
        found[name] = header[2]
    if endpoint.basic_auth_file:
        content = [line for _, line in read_lines("basic-auth-file", endpoint.basic_auth_file)]
        if len(content) != 1 or ":" not in content[0]:
            raise CredentialsError(f"basic-auth-file {endpoint.basic_auth_file} must have one line, USER:PASSWORD")
        if "authorization" in found:
            raise CredentialsError("basic-auth-file and an Authorization header cannot be combined")
        found["authorization"] = f"Basic {base64.b64encode(content[0].encode()).decode()}"
    return found


def read_lines(option: str, path: str) -> list[tuple[int, str]]:
    """The lines that are not blank, with their numbers."""
    if not path:
        return []
    try:
        text = decode_text(read_file(path, FILE_BYTES_MAX))
    except (OSError, UnicodeDecodeError) as cause:
        raise unusable_file_error(f"{option} {path}", cause, "UTF-8 text") from None
    return [(number, line) for number, line in enumerate(re.split("\r\n?|\n", text), 1) if line.strip()]


def unusable_file_error(what: str, cause: Exception, expected: str) -> CredentialsError:
    if isinstance(cause, OSError) and not isinstance(cause, ssl.SSLError):
        return CredentialsError(f"{what} cannot be read: {cause.strerror}")
    return CredentialsError(f"{what} is not {expected}")
