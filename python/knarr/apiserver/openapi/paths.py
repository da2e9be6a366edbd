"""The paths of an OpenAPI document: every operation of the declared kinds, in the format of v2 or v3."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from knarr.apiserver.discovery import group_version
from knarr.kits.objects import Object

Kind = Mapping[str, Any]

META = "io.k8s.apimachinery.pkg.apis.meta.v1."
MEDIA = ("application/json", "application/vnd.kubernetes.protobuf", "application/yaml")
STREAMS = ("application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch")
PATCHES = (
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
)

# Query parameters: type and description.
QUERY: dict[str, tuple[str, str]] = {
    "allowWatchBookmarks": (
        "boolean",
        "Whether a watch also sends events of type BOOKMARK, which carry a resourceVersion only.",
    ),
    "continue": ("string", "The continue token of the previous page."),
    "fieldSelector": (
        "string",
        "A selector to restrict the list of returned objects by their fields. Defaults to everything.",
    ),
    "labelSelector": (
        "string",
        "A selector to restrict the list of returned objects by their labels. Defaults to everything.",
    ),
    "limit": ("integer", "The maximum number of items in a page."),
    "resourceVersion": (
        "string",
        "The resourceVersion at which a list or watch starts. resourceVersionMatch sets how it is applied.",
    ),
    "resourceVersionMatch": ("string", "How resourceVersion is applied to a list: Exact or NotOlderThan."),
    "sendInitialEvents": ("boolean", "Whether a watch starts with the existing objects, followed by a bookmark."),
    "timeoutSeconds": ("integer", "Timeout for the list/watch call."),
    "watch": ("boolean", "Watch for changes to the described resources and return them as a stream of notifications."),
    "dryRun": ("string", "`All` runs every check, but stores nothing."),
    "fieldManager": ("string", "The name of the client that makes these changes. Required for apply."),
    "fieldValidation": ("string", "What to do with unknown or duplicate fields: Ignore, Warn or Strict."),
    "force": ("boolean", "Take over fields that other managers own. Only for apply."),
    "gracePeriodSeconds": ("integer", "Seconds until the object is deleted."),
    "orphanDependents": ("boolean", "Deprecated: use propagationPolicy."),
    "propagationPolicy": ("string", "What happens to dependents: Orphan, Background or Foreground."),
    "pretty": ("string", "If 'true', then the output is pretty printed."),
}
LIST = (
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "labelSelector",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
    "watch",
)
WRITE = ("dryRun", "fieldManager", "fieldValidation")
DELETE = ("dryRun", "gracePeriodSeconds", "orphanDependents", "propagationPolicy")
DELETE_MANY = tuple(sorted({*DELETE, *LIST} - {"allowWatchBookmarks", "watch"}))


def body_type(kind: Kind, sub: Mapping[str, Any]) -> str:
    """The type of a subresource's body: the parent's, or that of the kind it names."""
    if not sub.get("kind") or sub["kind"] == kind["kind"]:
        return str(kind["type"])
    group = (sub.get("group") if sub.get("group") is not None else kind["group"]) or "core"
    version = sub.get("version") or kind["version"]
    return f"io.k8s.api.{group.split('.')[0]}.{version}.{sub['kind']}"


def _camel_case(text: str) -> str:
    return "".join(part[:1].upper() + part[1:] for part in text.replace("-", ".").split("."))


class OperationBuilder:
    """Operations in the format of one version."""

    def __init__(self, version: int, known: Mapping[str, Any], custom: bool) -> None:
        self.version = version
        self.media = tuple(each for each in MEDIA if "protobuf" not in each) if custom else MEDIA
        self.patches = tuple(each for each in PATCHES if "strategic" not in each) if custom else PATCHES
        self.known = known
        self.prefix = "#/definitions/" if version == 2 else "#/components/schemas/"

    def parameter(self, name: str, where: str = "query", described: str = "", kind: str = "string") -> Object:
        if where == "query":
            kind, described = QUERY[name]
        out: Object = {"name": name, "in": where, "description": described}
        if where == "path":
            out["required"] = True
        if self.version == 2:
            return out | {"type": kind, "uniqueItems": True}
        return out | {"schema": {"type": kind, "uniqueItems": True}}

    def schema(self, type_name: str) -> Object | None:
        return {"$ref": self.prefix + type_name} if type_name in self.known else None

    def response(self, description: str, type_name: str, media: Sequence[str]) -> Object:
        schema = self.schema(type_name)
        if schema is None:
            return {"description": description}
        if self.version == 2:
            return {"description": description, "schema": schema}
        return {"description": description, "content": {m: {"schema": schema} for m in media}}

    def operation(
        self,
        action: str,
        gvk: Object,
        operation_id: str,
        text: str,
        answer: str,
        codes: Mapping[str, str],
        query: Iterable[str] = (),
        body: str = "",
    ) -> Object:
        """Build one operation. `action` is `get`, `list`, `post` and so on. `answer` and `body` are type names."""
        media = self.media
        if action == "list" and media is MEDIA:
            media += STREAMS
        group, version = gvk["group"], gvk["version"]
        tag = f"{group.split('.')[0] if group else 'core'}_{version}"
        out: Object = {"tags": [tag], "description": text, "operationId": operation_id}
        parameters = [self.parameter(name) for name in query]
        consumed = sorted(self.patches) if action == "patch" else ["*/*"]
        required = action in ("post", "put", "patch")
        schema = self.schema(body) if body else None
        if self.version == 2:
            out |= {"consumes": consumed, "produces": list(media), "schemes": ["https"]}
            if schema:
                parameters.insert(
                    0, {"name": "body", "in": "body", "schema": schema} | ({"required": True} if required else {})
                )
        elif schema:
            out["requestBody"] = {"content": {m: {"schema": schema} for m in consumed}} | (
                {"required": True} if required else {}
            )
        if parameters:
            out["parameters"] = parameters
        out["responses"] = {code: self.response(says, answer, media) for code, says in codes.items()}
        out["responses"]["401"] = {"description": "Unauthorized"}
        return out | {"x-kubernetes-action": action, "x-kubernetes-group-version-kind": gvk}


def paths(version: int, kinds: Iterable[Kind], known: Mapping[str, Any]) -> Object:
    """The sorted `paths` object. `known` has the names of the types with a schema."""
    writers = {custom: OperationBuilder(version, known, custom) for custom in (False, True)}
    out: Object = {}
    for kind in kinds:
        _add_kind_paths(writers["custom" in kind], kind, out)
    return dict(sorted(out.items()))


def _add_kind_paths(writer: OperationBuilder, kind: Kind, out: Object) -> None:
    group, version, name = kind["group"], kind["version"], kind["kind"]
    root = f"/apis/{group_version(group, version)}" if group else f"/api/{version}"
    family = _camel_case((group or "core").removesuffix(".k8s.io").removesuffix(".authorization")) + _camel_case(
        version
    )
    scope = "Namespaced" if kind["namespaced"] else ""
    gvk = {"group": group, "version": version, "kind": name}
    of = str(kind["type"])
    verbs = set(kind["verbs"])
    pretty = writer.parameter("pretty")
    namespace = writer.parameter("namespace", "path", "object name and auth scope, such as for teams and projects")
    base = [namespace, pretty] if kind["namespaced"] else [pretty]
    plural = kind["plural"]
    collection = f"{root}/namespaces/{{namespace}}/{plural}" if kind["namespaced"] else f"{root}/{plural}"

    def make(action: str, word: str, text: str, answer: str, codes: Mapping[str, str], **more: Any) -> Object:
        return writer.operation(action, gvk, word, text, answer, codes, **more)

    ok, stored = {"200": "OK"}, {"200": "OK", "201": "Created"}
    deleted = {"200": "OK", "202": "Accepted"}
    options = META + "DeleteOptions"
    item: Object = {}
    if "list" in verbs:
        text = f"list or watch objects of kind {name}"
        item["get"] = make("list", f"list{family}{scope}{name}", text, of + "List", ok, query=LIST)
    if "create" in verbs:
        codes = {**stored, "202": "Accepted"}
        item["post"] = make("post", f"create{family}{scope}{name}", f"create a {name}", of, codes, query=WRITE, body=of)
    if "deletecollection" in verbs:
        word = f"delete{family}Collection{scope}{name}"
        answer = META + "Status"
        item["delete"] = make(
            "deletecollection", word, f"delete collection of {name}", answer, ok, query=DELETE_MANY, body=options
        )
    if item:
        out[collection] = item | {"parameters": base}
    if kind["namespaced"] and "list" in verbs:
        word = f"list{family}{name}ForAllNamespaces"
        everywhere = make("list", word, f"list or watch objects of kind {name}", of + "List", ok, query=LIST)
        out[f"{root}/{plural}"] = {"get": everywhere, "parameters": [pretty]}
    named = [writer.parameter("name", "path", f"name of the {name}"), *base]
    one: Object = {}
    if "get" in verbs:
        one["get"] = make("get", f"read{family}{scope}{name}", f"read the specified {name}", of, ok)
    if "update" in verbs:
        one["put"] = make(
            "put", f"replace{family}{scope}{name}", f"replace the specified {name}", of, stored, query=WRITE, body=of
        )
    if "delete" in verbs:
        answer = META + "Status"
        one["delete"] = make(
            "delete", f"delete{family}{scope}{name}", f"delete a {name}", answer, deleted, query=DELETE, body=options
        )
    if "patch" in verbs:
        text = f"partially update the specified {name}"
        one["patch"] = make(
            "patch", f"patch{family}{scope}{name}", text, of, stored, query=(*WRITE, "force"), body=META + "Patch"
        )
    if one:
        out[f"{collection}/{{name}}"] = one | {"parameters": named}
    for sub in kind.get("subresources") or ():
        out[f"{collection}/{{name}}/{sub['name']}"] = _subresource_operations(writer, kind, sub, family, scope) | {
            "parameters": named
        }


def _subresource_operations(
    writer: OperationBuilder, kind: Kind, sub: Mapping[str, Any], family: str, scope: str
) -> Object:
    name, of = kind["kind"], body_type(kind, sub)
    own = bool(sub.get("kind")) and sub["kind"] != name
    gvk = {
        "group": (sub.get("group") or "") if own else kind["group"],
        "version": (sub.get("version") or kind["version"]) if own else kind["version"],
        "kind": sub["kind"] if own else name,
    }
    word = f"{scope}{name}{_camel_case(sub['name'])}"
    of_what = f"{sub['name']} of the specified {name}"
    stored = {"200": "OK", "201": "Created"}
    out: Object = {}
    for verb in sorted(sub["verbs"]):
        if verb == "get":
            out["get"] = writer.operation("get", gvk, f"read{family}{word}", f"read {of_what}", of, {"200": "OK"})
        elif verb == "create":
            codes = {**stored, "202": "Accepted"}
            out["post"] = writer.operation(
                "post", gvk, f"create{family}{word}", f"create {of_what}", of, codes, WRITE, of
            )
        elif verb == "update":
            out["put"] = writer.operation(
                "put", gvk, f"replace{family}{word}", f"replace {of_what}", of, stored, WRITE, of
            )
        elif verb == "patch":
            text, query = f"partially update {of_what}", (*WRITE, "force")
            out["patch"] = writer.operation(
                "patch", gvk, f"patch{family}{word}", text, of, stored, query, META + "Patch"
            )
    return out
