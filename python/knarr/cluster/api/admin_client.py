"""Requests from the command line to a running cluster. A master uses the administrator's certificate, and a node uses
its own."""

import json
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

from knarr.client.errors import ApiError, ConnectionFailed, NotFound, Unauthorized
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import ConfigError, Connection
from knarr.client.wire import Blocking, finish
from knarr.cluster.api.masters import known_addresses
from knarr.cluster.config import Config
from knarr.cluster.refusal import JOIN_AGAIN, Refusal
from knarr.kits.objects import Object, condition
from knarr.kits.system.load import stretch

if TYPE_CHECKING:
    from knarr.cluster.api.documents import Members


SECONDS_MAX = 5.0  # The timeout of a probe, and of a request while there is another master to try.
LAST_SERVER_SECONDS_MAX = 60.0
MEMBERS = "/knarr/v1/members"
NO_NODE = "its Node does not exist"
STOPPING = "it is stopping, and hands its nodes over to the other masters"
CERTIFICATE_REJECTED = (
    "the cluster rejects this host's certificate: the host was removed, or missed a rotation of the CA"
)


def send[T](connection: Connection, request: Callable[[HttpClient], Awaitable[T]], seconds: float) -> T:
    """Send a request to one server. Raises ApiError, ConfigError."""

    async def run() -> T:
        async with HttpClient(connection, wire=Blocking()) as http:
            http.timeout_seconds = stretch(seconds)
            return await request(http)

    return finish(run())


def admin_connection(config: Config) -> Connection:
    """A long-lived connection to this master's server, which follows renewals of the certificate. Raises OSError."""
    pki = config.paths.pki
    files = str(pki / "admin.crt"), str(pki / "admin.key")
    return Connection((config.server_url,), (pki / "ca.crt").read_bytes(), files=files)


def no_response_message(url: str, cause: Exception) -> str:
    return f"{url} does not respond: {str(cause).removeprefix(f'{url}: ')}"


def send_to_master[T](
    config: Config,
    request: Callable[[HttpClient], Awaitable[T]],
    *,
    others: bool = False,
    seconds: float = 0,
    at: str = "",
    as_proxy: bool = False,
    as_node: bool = False,
) -> T:
    """Send a request to this host's server or, on a node, to the first master that accepts it.

    `others` skips this host's server, and `at` names the only ADDRESS:PORT to try. With `as_proxy`, a node uses its
    service proxy's certificate. With `as_node`, a master uses its node certificate.
    Raises ApiError, or Refusal if no master responds.
    """
    urls = [f"https://{each}" for each in known_addresses(config)]
    if at:
        urls = [f"https://{at}"]
    elif config.master:
        urls = [url for url in urls if url != config.server_url] if others else [config.server_url]
    pki = config.paths.pki
    user = "admin" if config.master and not as_node else "proxy" if as_proxy else "agent"
    why = "" if urls else "this host knows no other master"
    for url in urls:
        timeout = seconds or (LAST_SERVER_SECONDS_MAX if url == urls[-1] else SECONDS_MAX)
        try:
            ca, certificate, key = ((pki / name).read_bytes() for name in ("ca.crt", f"{user}.crt", f"{user}.key"))
            return send(Connection((url,), ca, certificate, key), request, timeout)
        except (OSError, ValueError, ConfigError, ConnectionFailed) as cause:
            why = why or no_response_message(url, cause)
    raise Refusal(why, "see `knarr status`")


def call(
    config: Config,
    method: str,
    path: str,
    body: Any = None,
    *,
    others: bool = False,
    seconds: float = 0,
    at: str = "",
    as_proxy: bool = False,
) -> dict[str, Any]:
    """Send a JSON request to a master, and parse the response. An empty response gives an empty object."""
    data = None if body is None else json.dumps(body).encode()
    response = send_to_master(
        config,
        lambda http: http.request(method, path, body=data),
        others=others,
        seconds=seconds,
        at=at,
        as_proxy=as_proxy,
    )
    result: dict[str, Any] = json.loads(response or b"{}")
    return result


def call_at(config: Config, address: str, method: str, path: str, body: Any = None) -> dict[str, Any]:
    """Like `call`, but to the master at ADDRESS:PORT."""
    return call(config, method, path, body, seconds=SECONDS_MAX, at=address)


@contextmanager
def translate_api_errors(what: str, hint: str = "see `knarr status`") -> Iterator[None]:
    """Turns an error response into a Refusal."""
    try:
        yield
    except Unauthorized:
        raise Refusal(f"{what}: {CERTIFICATE_REJECTED}", f"{JOIN_AGAIN}. For a master, add --master to both") from None
    except ApiError as error:
        raise Refusal(f"{what}: {error.message}", hint) from None


def probe(config: Config, path: str, at: str = "") -> tuple[bytes | None, str]:
    """The body of a GET response, or None and a one-line error. `at` names the only ADDRESS:PORT to try."""
    try:
        return send_to_master(config, lambda http: http.request("GET", path), seconds=SECONDS_MAX, at=at), ""
    except Refusal as refusal:
        return None, refusal.message
    except Unauthorized:
        return None, CERTIFICATE_REJECTED
    except ApiError as error:
        text = error.body.decode(errors="replace") or error.message
        if "[-]shutdown " in text:
            return None, STOPPING
        lines = [line for line in text.splitlines() if not line.startswith("[+]")]  # /readyz lists passed checks too
        return None, f"{path} returns {error.code}: {'; '.join(lines)}"


def why_unavailable(config: Config, path: str) -> str:
    return probe(config, path)[1]


def ready_condition(config: Config) -> Object:
    """The Ready condition of this host's Node. If the Node cannot be read, returns status Unknown and the reason."""
    try:
        return condition(call(config, "GET", f"/api/v1/nodes/{config.node_name}", seconds=SECONDS_MAX), "Ready")
    except NotFound:
        why = NO_NODE
    except Unauthorized:
        why = CERTIFICATE_REJECTED
    except (ApiError, Refusal) as error:
        why = error.message
    return {"status": "Unknown", "message": why}


def why_not_ready(ready: Object) -> str:
    """Why a Node with this condition is not Ready; "" if it is."""
    return "" if ready.get("status") == "True" else ready.get("message") or "its agent has given no reason"


def require_master(config: Config) -> None:
    if not config.master:
        raise Refusal("this host is a node, not a master", "run it on a master")


def get_members(config: Config) -> Members:
    """The cluster's id, members, state and metrics, from this host's server. Raises Refusal."""
    require_master(config)
    with translate_api_errors("cannot list the members"):
        return cast("Members", call(config, "GET", MEMBERS))
