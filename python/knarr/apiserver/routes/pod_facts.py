"""/knarr/v1/pod-facts?node=NAME&namespace=NAME: what a node knows about its pods (agent/server/pod_facts.py)."""

import re
from typing import Final

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Reads, Request, Response
from knarr.apiserver.usage import AgentUnreachable, agent_address, fetch_from_agent, is_hollow
from knarr.errors import ServiceUnavailable, StatusError

_RESPONSE_SECONDS: Final = 12.0  # The agent responds after at most about 8 seconds, and `why` waits for 15.


def get_pod_facts(context: RouteContext, request: Request) -> Response:
    name, namespace = request.query.get("node", ""), request.query.get("namespace", "")
    if not name or not re.fullmatch(r"[-a-z0-9]{0,63}", namespace):
        raise StatusError.bad_request("name a node, and a valid namespace or none")
    node = context.local.request("get", "", "v1", "nodes", name=name)
    if is_hollow(node):
        return Response(200, b"{}")
    try:
        facts = fetch_from_agent(context.pki_dir, node, f"/podFacts/{namespace}", response_seconds=_RESPONSE_SECONDS)
    except OSError as error:
        details = {"unreachablePort": agent_address(node)[1]} if isinstance(error, AgentUnreachable) else {}
        raise ServiceUnavailable(f"node {name} does not report on its pods: {error}", details) from None
    return Response(200, facts.encode())


ROUTES = [
    BuiltInRoute("GET", "/knarr/v1/pod-facts", get_pod_facts, reads=[Reads("pods", "log", namespace_from="namespace")])
]
