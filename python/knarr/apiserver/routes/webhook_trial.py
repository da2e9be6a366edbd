"""/knarr/v1/webhook-trial?resource=PLURAL&name=NAME&webhook=NAME: whether this master can call an admission webhook.

It connects with the TLS client of real calls, and sends `GET /` instead of a review. `error` is "" for any response.
"""

import base64
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from typing import Final
from urllib.parse import urlsplit

from knarr import _core
from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response
from knarr.codec import json_dumps
from knarr.errors import StatusError
from knarr.kits.objects import Object, at

_RESOURCES: Final = ("mutatingwebhookconfigurations", "validatingwebhookconfigurations")
#: Matches the client's message for a failed TLS handshake, without the advice about kubeconfigs that follows it.
#: The message for a closed connection does not match.
_TLS_FAILURE: Final = re.compile(r"the server's certificate (cannot .*|[^:(]*\w)|TLS: received (corrupt|fatal) .*")
_ENDPOINTS_MAX: Final = 4
_TIMEOUT_SECONDS: Final = 2.0

Address = tuple[str, int]


def get_webhook_trial(context: RouteContext, request: Request) -> Response:
    # This request makes a master open connections, so RBAC access to the URL is not enough.
    if "system:masters" not in request.user.groups:
        raise StatusError.forbidden("", "", "", f"{request.user.name} is not in the group system:masters")
    resource, name, wanted = (request.query.get(each, "") for each in ("resource", "name", "webhook"))
    if resource not in _RESOURCES or not name:
        raise StatusError.bad_request("name a webhook configuration and its resource")
    configuration = context.local.request("get", "admissionregistration.k8s.io", "v1", resource, name=name)
    config = next(
        (each["clientConfig"] for each in configuration.get("webhooks") or () if each["name"] == wanted), None
    )
    if config is None:
        raise StatusError.not_found("", "webhooks", wanted)
    if service := config.get("service"):
        host, addresses = f"{service['name']}.{service['namespace']}.svc", _endpoints(context, service)
    else:
        url = urlsplit(config["url"])
        host = url.hostname or ""
        addresses = [(host, url.port or 443)]
    error = try_endpoints(host, base64.b64decode(config.get("caBundle") or ""), addresses)
    return Response(200, json_dumps({"error": error}))


def _endpoints(context: RouteContext, reference: Object) -> list[Address]:
    namespace, name = reference["namespace"], reference["name"]
    spec = context.local.request("get", "", "v1", "services", namespace, name)["spec"]
    if spec.get("type") == "ExternalName":
        return [(spec["externalName"], reference["port"])]
    port_names = {each.get("name") or "" for each in spec.get("ports") or () if each["port"] == reference["port"]}
    query = {"labelSelector": f"kubernetes.io/service-name={name}"}
    slices = context.local.request("list", "discovery.k8s.io", "v1", "endpointslices", namespace, query=query)["items"]
    found = (
        (endpoint["addresses"][0], port["port"])
        for each in [each for each in slices if each["addressType"] == "IPv4"] or slices
        for port in each.get("ports") or ()
        if (port.get("name") or "") in port_names and port.get("port")
        for endpoint in each.get("endpoints") or ()
        if at(endpoint, "conditions", "ready") is not False
    )
    return list(islice(found, _ENDPOINTS_MAX))


def try_endpoints(host: str, ca: bytes, addresses: list[Address]) -> str:
    """Try a webhook's endpoints. Returns why calls to the webhook would fail, or "".

    A wrong certificate on any endpoint is a failure. Unreachable endpoints are a failure only if none is reachable,
    because a single endpoint's pod may just be terminating.
    """
    with ThreadPoolExecutor(_ENDPOINTS_MAX) as pool:
        unreachable = list(pool.map(_connection_error, addresses))
        if all(unreachable):
            return next(iter(unreachable), "")
        reachable = [each for each, error in zip(addresses, unreachable, strict=True) if not error]
        return next(filter(None, pool.map(partial(_tls_error, host, ca), reachable)), "")


def _connection_error(address: Address) -> str:
    try:
        socket.create_connection(address, _TIMEOUT_SECONDS).close()
    except (OSError, UnicodeError) as error:
        return f"cannot connect to port {address[1]} of {address[0]}: {error}"
    return ""


def _tls_error(host: str, ca: bytes, address: Address) -> str:
    url = f"https://[{address[0]}]:{address[1]}" if ":" in address[0] else f"https://{address[0]}:{address[1]}"
    try:
        transport = _core.Transport([url], fail=_trial_error, ca=ca, server_name=host)
    except ValueError as error:
        return f"its caBundle has no usable certificate: {error}"
    try:
        transport.request(None, "GET", "/", timeout=_TIMEOUT_SECONDS)
    except ConnectionError as error:
        found = _TLS_FAILURE.search(str(error))
        return found[0].replace("certificate-authority in the kubeconfig", "caBundle") if found else ""
    finally:
        transport.close()
    return ""


def _trial_error(code: int, body: bytes, _retry_after: int | None) -> ConnectionError:
    """The error for a failed trial. The body of a response is never passed on."""
    return ConnectionError("" if code else body.decode(errors="replace"))


ROUTES = [BuiltInRoute("GET", "/knarr/v1/webhook-trial", get_webhook_trial, authorizes=True)]
