"""An API server in memory, behind the interface of HttpClient.

The server stores objects, and has discovery, selectors, pages, patches, finalizers and watches.
It validates and defaults nothing.
"""

import asyncio
import base64
import copy
import functools
import json
import re
import time
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote

from knarr.client import resources
from knarr.client.errors import error_from_status
from knarr.client.http import PATCH_TYPES, HttpClient
from knarr.client.protocol import Resource
from knarr.client.wire import finish
from knarr.kits.text.timestamps import format_time

PATH = re.compile(r"/(?:api|apis/([^/]+))/([^/]+)(?:/namespaces/([^/]+)(?=/))?(?:/([^/]+))?(?:/([^/]+))?(?:/status)?")
READS = ("get", "list", "watch")
VERBS = {"GET": "get", "POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}


def api_error(code, message="refused", reason="", **details):
    return error_from_status({"code": code, "message": message, "reason": reason, "details": details})


def condition(kind, status="True", **rest):
    return {"type": kind, "status": status, **rest}


def merged(target, patch):
    if not isinstance(patch, dict):
        return copy.deepcopy(patch)
    result = dict(target) if isinstance(target, dict) else {}
    for key, value in patch.items():
        if value is None:
            result.pop(key, None)
        else:
            result[key] = merged(result.get(key), value)
    return result


def _key(resource, name, namespace):
    return resource.group_resource, namespace if resource.namespaced else "", name


def _json_patched(item, operations):
    item = copy.deepcopy(item)
    for operation in operations:
        _, field, key = operation["path"].split("/")
        if operation["op"] == "add":
            item[field][key] = operation["value"]
        elif item[field].get(key) != operation["value"]:
            raise api_error(422, "the test has failed", "Invalid")
    return item


def _require_unchanged(stored, expected):
    for key in ("uid", "resourceVersion"):
        if expected.get(key) and expected[key] != stored["metadata"][key]:
            raise api_error(409, f"{stored['metadata']['name']} has changed")


def _satisfies(selector, value_of):
    for term in filter(None, selector.split(",")):
        key, operator, value = re.fullmatch(r"!?([^!=]+)(!=|=|)(.*)", term).groups()
        wanted = value_of(key) == value if operator else value_of(key) is not None
        if wanted == (operator == "!=" or term.startswith("!")):
            return False
    return True


def _is_selected(item, namespace, query):
    def field(path):
        return functools.reduce(lambda value, key: (value or {}).get(key), path.split("."), item)

    return (
        namespace in ("", item["metadata"].get("namespace"))
        and _satisfies(query.get("labelSelector", ""), (item["metadata"].get("labels") or {}).get)
        and _satisfies(query.get("fieldSelector", ""), field)
    )


class Watch(NamedTuple):
    resource: Resource
    namespace: str
    query: dict
    events: asyncio.Queue  # None ends the watch.

    def offer(self, resource, before, after):
        """Each object is None, or has the revision of the change."""
        if resource.group_resource != self.resource.group_resource:
            return
        was, is_now = (each and _is_selected(each, self.namespace, self.query) for each in (before, after))
        if is_now:
            self.events.put_nowait({"type": "MODIFIED" if was else "ADDED", "object": after})
        elif was:
            self.events.put_nowait({"type": "DELETED", "object": before})


class MemoryApi(HttpClient):
    wire = None  # It shows the present.

    def __init__(self):
        self._manager_params = None
        self.served = [each for each in vars(resources).values() if isinstance(each, Resource)]
        self.serves_new_crds = True
        self.page_size = 500
        self.objects = {}
        self.responses = {}  # For other paths: a body, an error, or a function that returns one of them.
        self.failures = {}  # The error for each request that matches a pattern of `METHOD PATH`.
        self.errors = {}  # The next calls of, say, "patch nodes" raise these.
        self.before_write = lambda method, item, query: None
        self.requests = []  # such as "PATCH /api/v1/nodes/a"
        self.changes = []  # The writes that no error above has stopped, such as "patch nodes a".
        self.watches = []
        self._history = []
        self._is_blocking = False

    async def close(self):
        pass

    @property
    def writes(self):
        return [each for each in self.requests if not each.startswith("GET")]

    def find(self, resource, name, namespace=""):
        return self.objects.get(_key(resource, name, namespace))

    def all(self, resource):
        return [item for key, item in sorted(self.objects.items()) if key[0] == resource.group_resource]

    def put(self, resource, name, namespace="", **fields):
        """Create an object, or merge the fields into it."""
        return self._store(resource, namespace, name, merged(self.find(resource, name, namespace), fields))

    def change(self, resource, name, patch, namespace=""):
        """Merge a patch into an object that exists."""
        return self.store(resource, merged(self.objects[_key(resource, name, namespace)], patch))

    def store(self, resource, item):
        """Create or replace an object. It gets a new revision, even if it is as before."""
        metadata = item["metadata"]
        return self._store(resource, metadata.get("namespace", ""), metadata["name"], item, is_forced=True)

    def remove(self, resource, name, namespace=""):
        self._announce(resource, self.objects.pop(_key(resource, name, namespace)), None)

    async def before(self, verb, resource, name):
        """Runs before each request for objects, each watch and each event of a watch."""
        if asyncio._get_running_loop() and not self._is_blocking:
            await asyncio.sleep(0)
        if errors := self.errors.get(f"{verb} {resource.plural}"):
            raise errors.pop(0)
        if verb not in READS:
            self.changes.append(f"{verb} {resource.plural} {name}")

    def _store(self, resource, namespace, name, item, is_forced=False):
        namespace = namespace if resource.namespaced else ""
        before = self.find(resource, name, namespace)
        item = copy.deepcopy(item) | {"apiVersion": resource.api_version, "kind": resource.kind}
        metadata = item.setdefault("metadata", {})
        metadata.update({"name": name} | ({"namespace": namespace} if namespace else {}))
        first = {"uid": f"uid-{len(self._history)}", "creationTimestamp": format_time(time.time())}
        for key, value in first.items():
            metadata.setdefault(key, before["metadata"][key] if before else value)
        metadata["resourceVersion"] = before and before["metadata"]["resourceVersion"]
        metadata.setdefault("generation", 1)
        for key, text in item.pop("stringData", {}).items():
            item.setdefault("data", {})[key] = base64.b64encode(text.encode()).decode()
        if is_forced or item != before:
            self.objects[resource.group_resource, namespace, name] = item
            self._announce(resource, before, item)
        if resource == resources.CUSTOM_RESOURCE_DEFINITIONS and self.serves_new_crds:
            spec = item["spec"]
            for version in (each["name"] for each in spec["versions"] if each["served"]):
                names = spec["names"]
                is_namespaced = spec["scope"] == "Namespaced"
                self.served.append(Resource(spec["group"], version, names["plural"], names["kind"], is_namespaced))
        return item

    def _announce(self, resource, before, after):
        revision = {"resourceVersion": str(len(self._history) + 1)}
        if after:
            after["metadata"].update(revision)
        change = (resource, before and merged(copy.deepcopy(before), {"metadata": revision}), copy.deepcopy(after))
        self._history.append(change)
        for watch in self.watches:
            watch.offer(*change)

    def _locate(self, path):
        if match := PATH.fullmatch(path):
            group, version, namespace, plural, name = (unquote(each or "") for each in match.groups())
            for each in self.served:
                if (each.group, each.version) == (group, version) and plural in ("", each.plural):
                    return each if plural else None, namespace, name
        raise api_error(404, f"{path} is not served")

    async def request(self, method, path, *, params=None, body=None, **_options):
        response = await self.call(method, path, params, body and json.loads(body))
        return response if isinstance(response, bytes) else json.dumps(response).encode()

    def admin_call(self, _config, method, path, body=None, **_options):
        """Stands in for `admin_client.call`, which blocks."""
        self._is_blocking = True
        try:
            return finish(self.call(method, path, None, body))
        finally:
            self._is_blocking = False

    async def call(self, method, path, params=None, body=None, content_type=""):
        path, _, query = path.partition("?")
        query = dict(parse_qsl(query)) | dict(params or {})
        self.requests.append(f"{method} {path}")
        for pattern, error in self.failures.items():
            if re.search(pattern, self.requests[-1]):
                raise error
        if path in self.responses:
            response = self.responses[path]() if callable(self.responses[path]) else self.responses[path]
            if isinstance(response, Exception):
                raise response
            return response
        if path in ("/api", "/apis"):
            return self._discovery(is_core=path == "/api")
        resource, namespace, name = self._locate(path)
        if resource is None:
            served = (each for each in self.served if path.endswith(each.api_version))
            return {"resources": [{"name": each.plural, "kind": each.kind} for each in served]}
        if method == "GET" and not name:
            await self.before("list", resource, "")
            return copy.deepcopy(self._list(resource, namespace, query))
        body = json.loads(json.dumps(body))
        name = name or body["metadata"]["name"]
        await self.before(VERBS[method], resource, name)
        is_apply = content_type == PATCH_TYPES["apply"]
        return copy.deepcopy(self._serve("APPLY" if is_apply else method, resource, namespace, name, query, body))

    def _serve(self, method, resource, namespace, name, query, body):
        if method not in ("GET", "DELETE"):
            self.before_write(method, body, query)
        stored = self.find(resource, name, namespace)
        creates = method in ("POST", "APPLY") or (method == "PUT" and resource == resources.EVENTS)
        if stored is None and not creates:
            raise api_error(404, f"{name} not found")
        if stored and method == "POST":
            raise api_error(409, f"{name} exists", "AlreadyExists")
        if method == "GET":
            return stored
        if method == "DELETE":
            return self._delete(resource, namespace, stored, body or {})
        if isinstance(body, list):
            body = _json_patched(stored, body)
        elif stored:
            _require_unchanged(stored, body.get("metadata", {}))
            kept = {"status": stored.get("status")}
            kept["metadata"] = {"deletionTimestamp": stored["metadata"].get("deletionTimestamp")}
            body = merged(stored, body) if method == "PATCH" else merged(body, kept)
        if query.get("dryRun"):
            return body
        if stored and stored["metadata"].get("finalizers"):
            return self._store_or_finish(resource, namespace, name, body)
        return self._store(resource, namespace, name, body)

    def _delete(self, resource, namespace, stored, options):
        """A finalizer also stands for a pod's grace period, so a period of 0 ends them."""
        _require_unchanged(stored, options.get("preconditions", {}))
        marks = {"deletionTimestamp": format_time(time.time())}
        if options.get("gracePeriodSeconds") == 0:
            marks["finalizers"] = None
        return self._store_or_finish(
            resource, namespace, stored["metadata"]["name"], merged(stored, {"metadata": marks})
        )

    def _store_or_finish(self, resource, namespace, name, item):
        if "deletionTimestamp" in item["metadata"] and not item["metadata"].get("finalizers"):
            self.remove(resource, name, namespace)
            return item
        return self._store(resource, namespace, name, item)

    def _list(self, resource, namespace, query):
        items = [each for each in self.all(resource) if _is_selected(each, namespace, query)]
        start = int(query.get("continue") or 0)
        end = start + min(int(query["limit"]), self.page_size) if "limit" in query else len(items)
        more = {"continue": str(end), "remainingItemCount": len(items) - end} if items[end:] else {}
        return {"metadata": {"resourceVersion": str(len(self._history)), **more}, "items": items[start:end]}

    def _discovery(self, is_core):
        def group(resource):
            scope = "Namespaced" if resource.namespaced else "Cluster"
            entry = {"resource": resource.plural, "responseKind": {"kind": resource.kind}, "scope": scope}
            versions = [{"version": resource.version, "resources": [entry]}]
            return {"metadata": {"name": resource.group}, "versions": versions}

        return {"items": [group(each) for each in dict.fromkeys(self.served) if bool(each.group) != is_core]}

    async def stream(self, path, *, params, on_open=lambda: None, **_options):
        resource, namespace, _ = self._locate(path)
        await self.before("watch", resource, "")
        watch = Watch(resource, namespace, params, asyncio.Queue())
        for change in self._history[int(params["resourceVersion"]) :]:
            watch.offer(*change)
        self.watches.append(watch)
        try:
            on_open()
            while event := await watch.events.get():
                await self.before("watch", resource, "")
                yield json.dumps(event).encode() + b"\n"
        finally:
            self.watches.remove(watch)
