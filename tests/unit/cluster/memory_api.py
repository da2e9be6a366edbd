"""An API server in memory, behind the interface of HttpClient.

The server stores objects, and has discovery, selectors, pages, patches and watches. It validates and defaults nothing.
"""

import asyncio
import base64
import copy
import functools
import json
import re
from urllib.parse import parse_qsl, unquote

from knarr.client import resources
from knarr.client.errors import error_from_status
from knarr.client.http import PATCH_TYPES, HttpClient
from knarr.client.protocol import Resource

PATH = re.compile(r"/(?:api|apis/([^/]+))/([^/]+)(?:/namespaces/([^/]+)(?=/))?(?:/([^/]+))?(?:/([^/]+))?(?:/status)?")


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
        and _satisfies(query.get("labelSelector", ""), item["metadata"].get("labels", {}).get)
        and _satisfies(query.get("fieldSelector", ""), field)
    )


class MemoryApi(HttpClient):
    def __init__(self):
        self._manager_params = None
        self.served = [each for each in vars(resources).values() if isinstance(each, Resource)]
        self.serves_new_crds = True
        self.page_size = 500
        self.objects = {}
        self.responses = {}  # For other paths: a body, an error, or a function that returns one of them.
        self.failures = {}  # The error for each request that matches a pattern of `METHOD PATH`.
        self.before_write = lambda method, item, query: None
        self.requests = []
        self.watches = []
        self._history = []

    async def close(self):
        pass

    @property
    def writes(self):
        return [each for each in self.requests if not each.startswith("GET")]

    def find(self, resource, name, namespace=""):
        return self.objects.get((resource.group_resource, namespace if resource.namespaced else "", name))

    def all(self, resource):
        return [item for key, item in sorted(self.objects.items()) if key[0] == resource.group_resource]

    def put(self, resource, name, namespace="", **fields):
        """Create an object, or merge the fields into it."""
        return self._store(resource, namespace, name, merged(self.find(resource, name, namespace), fields))

    def remove(self, resource, name, namespace=""):
        item = self.objects.pop((resource.group_resource, namespace if resource.namespaced else "", name))
        self._announce(resource, "DELETED", item)

    def _store(self, resource, namespace, name, item):
        namespace = namespace if resource.namespaced else ""
        before = self.find(resource, name, namespace)
        item = copy.deepcopy(item) | {"apiVersion": resource.api_version, "kind": resource.kind}
        metadata = item.setdefault("metadata", {})
        metadata.update({"name": name} | ({"namespace": namespace} if namespace else {}))
        metadata["uid"] = before["metadata"]["uid"] if before else f"uid-{len(self._history)}"
        metadata["resourceVersion"] = before and before["metadata"]["resourceVersion"]
        metadata.setdefault("generation", 1)
        for key, text in item.pop("stringData", {}).items():
            item.setdefault("data", {})[key] = base64.b64encode(text.encode()).decode()
        if item != before:
            self.objects[resource.group_resource, namespace, name] = item
            self._announce(resource, "MODIFIED" if before else "ADDED", item)
        if resource == resources.CUSTOM_RESOURCE_DEFINITIONS and self.serves_new_crds:
            spec = item["spec"]
            for version in (each["name"] for each in spec["versions"] if each["served"]):
                names = spec["names"]
                is_namespaced = spec["scope"] == "Namespaced"
                self.served.append(Resource(spec["group"], version, names["plural"], names["kind"], is_namespaced))
        return item

    def _announce(self, resource, kind, item):
        item["metadata"]["resourceVersion"] = str(len(self._history) + 1)
        self._history.append((resource.group_resource, {"type": kind, "object": copy.deepcopy(item)}))
        for changed in self.watches:
            changed.set()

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
            return copy.deepcopy(self._list(resource, namespace, query))
        body = json.loads(json.dumps(body))
        is_apply = content_type == PATCH_TYPES["apply"]
        name = name or body["metadata"]["name"]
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
        if method == "DELETE":
            self.remove(resource, name, namespace)
        if method in ("GET", "DELETE"):
            return stored
        version = body.get("metadata", {}).get("resourceVersion")
        if version and version != stored["metadata"]["resourceVersion"]:
            raise api_error(409, f"{name} has changed")
        if method == "PATCH":
            body = merged(stored, body)
        elif stored:
            kept = {"status": stored.get("status")}
            kept["metadata"] = {"deletionTimestamp": stored["metadata"].get("deletionTimestamp")}
            body = merged(body, kept)
        return body if query.get("dryRun") else self._store(resource, namespace, name, body)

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

    async def stream(self, path, *, params, **_options):
        resource, namespace, _ = self._locate(path)
        position = int(params["resourceVersion"])
        changed = asyncio.Event()
        self.watches.append(changed)
        try:
            while True:
                while position < len(self._history):
                    kind, event = self._history[position]
                    position += 1
                    if kind == resource.group_resource and _is_selected(event["object"], namespace, params):
                        yield json.dumps(event).encode() + b"\n"
                changed.clear()
                await changed.wait()
        finally:
            self.watches.remove(changed)
