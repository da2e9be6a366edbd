"""An API server in memory, as far as informers and the network's tasks use it, and builders of its objects."""

import asyncio
import copy
import json
from collections import defaultdict

from knarr.client import ApiError, NotFound
from knarr.client.resources import ENDPOINT_SLICES, NAMESPACES, NETWORK_POLICIES, NODES, PODS, SERVICES


def _is_selected(item, namespace, params):
    meta = item["metadata"]
    labels = meta.get("labels") or {}
    terms = [term.split("=") for term in params.get("labelSelector", "").split(",") if "=" in term]
    field, _, wanted = params.get("fieldSelector", "").partition("=")
    fields = {"metadata.name": meta["name"], "spec.nodeName": item.get("spec", {}).get("nodeName")}
    return (
        namespace in ("", meta.get("namespace"))
        and all(labels.get(key) == value for key, value in terms)
        and fields.get(field, wanted) == wanted
    )


def _merge(into, patch):
    for key, value in patch.items():
        if isinstance(value, dict):
            _merge(into.setdefault(key, {}), value)
        elif value is None:
            into.pop(key, None)
        else:
            into[key] = value
    return into


def _parse_path(path):
    parts = path.split("/")
    return parts[-1], parts[-2] if parts[-3] == "namespaces" else ""


class FakeApi:
    """Resources are named by their plural. A request for a stalled one waits, and one for a failing one is refused."""

    def __init__(self):
        self.objects = defaultdict(dict)
        self.events = []
        self.stalled = set()
        self.failing = {}
        self.writes = 0
        self._revision = 0
        self._watches = {}

    @property
    def messages(self):
        return [(each.regarding["name"], each.message) for each in self.events]

    def watched(self, plural):
        """The namespace and label selector of each open watch."""
        watches = self._watches.values()
        return sorted((space, params.get("labelSelector", "")) for name, space, params in watches if name == plural)

    def put(self, *described):
        for resource, item in described:
            meta = item["metadata"]
            meta.setdefault("uid", f"uid-{meta['name']}")
            self._change(resource.plural, (meta.get("namespace", ""), meta["name"]), item)

    def remove(self, resource, name, namespace=""):
        self._change(resource.plural, (namespace, name), None)

    def fail(self, plural, code):
        self.failing[plural] = ApiError(code, "", "refused")
        for queue, (name, *_) in self._watches.items():
            if name == plural:
                queue.put_nowait(None)

    def _change(self, plural, key, item):
        self._revision += 1
        before = self.objects[plural].pop(key, None)
        if item is not None:
            item["metadata"]["resourceVersion"] = str(self._revision)
            self.objects[plural][key] = item
        for queue, (name, *selection) in self._watches.items():
            if name == plural and item is not None and _is_selected(item, *selection):
                queue.put_nowait({"type": "MODIFIED", "object": item})
            elif name == plural and before is not None and _is_selected(before, *selection):
                queue.put_nowait({"type": "DELETED", "object": before})

    async def _admit(self, plural):
        while plural in self.stalled:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        if plural in self.failing:
            raise self.failing[plural]

    async def request(self, _method, path, params, **_):
        plural, namespace = _parse_path(path)
        await self._admit(plural)
        items = [each for each in self.objects[plural].values() if _is_selected(each, namespace, params)]
        return json.dumps({"metadata": {"resourceVersion": str(self._revision + 1)}, "items": items}).encode()

    async def stream(self, path, params, **_):
        plural, namespace = _parse_path(path)
        await self._admit(plural)
        queue = asyncio.Queue()
        self._watches[queue] = plural, namespace, params
        try:
            while event := await queue.get():
                await self._admit(plural)
                yield json.dumps(event).encode() + b"\n"
        finally:
            del self._watches[queue]

    async def list(self, resource, namespace="", **_):
        """Unlike an informer's list, this one does not stall."""
        if resource.plural in self.failing:
            raise self.failing[resource.plural]
        return {"items": [each for each in self.objects[resource.plural].values() if _is_selected(each, namespace, {})]}

    async def get(self, resource, name, namespace=""):
        await self._admit(resource.plural)
        if (namespace, name) not in self.objects[resource.plural]:
            raise NotFound(404, "NotFound", name)
        return copy.deepcopy(self.objects[resource.plural][namespace, name])

    async def create(self, resource, body, namespace=""):
        self.writes += 1
        self.put((resource, _merge({"metadata": {"namespace": namespace}}, body)))

    async def patch(self, resource, name, patch, namespace=""):
        item = await self.get(resource, name, namespace)
        self.writes += 1
        self.put((resource, _merge(item, patch)))

    async def delete(self, resource, name, namespace=""):
        await self.get(resource, name, namespace)
        self.remove(resource, name, namespace)


def _metadata(name, **more):
    namespace, _, name = name.rpartition("/")
    return {"namespace": namespace or "default", "name": name, **more}


def service(name, address, ports=({"port": 80},), status=None, metadata=None, **spec):
    spec = {"clusterIP": address, "ports": list(ports), **spec}
    return SERVICES, {"metadata": _metadata(name, **metadata or {}), "spec": spec, "status": status or {}}


def endpoints(name, *addresses, ports=({"port": 8080},), labels=None):
    """An address is a text, or a whole endpoint."""
    meta = _metadata(name)
    meta["labels"] = {"kubernetes.io/service-name": meta["name"], **(labels or {})}
    listed = [{"addresses": [each]} if isinstance(each, str) else each for each in addresses]
    return ENDPOINT_SLICES, {"metadata": meta, "ports": list(ports), "endpoints": listed}


def node(name, address, pod_cidr, **annotations):
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    meta = {"name": name, "annotations": annotations}
    return NODES, {"metadata": meta, "spec": {"podCIDR": pod_cidr}, "status": status}


def namespace(name, **metadata):
    return NAMESPACES, {"metadata": {"name": name, **metadata}}


def pod(name, address, node_name="here", **labels):
    meta = _metadata(name, labels=labels)
    meta["uid"] = f"uid-{meta['name']}"
    return PODS, {"metadata": meta, "spec": {"nodeName": node_name}, "status": {"podIPs": [{"ip": address}]}}


def policy(name, selected, *peers, **spec):
    """Allows ingress from these peers to the pods with the selected labels."""
    spec = {"podSelector": {"matchLabels": selected}, "ingress": [{"from": list(peers)}] if peers else [], **spec}
    return NETWORK_POLICIES, {"metadata": _metadata(name), "spec": spec}
