"""URLs of the form `s3://BUCKET/KEY`, and the flags `--snapshot-s3-...`. Nothing here uses the network.

No message repeats a value that may contain a key.
"""

import os
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
lazy import configparser
lazy from importlib.util import find_spec

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import S3, Config
from knarr.kits.system.bounded_read import read_file
from knarr.kits.text.decoding import decode_text

FIELDS: Final = tuple(each.field for each in S3)
REQUIREMENT: Final = "obstore>=0.12.1,<0.13"  # The same requirement as for the extra `s3` in pyproject.toml.
DEFAULT_REGION: Final = "us-east-1"
KEY_NAMES: Final = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
ENDPOINT: Final = (
    r"https?://(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_][A-Za-z0-9._-]*)(:(?P<port>[0-9]{1,5}))?(/[A-Za-z0-9._~/-]*)?"
)


class Url(NamedTuple):
    bucket: str
    key: str  # An object's key, or a prefix without its last slash; "" for the whole bucket.

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.key}".rstrip("/")

    @property
    def parent(self) -> Url:
        return Url(self.bucket, self.key.rpartition("/")[0])


@dataclass(frozen=True, slots=True)
class S3Access:
    """The address and the credentials of an S3 server."""

    endpoint: str  # Empty for AWS.
    region: str
    key_id: str = field(repr=False)
    secret: str = field(repr=False)
    token: str = field(repr=False)  # Empty unless the keys are temporary.
    ca: bytes = field(repr=False)  # In PEM format, or empty.


def is_url(location: str | None) -> bool:
    """Whether a location is a URL. Any scheme counts, so that a URL is never mistaken for a relative path."""
    return re.match(r"[A-Za-z][A-Za-z0-9+]*://", location or "") is not None


def parse(text: str) -> Url:
    """Parse an s3:// URL. Raises Refusal."""
    scheme, _, rest = text.partition("://")
    bucket, _, key = rest.rstrip("/").partition("/")
    hint = (
        "use s3://BUCKET/PREFIX; name the server with --snapshot-s3-endpoint, and keys with --snapshot-s3-credentials"
    )
    if scheme != "s3":
        raise Refusal(f"snapshots cannot be kept at a {scheme}:// URL", hint)
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", bucket):
        raise Refusal("the s3:// URL does not begin with the name of a bucket", hint)
    if key and (not key.isprintable() or "?" in key or {"", ".", ".."} & set(key.split("/"))):
        raise Refusal("the path of the s3:// URL is invalid", "leave out `?`, `//`, `.`, `..` and control characters")
    return Url(bucket, key)


def from_config(config: Config) -> dict[str, Any]:
    """The flags `--snapshot-s3-...` of a host, by field."""
    return {name: getattr(config, name) for name in FIELDS}


def differ(config: Config, other: Config) -> bool:
    return from_config(config) != from_config(other)


def check_server(endpoint: str, region: str) -> None:
    """Raises Refusal for an invalid endpoint or region."""
    if endpoint and not ((match := re.fullmatch(ENDPOINT, endpoint)) and 0 < int(match["port"] or 1) < 1 << 16):
        hint = "use https://HOST[:PORT]; keys belong in the file of --snapshot-s3-credentials"
        raise Refusal("--snapshot-s3-endpoint is not the URL of a server", hint)
    if not re.fullmatch(r"[A-Za-z0-9_-]*", region):
        raise Refusal("--snapshot-s3-region is not the name of a region", f"use one such as {DEFAULT_REGION}")


def require_library() -> None:
    """Raises Refusal if obstore is not installed. It does not import the library."""
    if find_spec("obstore") is None:
        hint = f"install it: {sys.executable} -m pip install '{REQUIREMENT}'"
        raise Refusal("S3 needs the Python package obstore, which is the extra knarr[s3]", hint)


def load_access(values: Mapping[str, Any]) -> S3Access:
    """Read the S3 settings. Raises Refusal.

    AWS's environment variables are used only if no credentials file is set.
    """
    endpoint, region, credentials, ca = (values.get(name) or "" for name in FIELDS)
    if credentials:
        source, keys = credentials, _read_keys(credentials)
    else:
        source, keys = "the environment", [os.environ.get(name.upper(), "") for name in KEY_NAMES]
        endpoint = endpoint or os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL", "")
        region = region or os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION", "")
        if not all(keys[:2]):
            hint = "name a file with --snapshot-s3-credentials, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            raise Refusal("there are no keys for S3", hint)
    if not all(each.isascii() and each.isprintable() for each in keys):
        raise Refusal(f"a key for S3 in {source} has invalid characters", "write each key in ASCII, on one line")
    check_server(endpoint, region)
    certificates = _read("--snapshot-s3-ca", ca) if ca else b""
    if ca and b"-----BEGIN CERTIFICATE-----" not in certificates:
        raise Refusal(f"--snapshot-s3-ca {ca} has no certificate", "name a file in PEM format")
    key_id, secret, token = keys
    return S3Access(endpoint.rstrip("/"), region or DEFAULT_REGION, key_id, secret, token, certificates)


def _read_keys(path: str) -> list[str]:
    """Read the access keys from a credentials file: from the profile `default`, or from its only profile."""
    flag, parser = "--snapshot-s3-credentials", configparser.ConfigParser(interpolation=None)
    hint = f"write the lines `[default]`, `{KEY_NAMES[0]} = ...` and `{KEY_NAMES[1]} = ...`"
    try:
        parser.read_string(decode_text(_read(flag, path)))
    except configparser.Error, UnicodeDecodeError:
        raise Refusal(f"{flag} {path} is not a credentials file", hint) from None
    profile = parser.sections()[0] if len(parser.sections()) == 1 else "default"
    keys = [parser.get(profile, name, fallback="") for name in KEY_NAMES]
    if not all(keys[:2]):
        raise Refusal(f"{flag} {path} lacks {KEY_NAMES[keys.index('')]} in its default profile", hint)
    return keys


def _read(flag: str, path: str) -> bytes:
    try:
        return read_file(path)
    except OSError as cause:
        raise Refusal(f"{flag} {path} cannot be read: {cause.strerror}", "name a readable file") from None
