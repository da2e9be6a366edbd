"""Goal: a request's URL is parsed once, so that what is done is what was authorized. Method: only the files named here
may read the raw URL or parse a part of it."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
GATEWAY = ("rust/knarr-gateway/src", "rust/knarr-py/src")
PYTHON_SERVERS = (
    "python/knarr/apiserver",
    "python/knarr/agent/server/access.py",
    "python/knarr/agent/server/dispatch.py",
    "python/knarr/agent/server/handlers.py",
)


def files_with(pattern: str, places: tuple[str, ...]) -> set[str]:
    """The names of the files that have it outside of their tests."""
    found = [ROOT / place for place in places]
    found = [path for top in found for path in (top, *top.rglob("*")) if path.suffix in (".py", ".rs")]
    return {path.name for path in found if re.search(pattern, path.read_text().partition("#[cfg(test)]")[0])}


@pytest.mark.parametrize(
    ("pattern", "places", "readers"),
    [
        # The entry points of the two servers. The proxy takes only the host from the URL. Audit records it.
        # A feed builds each subscription's request for serve.rs, and gives the node's pods their priority.
        (
            r"(?<!event)\.uri\b(?!\([^)]|\.authority\(\))|RequestInfo::parse",
            GATEWAY,
            {"serve.rs", "node_server.rs", "mod.rs", "trail.rs", "request.rs", "subscription.rs"},
        ),
        (r"Query::parse", GATEWAY, {"request_info.rs", "node_server.rs"}),
        # Impersonation decodes the names of headers.
        (r"query::(?:decode|\{[^}]*\bdecode\b)", GATEWAY, {"request_info.rs", "node_server.rs", "impersonate.rs"}),
        # The raw path selects routes that are no resources. The proxies forward it and build links with it.
        # Authentication and audit compare it with their lists of paths, and a feed with those of its tables.
        (
            r"\b(?:info|target|request)\.path\b(?!\()",
            GATEWAY,
            {"serve.rs", "endpoint.rs", "mod.rs", "proxy.rs", "health.rs", "request.rs"},
        ),
        # The audit webhook parses the URL of its receiver, and the trial of an admission webhook that of its server.
        (r"\b(?:parse_qsl?|urlsplit|urlparse|unquote)\b", PYTHON_SERVERS, {"webhook.py", "webhook_trial.py"}),
        (r"path\.(?:split|r?partition|[lr]?strip|startswith)\(", PYTHON_SERVERS[1:], {"access.py"}),
        # Discovery uses it as the key of a cache. Other routes have `request.params`.
        (r"\brequest\.path\b", PYTHON_SERVERS[:1], {"discovery.py"}),
    ],
)
def test_only_the_entry_points_read_the_url(pattern: str, places: tuple[str, ...], readers: set[str]) -> None:
    assert files_with(pattern, places) == readers
