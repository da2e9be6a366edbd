"""/knarr/v1/images?namespace=NAME: pulls a pod's images onto its nodes without creating the pod (POST).

It needs the right to create pods in the namespace, and the pod must pass admission. The client repeats the request
while an image is `pulling`. With `looksOnly`, nothing is pulled or changed. That flag is in the query, so that an audit
log shows it.

| field of the request | content |
| --- | --- |
| `pod` | the pod. Its containers' pull policies apply |
| `secrets` | pull secrets that replace the stored ones of the same names |
| `nodes` | the nodes that run the pod's predecessors. These nodes are asked first |
| `attempt` | an id that stays the same when the client repeats the request |
| `loadedName` | if an image was loaded under this name, the first container uses that image, with an immutable tag |

The response maps each container's name to its `image`, and to the nodes' `reports` (conventions/image_reports.py).
`isListed` marks a loaded image, which nodes copy from each other. `isLoaded` says that `loadedName` has applied.
"""

import json
import re
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Request, Response
from knarr.apiserver.loaded_images import is_listed, pin_loaded_image, read_list
from knarr.apiserver.local import Local
from knarr.apiserver.usage import AgentRefused, fetch_from_agent, is_hollow
from knarr.conventions.image_reports import PATH, ImageReport
from knarr.errors import NotFound, StatusError
from knarr.kits.objects import Object, annotations_of, at, is_ready, labels_of, name_of
from knarr.pods import Placement
from knarr.values import selector_text

#: The maximum number of nodes that pull the images. Pulling on more nodes would cost more than it saves.
NODES_MAX: Final = 8
_LISTED_MAX: Final = 250
_RESPONSE_SECONDS: Final = 10.0
_ACCOUNT_WAITS: Final = (0.05, 0.1, 0.25, 0.5, 1.0, 2.0)
_SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
#: Matches quota errors, which are ignored because a quota may be full while the old pods run. Ignoring them hides no
#: other error, because admission checks quotas last.
_QUOTA: Final = re.compile(r'pods "[^"]*" is forbidden: (exceeded quota|status unknown for quota)')


def post_images(context: RouteContext, request: Request) -> Response:
    namespace = request.query.get("namespace", "")
    if not re.fullmatch(r"[-a-z0-9]{1,63}", namespace):
        raise StatusError.bad_request("name a valid namespace")
    right: dict[str, str | None] = {"verb": "create", "group": "", "resource": "pods", "namespace": namespace}
    if not context.gateway.authorize(request.user, right)[0]:
        raise StatusError.forbidden("", "pods", "", f"{request.user.name} cannot create pods in {namespace}")
    try:
        return Response(200, json.dumps(_prepare(context, request, namespace, json.loads(request.body))).encode())
    except StatusError:
        raise
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        raise StatusError.bad_request(f"the request is not valid: {error!r}") from None


def _prepare(context: RouteContext, request: Request, namespace: str, asked: Object) -> Object:
    local = context.local
    spec = _admit(local, request, namespace, asked["pod"])
    containers = [*spec["containers"], *(spec.get("initContainers") or ())]
    wanted = [{"image": each["image"], "imagePullPolicy": each.get("imagePullPolicy")} for each in containers]
    looks_only = "looksOnly" in request.query
    result = {each["name"]: {"image": each["image"], "reports": []} for each in containers}
    listed = read_list(local)
    for container, image in zip(containers, wanted, strict=True):
        is_copied = result[container["name"]]["isListed"] = is_listed(listed, image["image"])
        if looks_only or is_copied:  # An agent of release 0.6 would ask a registry for a loaded image.
            image["imagePullPolicy"] = "Never"
    nodes = _nodes_for(local, namespace, spec, asked.get("nodes") or ())
    if (name := asked.get("loadedName")) and (pinned := pin_loaded_image(local, listed, name, looks_only=looks_only)):
        wanted[0] = {"image": pinned.source if looks_only else pinned.name, "imagePullPolicy": "Never"}
        result[containers[0]["name"]] |= {"image": pinned.name, "isLoaded": True, "isListed": True}
        nodes = [each for each in nodes if not pinned.nodes or name_of(each) in pinned.nodes] or nodes
    secrets = _pull_secrets(local, namespace, spec, asked.get("secrets") or ())
    fields = {"attempt": str(asked["attempt"]), "containers": wanted, "secrets": secrets}
    body = json.dumps(fields | {"awaitsCopies": not looks_only}).encode()
    with ThreadPoolExecutor(NODES_MAX) as pool:
        answers = pool.map(lambda node: _ask(context, node, namespace, body, len(wanted)), nodes)
        for reports in answers:
            for container, report in zip(containers, reports, strict=True):
                result[container["name"]]["reports"].append(report)
    return result


def _admit(local: Local, request: Request, namespace: str, pod: Object) -> Object:
    """Dry-run the pod's creation, and return the admitted spec. The namespace and the ServiceAccount need not exist
    yet, because the release may still create them."""
    spec: Object = pod["spec"]
    if _find(local, "namespaces", "", namespace) is None:
        return spec
    account = _find(local, "serviceaccounts", namespace, spec.get("serviceAccountName") or "default")
    if account is None:
        spec |= {"serviceAccountName": "default", "serviceAccount": "default"}
        for seconds in _ACCOUNT_WAITS:  # A new namespace gets its default ServiceAccount after a moment.
            if _find(local, "serviceaccounts", namespace, "default") is not None:
                break
            time.sleep(seconds)
    elif not spec.get("imagePullSecrets"):
        spec["imagePullSecrets"] = account.get("imagePullSecrets") or []
    as_user = Local(local.handle, local.plurals, request.user.name, list(request.user.groups))
    try:
        spec = as_user.request("create", "", "v1", "pods", namespace, query={"dryRun": "All"}, body=pod)["spec"]
    except StatusError as error:
        if not _QUOTA.match(error.message):
            raise
    return spec


def _find(local: Local, plural: str, namespace: str, name: str) -> Object | None:
    with suppress(NotFound):
        return local.request("get", "", "v1", plural, namespace, name) if name else None
    return None


def _pull_secrets(local: Local, namespace: str, spec: Object, given: Sequence[Object]) -> list[Object]:
    """A pod's pull secrets.

    A Secret from the request is passed on without its uid. Otherwise a node would accept that uid as proof that the pod
    has the same Secret that an earlier pull used.
    """
    replacements = {name_of(each): {"data": each.get("data")} for each in given}
    names = dict.fromkeys(each.get("name", "") for each in spec.get("imagePullSecrets") or ())
    return list(filter(None, (replacements.get(name) or _find(local, "secrets", namespace, name) for name in names)))


def _nodes_for(local: Local, namespace: str, spec: Object, present: Sequence[str]) -> list[Object]:
    """The ready nodes on which the pod and its volumes may be placed. Taints are ignored for the nodes in `present`."""
    own = Placement(spec)
    rules = [own, *_volume_rules(local, namespace, spec)]

    def is_candidate(node: Object) -> bool:
        name = name_of(node)
        if not is_ready(node):
            return False
        is_open = name in present or spec.get("nodeName") or own.tolerates(_taints(node), "NoSchedule", "NoExecute")
        return bool(is_open) and all(rule.names(name) and rule.selects(name, labels_of(node)) for rule in rules)

    found = (_find(local, "nodes", "", name) for name in present[:NODES_MAX])
    first = [node for node in found if node is not None and is_candidate(node)]
    query = {"limit": str(_LISTED_MAX), "labelSelector": selector_text({"matchLabels": spec.get("nodeSelector")})}
    listed = local.request("list", "", "v1", "nodes", query=query)["items"]
    others = [node for node in listed if name_of(node) not in present and is_candidate(node)]
    return [*first, *others] if len(first) + len(others) <= NODES_MAX else first or others[:1]


def _taints(node: Object) -> list[Object]:
    cordon = [{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]
    return [*(at(node, "spec", "taints") or ()), *(cordon if at(node, "spec", "unschedulable") else ())]


def _volume_rules(local: Local, namespace: str, spec: Object) -> list[Placement]:
    rules = []
    for volume in spec.get("volumes") or ():
        claim = _find(local, "persistentvolumeclaims", namespace, at(volume, "persistentVolumeClaim", "claimName"))
        bound = _find(local, "persistentvolumes", "", at(claim, "spec", "volumeName"))
        if required := at(bound, "spec", "nodeAffinity", "required"):
            affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
            rules.append(Placement({"containers": [], "affinity": affinity}))
        elif bound is None and (node := annotations_of(claim).get(_SELECTED_NODE)):
            rules.append(Placement({"containers": [], "nodeName": node}))
    return rules


def _ask(context: RouteContext, node: Object, namespace: str, body: bytes, count: int) -> list[Object]:
    # A hollow node can start any image and stores no files, so report each image as present.
    if is_hollow(node):
        return [ImageReport(name_of(node), "present", config={})._asdict()] * count
    try:
        path = f"/imagePulls/{namespace}"
        answer = fetch_from_agent(context.pki_dir, node, path, response_seconds=_RESPONSE_SECONDS, body=body)
        return [each | {"node": name_of(node)} for each in json.loads(answer)]
    except OSError as error:
        is_kubelet = isinstance(error, AgentRefused) and error.code in (404, 405)
        why = "it runs a kubelet" if is_kubelet else str(error)
        return [ImageReport(name_of(node), "unknown", why)._asdict()] * count


ROUTES = [BuiltInRoute("POST", PATH, post_images, authorizes=True)]
