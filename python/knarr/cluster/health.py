"""Requests from the command line to a running cluster. A master sends them as its administrator, a node as the node
itself."""

from __future__ import annotations

import json
import ssl
import urllib.error
import urllib.request
from email.message import Message
from http.client import HTTPException
from typing import Any, NamedTuple

from knarr.cluster.config import Config
from knarr.cluster.masters import known
from knarr.cluster.refusal import Refusal

SECONDS_MAX = 5.0  # of silence, for a probe, or while there is another master to try
LAST_SERVER_SECONDS_MAX = 60.0
JSON = "application/json"


class Answer(NamedTuple):
    """A response of a server. headers: the HTTP headers."""

    code: int
    body: bytes
    headers: Message

    def object(self) -> dict[str, Any]:
        """The body as a JSON object; empty for anything else."""
        try:
            value = json.loads(self.body)
        except ValueError:
            return {}
        return value if isinstance(value, dict) else {}


def ask(
    url: str, context: ssl.SSLContext, method: str = "GET", body: Any = None, token: str = "", seconds: float = 0
) -> Answer:
    """One request; returns the response, whatever its code. body: sent as JSON. Raises OSError if there is no
    response."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data=data, method=method)
    request.add_header("Accept", JSON)
    if data is not None:
        merging = "application/merge-patch+json" if method == "PATCH" else JSON
        request.add_header("Content-Type", merging)
    if token:
        request.add_header("Authorization", f"Bearer {token}")
    # connect directly to the cluster's servers, ignoring proxies in the environment
    https, direct = urllib.request.HTTPSHandler(context=context), urllib.request.ProxyHandler({})
    try:
        with urllib.request.build_opener(https, direct).open(request, timeout=seconds or SECONDS_MAX) as answer:
            return Answer(answer.status, answer.read(), answer.headers)
    except urllib.error.HTTPError as error:
        with error:
            return Answer(error.code, error.read(), error.headers)


def identity(config: Config) -> ssl.SSLContext:
    """TLS with the administrator's certificate, or on a node with the node's. Raises OSError."""
    folder, user = config.paths.pki, "admin" if config.master else "agent"
    context = ssl.create_default_context(cafile=str(folder / "ca.crt"))
    context.load_cert_chain(folder / f"{user}.crt", folder / f"{user}.key")
    return context


def get(config: Config, path: str) -> bytes | None:
    """The body of a GET response; None if its code is not 200, or if there is no response."""
    try:
        answer = call(config, "GET", path, seconds=SECONDS_MAX)
    except Refusal:
        return None
    return answer.body if answer.code == 200 else None


def call(
    config: Config, method: str, path: str, body: Any = None, *, others: bool = False, seconds: float = 0
) -> Answer:
    """Send one request to this host's server or, on a node, to the first master that accepts it. others: not to this
    host's own server. Raises Refusal if none accepts it."""
    urls = [f"https://{each}" for each in known(config)]
    if config.master:
        urls = [url for url in urls if url != config.server_url] if others else [config.server_url]
    why = "" if urls else "this host knows no other master"
    for url in urls:
        timeout = seconds or (LAST_SERVER_SECONDS_MAX if url == urls[-1] else SECONDS_MAX)
        try:
            return ask(url + path, identity(config), method, body, seconds=timeout)
        except (OSError, ValueError, HTTPException) as cause:
            why = why or f"{url} does not respond: {reason(cause)}"
    raise Refusal(why, "see `knarr status`")


def reason(cause: BaseException) -> str:
    """Why there was no response, as reported by the system."""
    inner = getattr(cause, "reason", None)
    found = inner if isinstance(inner, BaseException) else cause
    return getattr(found, "verify_message", "") or getattr(found, "strerror", "") or str(found) or type(found).__name__


def why_unavailable(config: Config, path: str) -> str:
    """Why a GET fails, on one line; "" if it succeeds."""
    try:
        response = call(config, "GET", path, seconds=SECONDS_MAX)
    except Refusal as refusal:
        return refusal.message
    return "" if response.code == 200 else _failure(path, response)


def node_conditions(config: Config) -> dict[str, dict[str, str]]:
    """The conditions of this host's Node, by type. If it cannot be read, Ready is Unknown and says why."""
    path = f"/api/v1/nodes/{config.node_name}"
    try:
        response = call(config, "GET", path, seconds=SECONDS_MAX)
    except Refusal as refusal:
        return {"Ready": {"status": "Unknown", "message": refusal.message}}
    if response.code != 200:
        return {"Ready": {"status": "Unknown", "message": _failure(path, response)}}
    return {each.get("type"): each for each in response.object().get("status", {}).get("conditions") or []}


def why_not_ready(conditions: dict[str, dict[str, str]]) -> str:
    """Why a Node with these conditions is not Ready; "" if it is."""
    ready = conditions.get("Ready", {})
    return "" if ready.get("status") == "True" else ready.get("message") or "its agent has given no reason"


def failing_tasks(conditions: dict[str, dict[str, str]]) -> str:
    """The agent's background tasks that are failing, each with its error; "" if there are none."""
    failing = conditions.get("TasksFailing", {})
    return failing.get("message") or "unknown" if failing.get("status") == "True" else ""


def _failure(path: str, response: Answer) -> str:
    text = response.object().get("message") or response.body.decode(errors="replace")
    lines = [line for line in text.splitlines() if not line.startswith("[+]")]  # /readyz lists the passed checks too
    return f"{path} returns {response.code}: {'; '.join(lines)}"
