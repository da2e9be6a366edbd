"""/knarr/v1/served-hosts?namespace=NAME&hosts=NAME,...: which of these host names another namespace's Ingress serves.

It needs the right to create Ingresses in the namespace. The response has only the list `hosts`, and names no owner.
"""

import json

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response
from knarr.conventions.served_hosts import PATH, served_hosts
from knarr.errors import StatusError
from knarr.kits.objects import namespace_of

_GROUP = "networking.k8s.io"


def get_served_hosts(context: RouteContext, request: Request) -> Response:
    if not (namespace := request.query.get("namespace")):
        raise StatusError.bad_request("name a namespace")
    right: dict[str, str | None] = {"verb": "create", "group": _GROUP, "resource": "ingresses", "namespace": namespace}
    if not context.gateway.authorize(request.user, right)[0]:
        raise StatusError.forbidden(_GROUP, "ingresses", "", f"{request.user.name} cannot create them in {namespace}")
    ingresses = context.local.request("list", _GROUP, "v1", "ingresses")["items"]
    served = {host for each in ingresses if namespace_of(each) != namespace for host in served_hosts(each)}
    hosts = sorted(served.intersection(request.query.get("hosts", "").split(",")))
    return Response(200, json.dumps({"hosts": hosts}).encode())


ROUTES = [BuiltInRoute("GET", PATH, get_served_hosts, authorizes=True)]
