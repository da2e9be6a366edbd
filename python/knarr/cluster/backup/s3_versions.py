"""Erases an object from a bucket, with all its versions. In a versioned bucket, a plain deletion only hides it.

obstore can neither list nor delete versions, so these requests are signed here. Source: the S3 API reference,
"ListObjectVersions", "DeleteObject" and "Authenticating Requests (AWS Signature Version 4)".
"""

import hashlib
import hmac
import time
import urllib.request
from collections.abc import Mapping
from email.message import Message
from http.client import HTTPException
from typing import Final
from urllib.error import HTTPError
from urllib.parse import quote, urlencode, urlsplit
from xml.etree import ElementTree

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.backup_s3_settings import S3Access, Url
from knarr.kits.crypto.tls import client_context

REQUEST_SECONDS_MAX: Final = 60
RESPONSE_BYTES_MAX: Final = 4 << 20  # A page has at most 1,000 versions.
_EMPTY_HASH: Final = hashlib.sha256().hexdigest()
_HINT: Final = (
    "allow the key to list and delete versions (s3:ListBucketVersions, s3:DeleteObjectVersion), or wait until their"
    " Object Lock has ended. Then run the command again"
)


class _RequestFailed(Exception):
    """A request has failed. The message never repeats the server's text, which may contain the request's headers."""


def erase(access: S3Access, url: Url) -> None:
    """Delete every version of an object. Raises Refusal, which says what stays."""
    try:
        headers, _ = _request(access, "DELETE", url)
    except _RequestFailed as error:
        raise Refusal(f"cannot delete {url}: {error}", "check the server, and the permissions of the key") from None
    try:
        versions = _list_versions(access, url)
    except _RequestFailed as error:
        if "x-amz-version-id" not in headers and "x-amz-delete-marker" not in headers:
            return  # The bucket has no versions, so its server or its key need not be able to list them.
        raise Refusal(f"earlier versions of {url} may stay, because they cannot be listed: {error}", _HINT) from None
    # Delete the markers last, so that a version that must stay remains hidden.
    for version in (*versions["Version"], *versions["DeleteMarker"]):
        try:
            _request(access, "DELETE", url, {"versionId": version})
        except _RequestFailed as error:
            raise Refusal(f"the version {version} of {url} stays in the bucket: {error}", _HINT) from None


def _list_versions(access: S3Access, url: Url) -> dict[str, list[str]]:
    """The version ids of an object, under the keys `Version` and `DeleteMarker`."""
    _, body = _request(access, "GET", Url(url.bucket, ""), {"prefix": url.key, "versions": ""})
    try:
        page = ElementTree.fromstring(body)
    except ElementTree.ParseError:
        raise _RequestFailed("the response is not XML") from None
    if not page.tag.endswith("VersionsResult") or page.findtext("{*}IsTruncated") == "true":
        raise _RequestFailed("the response is not a complete list of versions")
    return {
        kind: [
            each.findtext("{*}VersionId") or "null"
            for each in page.iterfind(f"{{*}}{kind}")
            if each.findtext("{*}Key") == url.key
        ]
        for kind in ("Version", "DeleteMarker")
    }


def _request(access: S3Access, method: str, url: Url, query: Mapping[str, str] | None = None) -> tuple[Message, bytes]:
    endpoint = access.endpoint or f"https://s3.{access.region}.amazonaws.com"
    address = f"{endpoint}/{quote(f'{url.bucket}/{url.key}'.rstrip('/'))}"
    if query:
        address += f"?{urlencode(sorted(query.items()), quote_via=quote)}"
    request = urllib.request.Request(address, method=method)
    for name, value in _signed_headers(access, method, address).items():
        request.add_unredirected_header(name, value)
    try:
        context = client_context(ca_data=access.ca.decode("ascii", "ignore"))
        with urllib.request.urlopen(request, timeout=REQUEST_SECONDS_MAX, context=context) as response:
            return response.headers, response.read(RESPONSE_BYTES_MAX)
    except HTTPError as error:
        with error:
            if (method, error.code) == ("DELETE", 404):  # Some servers say so if there is nothing to delete.
                return error.headers, b""
            raise _RequestFailed(f"the server answers with status {error.code}") from None
    except HTTPException:
        raise _RequestFailed("the response is not HTTP") from None
    except OSError as error:
        raise _RequestFailed(str(getattr(error, "reason", error))) from None


def _signed_headers(access: S3Access, method: str, address: str) -> dict[str, str]:
    """The headers of a request without a body. The address must be encoded, and its query sorted."""
    parts = urlsplit(address)
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    headers = {"host": parts.netloc, "x-amz-content-sha256": _EMPTY_HASH, "x-amz-date": now}
    if access.token:
        headers["x-amz-security-token"] = access.token
    names = ";".join(headers)
    lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    canonical = "\n".join((method, parts.path, parts.query, lines, names, _EMPTY_HASH))
    scope = f"{now[:8]}/{access.region}/s3/aws4_request"
    key = f"AWS4{access.secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    text = "\n".join(("AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()))
    signature = hmac.digest(key, text.encode(), "sha256").hex()
    fields = f"Credential={access.key_id}/{scope}, SignedHeaders={names}, Signature={signature}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}
