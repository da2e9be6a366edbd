"""Stores and fetches snapshots in a bucket of S3, with the optional package obstore."""

import hashlib
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

lazy from obstore.exceptions import AlreadyExistsError, BaseError
lazy from obstore.store import S3Store

from knarr.cluster.backup.backup_state import Backup
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import backup_s3_settings
from knarr.cluster.settings.backup_s3_settings import Url

if TYPE_CHECKING:
    from obstore.store import ClientConfig, RetryConfig, S3Config

CONNECT_SECONDS_MAX: Final = 10
READ_SECONDS_MAX: Final = 120  # This timeout also covers the upload of one part.
TRANSFER_SECONDS_MAX: Final = 365 * 86400  # No limit in effect: a transfer that stalls runs into the read timeout.
RETRIES_MAX: Final = 3  # S3 expects clients to repeat a request after a 500 or 503
PART_BYTES: Final = 5 << 20  # The smallest part size that S3 accepts.
PARALLEL_PARTS: Final = 2
KEYS_HINT: Final = "check the keys of --snapshot-s3-credentials or AWS_ACCESS_KEY_ID, and their permissions"
SERVER_HINT: Final = "check that server, --snapshot-s3-endpoint and --snapshot-s3-region"
HINTS: Final = {  # The first key that occurs in the error selects the hint.
    "NoSuchBucket": "create the bucket, or correct its name",
    "NoSuchKey": "`knarr snapshot list s3://BUCKET/PREFIX` shows what is there",
    "RequestTimeTooSkewed": "set this host's clock",
    "certificate": "check the server's certificate, and name its CA with --snapshot-s3-ca",
    "401 ": KEYS_HINT,
    "403 ": KEYS_HINT,
}


class ObjectExists(Refusal):
    """An upload found its name taken, and has changed nothing."""


class Bucket:
    """An S3 bucket. Methods raise Refusal for server and network errors, and OSError for local file errors."""

    def __init__(self, name: str, values: Mapping[str, Any], seconds_max: float | None = None) -> None:
        """`values` has the S3 settings. With `seconds_max`, each request has that timeout and no retry."""
        backup_s3_settings.require_library()
        self._access = access = backup_s3_settings.load_access(values)
        # Pass explicit keys, so that the library does not ask a cloud metadata service for credentials.
        # Disable bulk deletion, because some servers do not support it.
        config: S3Config = {
            "region": access.region,
            "access_key_id": access.key_id,
            "secret_access_key": access.secret,
            "disable_bulk_delete": True,
        }
        client: ClientConfig = {
            "allow_http": access.endpoint.startswith("http://"),
            "connect_timeout": timedelta(seconds=CONNECT_SECONDS_MAX),
            "read_timeout": timedelta(seconds=READ_SECONDS_MAX),
            "timeout": timedelta(seconds=seconds_max or TRANSFER_SECONDS_MAX),
        }
        if access.endpoint:
            config["endpoint"] = access.endpoint
        if access.token:
            config["session_token"] = access.token
        if access.ca:
            client["root_certificate"] = access.ca
        with self._translate_errors("cannot use", Url(name, "")), _without_aws_variables():
            retries: RetryConfig = {"max_retries": 0 if seconds_max else RETRIES_MAX}
            self._store = S3Store(name, config=config, client_options=client, retry_config=retries)
            config["checksum_algorithm"] = "SHA256"
            self._checksum_store = S3Store(name, config=config, client_options=client, retry_config=retries)
        self._needs_checksum = False

    def objects(self, prefix: Url) -> list[Backup]:
        """The objects directly below the prefix."""
        with self._translate_errors("cannot list", prefix):
            found = self._store.list_with_delimiter(prefix.key or None)["objects"]
        return [
            Backup(str(Url(prefix.bucket, each["path"])), each["size"], each["last_modified"].timestamp())
            for each in found
        ]

    def upload(self, file: Path, url: Url) -> None:
        """Upload a file as a new object, and read it back. The object is deleted if it differs from the file."""
        with file.open("rb") as content:
            expected = hashlib.file_digest(content, "sha256").digest()
        # The library cannot make a multipart upload conditional, so reserve the name with an empty object first.
        has_parts = file.stat().st_size > PART_BYTES
        self._create(url, b"" if has_parts else file.read_bytes())
        try:
            if has_parts:
                with self._translate_errors("cannot write", url):
                    self._put(url.key, file, chunk_size=PART_BYTES, max_concurrency=PARALLEL_PARTS)
            stored = hashlib.sha256()
            for chunk in self._read_chunks(url):
                stored.update(chunk)
            if stored.digest() != expected:
                raise Refusal(f"{url} differs from what was uploaded", "check the S3 server and its disks")
        except Refusal:
            with suppress(Refusal):  # The original error is more useful.
                self.delete(url)
            raise

    def _create(self, url: Url, content: bytes) -> None:
        """Write an object unless it exists. If the server lacks conditional writes, write unconditionally."""
        with self._translate_errors("cannot write", url):
            try:
                self._put(url.key, content, mode="create")
            except AlreadyExistsError:
                raise ObjectExists(f"{url} exists", "try again with a new name") from None
            except BaseError as cause:
                if not summarize_error(str(cause)).startswith("501 "):
                    raise
                self._put(url.key, content)

    def _put(self, key: str, content: bytes | Path, **options: Any) -> None:
        """Upload content.

        A bucket with Object Lock refuses an upload without a checksum. Some servers do not know checksums, so a
        checksum is sent only after such a refusal.
        """
        if not self._needs_checksum:
            try:
                self._store.put(key, content, **options)
                return
            except BaseError as cause:
                if not summarize_error(str(cause)).startswith("400 "):
                    raise
        self._checksum_store.put(key, content, **options)
        self._needs_checksum = True

    def download(self, url: Url, file: Path) -> None:
        """Download an object to a new file with mode 0600."""
        with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as out:
            out.writelines(self._read_chunks(url))

    def delete(self, url: Url) -> None:
        with self._translate_errors("cannot delete", url):
            self._store.delete(url.key)

    def _read_chunks(self, url: Url) -> Iterator[bytes]:
        with self._translate_errors("cannot read", url):
            yield from map(bytes, self._store.get(url.key).stream(min_chunk_size=1 << 20))

    @contextmanager
    def _translate_errors(self, action: str, url: Url) -> Iterator[None]:
        try:
            yield
        except (BaseError, OSError, ValueError) as cause:  # the library raises built-in errors too
            access, text = self._access, str(cause)
            for secret in filter(None, (access.secret, access.token)):
                text = text.replace(secret, "***")
            why = summarize_error(text)
            hint = next((hint for part, hint in HINTS.items() if part in why), SERVER_HINT)
            raise Refusal(f"{action} {url} at {access.endpoint or 'AWS'}: {why}", hint) from None


def summarize_error(text: str) -> str:
    """One line from an error of the library.

    From a response it takes only the status and the error code, because servers repeat the request's headers there.
    """
    summary, _, details = text.partition("\n\nDebug source:")
    if status := re.search(r"status code: (\d{3}[A-Za-z ]*)", summary):
        code = re.search(r"<Code>(\w+)</Code>", summary)
        return status[1].strip() + (f" ({code[1]})" if code else "")
    if certificate := re.search(r"InvalidCertificate\(\s*(\w+)", details):
        return f"its certificate is not trusted ({certificate[1]})"
    if "TimedOut" in details or "Timeout" in details:
        return "the server does not respond"
    messages = re.findall(r'(?:message|error): "([^"\n]+)"', details)
    return messages[-1] if messages else summary.partition("\n")[0][:300]


@contextmanager
def _without_aws_variables() -> Iterator[None]:
    """Hide the AWS_ variables from the library, because some would override the endpoint or the keys."""
    hidden = {name: os.environ.pop(name) for name in list(os.environ) if name.startswith("AWS_")}
    try:
        yield
    finally:
        os.environ.update(hidden)
