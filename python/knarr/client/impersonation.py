"""The headers with which a client acts as another user. Source: client-go `transport/round_trippers.go`."""

from collections.abc import Iterable, Mapping
from urllib.parse import quote

Headers = tuple[tuple[str, str], ...]


def with_impersonation(
    headers: Headers, user: str, uid: str, groups: Iterable[str], extra: Mapping[str, Iterable[str]] | None = None
) -> Headers:
    """`headers` with the given parts of an identity. Each part that is not empty replaces the one in `headers`."""
    added = [(name, value) for name, value in (("Impersonate-User", user), ("Impersonate-Uid", uid)) if value]
    added += [("Impersonate-Group", group) for group in groups]
    for key, values in (extra or {}).items():
        added += [(f"Impersonate-Extra-{quote(key, safe='')}", value) for value in values]
    replaced = {name for name, _ in added}
    return (*(header for header in headers if header[0] not in replaced), *added)


def without_impersonation(headers: Iterable[tuple[str, str]]) -> Headers:
    """The headers that do not name another user."""
    return tuple(header for header in headers if not header[0].lower().startswith("impersonate-"))
