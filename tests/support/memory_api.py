"""A client whose server is a dict. It knows versions, uids, finalizers, patches and selectors, but no kinds."""

import asyncio
import json
import time

from knarr.client.errors import AlreadyExists, Conflict, Invalid, NotFound
from knarr.kits.text.timestamps import format_time


def copied(value):
    return json.loads(json.dumps(value))


def merged(target, patch):
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for key, value in patch.items():
        if value is None:
            result.pop(key, None)
        else:
            result[key] = merged(result.get(key), value)
    return result


def _has_label(item, selector):
    labels = item["metadata"].get("labels") or {}
    key, _, value = selector.partition("=")
    return not key or (key in labels and value in ("", labels[key]))


class MemoryApi:
    def __init__(self):
        self.objects = {}  # by plural, namespace and name
        self.writes = []  # such as "patch nodes a"
        self.errors = {}  # The next calls of, say, "patch nodes" raise these.
        self._revision = 0
        self._watchers = []

    def put(self, resource, item):
        """Store an object directly. Its namespace is in its metadata."""
        self._revision += 1
        metadata = {"uid": f"uid-{self._revision}", "creationTimestamp": format_time(time.time()), **item["metadata"]}
        stored = item | {"metadata": metadata | {"resourceVersion": str(self._revision)}}
        self.objects[resource.plural, metadata.get("namespace", ""), metadata["name"]] = stored
        self._notify()
        return stored

    def find(self, resource, name, namespace=""):
        return self.objects.get((resource.plural, namespace, name))

    def all(self, resource):
        return [item for key, item in self.objects.items() if key[0] == resource.plural]

    def change(self, resource, name, patch, namespace=""):
        return self.put(resource, merged(self.find(resource, name, namespace), patch))

    def remove(self, resource, name, namespace=""):
        del self.objects[resource.plural, namespace, name]
        self._notify()

    def informer(self, _client, resource, sink, namespace="", label_selector="", **_):
        """In place of the class `Informer`."""
        return _Informer(self, lambda: self._select(resource, namespace, label_selector), sink)

    async def get(self, resource, name, namespace=""):
        await self.before("get", resource, name)
        return copied(self._require(resource, name, namespace))

    async def list(self, resource, namespace="", label_selector=""):
        await self.before("list", resource, "")
        return {"items": copied(self._select(resource, namespace, label_selector))}

    async def create(self, resource, body, namespace=""):
        name = body["metadata"]["name"]
        await self.before("create", resource, name)
        if self.find(resource, name, namespace):
            raise AlreadyExists(409, "AlreadyExists", f"{name} exists")
        return copied(self.put(resource, merged({"metadata": {"namespace": namespace}}, copied(body))))

    async def update(self, resource, name, body, namespace=""):
        await self.before("update", resource, name)
        self._require(resource, name, namespace, body["metadata"])
        return copied(self.put(resource, copied(body)))

    async def patch(self, resource, name, patch, namespace="", type="merge", subresource=""):
        await self.before("patch", resource, name)
        if type == "json":
            item = _json_patched(self._require(resource, name, namespace), patch)
        else:
            item = merged(self._require(resource, name, namespace, patch.get("metadata")), copied(patch))
        return self._store_or_finish(resource, item, namespace)

    async def delete(self, resource, name, namespace="", grace_period=None, preconditions=None):
        await self.before("delete", resource, name)
        item = self._require(resource, name, namespace, preconditions and {"uid": preconditions.uid})
        marks = {"deletionTimestamp": format_time(time.time())} | ({"finalizers": None} if grace_period == 0 else {})
        return self._store_or_finish(resource, merged(item, {"metadata": marks}), namespace)

    async def before(self, verb, resource, name):
        await asyncio.sleep(0)
        if errors := self.errors.get(f"{verb} {resource.plural}"):
            raise errors.pop(0)
        if verb not in ("get", "list"):
            self.writes.append(f"{verb} {resource.plural} {name}")

    def _store_or_finish(self, resource, item, namespace):
        metadata = item["metadata"]
        if "deletionTimestamp" in metadata and not metadata.get("finalizers"):
            self.remove(resource, metadata["name"], namespace)
            return item
        return copied(self.put(resource, item))

    def _select(self, resource, namespace, selector):
        items = (item for item in self.all(resource) if namespace in ("", item["metadata"].get("namespace")))
        return [item for item in items if _has_label(item, selector)]

    def _require(self, resource, name, namespace, expected=None):
        if (item := self.find(resource, name, namespace)) is None:
            raise NotFound(404, "NotFound", f"{name} not found")
        for key in ("uid", "resourceVersion"):
            if (expected or {}).get(key, item["metadata"][key]) != item["metadata"][key]:
                raise Conflict(409, "Conflict", f"{name} has changed")
        return item

    def _notify(self):
        for watcher in self._watchers:
            watcher.set()


def _json_patched(item, operations):
    item = copied(item)
    for operation in operations:
        _, field, key = operation["path"].split("/")
        if operation["op"] == "add":
            item[field][key] = operation["value"]
        elif item[field].get(key) != operation["value"]:
            raise Invalid(422, "Invalid", "the test has failed")
    return item


class _Informer:
    def __init__(self, api, select, sink):
        self.synced = asyncio.Event()
        self._changed = asyncio.Event()
        self._select = select
        self._sink = sink
        api._watchers.append(self._changed)

    async def run(self):
        while True:
            self._changed.clear()
            self._sink.begin()
            self._sink.page(json.dumps({"metadata": {"resourceVersion": "1"}, "items": self._select()}).encode())
            self._sink.finish("1")
            self.synced.set()
            await self._changed.wait()
