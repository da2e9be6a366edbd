"""The paths of an OpenAPI document: every operation of the declared kinds, in the format of v2 or v3."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from knarr.apiserver.discovery import Kind, group_version
from knarr.apiserver.openapi.custom_schemas import META
from knarr.kits.objects import Object

MEDIA = ("application/json", "application/vnd.kubernetes.protobuf", "application/yaml")
STREAMS = ("application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch")
PATCHES = (
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
)

_IGNORE_READ_ERROR = "ignoreStoreReadErrorWithClusterBreakingPotential"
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
    _IGNORE_READ_ERROR: ("boolean", "Delete an object that cannot be read, without finalizers and admission."),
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
DELETE = ("dryRun", "gracePeriodSeconds", _IGNORE_READ_ERROR, "orphanDependents", "propagationPolicy")
DELETE_MANY = tuple(sorted({*DELETE, *LIST} - {"allowWatchBookmarks", "watch"}))

_STATUS_TEXTS = {"200": "OK", "201": "Created", "202": "Accepted"}


class _Verb(NamedTuple):
    """How the operations of an API verb are described."""

    method: str
    action: str  # The value of x-kubernetes-action.
    id_prefix: str
    summary: str  # The first words of the description.
    codes: tuple[str, ...] = ("200",)
    query: tuple[str, ...] = ()


_VERBS = {
    "list": _Verb("get", "list", "list", "list or watch", query=LIST),
    "create": _Verb("post", "post", "create", "create", ("200", "201", "202"), WRITE),
    "deletecollection": _Verb("delete", "deletecollection", "delete", "delete", query=DELETE_MANY),
    "get": _Verb("get", "get", "read", "read"),
    "update": _Verb("put", "put", "replace", "replace", ("200", "201"), WRITE),
    "delete": _Verb("delete", "delete", "delete", "delete", ("200", "202"), DELETE),
    "patch": _Verb("patch", "patch", "patch", "partially update", ("200", "201"), (*WRITE, "force")),
}


def body_type(kind: Kind, sub: Mapping[str, Any]) -> str:
    """The type of a subresource's body: the parent's type, or the type of the kind that the subresource names."""
    if not sub.get("kind") or sub["kind"] == kind["kind"]:
        return str(kind["type"])
    group = (sub.get("group") if sub.get("group") is not None else kind["group"]) or "core"
    version = sub.get("version") or kind["version"]
    return f"io.k8s.api.{group.split('.')[0]}.{version}.{sub['kind']}"


def _camel_case(text: str) -> str:
    return "".join(part[:1].upper() + part[1:] for part in text.replace("-", ".").split("."))


class OperationBuilder:
    """Builds the operation objects of OpenAPI v2 or v3."""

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

    def operation(self, verb: str, gvk: Object, type_name: str, id_suffix: str, subject: str) -> Object:
        """Build the operation for a verb, keyed by its HTTP method. `subject` ends its description."""
        method, action, id_prefix, summary, codes, query = _VERBS[verb]
        body = {"get": "", "delete": META + "DeleteOptions", "patch": META + "Patch"}.get(method, type_name)
        result = META + "Status" if method == "delete" else type_name + "List" if verb == "list" else type_name
        media = self.media
        if action == "list" and media is MEDIA:
            media += STREAMS
        group, version = gvk["group"], gvk["version"]
        tag = f"{group.split('.')[0] if group else 'core'}_{version}"
        out: Object = {"tags": [tag], "description": f"{summary} {subject}", "operationId": id_prefix + id_suffix}
        parameters = [self.parameter(name) for name in query]
        consumed = sorted(self.patches) if action == "patch" else ["*/*"]
        required = {"required": True} if action in ("post", "put", "patch") else {}
        schema = self.schema(body) if body else None
        if self.version == 2:
            out |= {"consumes": consumed, "produces": list(media), "schemes": ["https"]}
            if schema:
                parameters.insert(0, {"name": "body", "in": "body", "schema": schema} | required)
        elif schema:
            out["requestBody"] = {"content": {m: {"schema": schema} for m in consumed}} | required
        if parameters:
            out["parameters"] = parameters
        out["responses"] = {code: self.response(_STATUS_TEXTS[code], result, media) for code in codes}
        out["responses"]["401"] = {"description": "Unauthorized"}
        return {method: out | {"x-kubernetes-action": action, "x-kubernetes-group-version-kind": gvk}}


def paths(version: int, kinds: Iterable[Kind], known: Mapping[str, Any]) -> Object:
    """The sorted `paths` object. `known` has the names of the types with a schema."""
    builders = {custom: OperationBuilder(version, known, custom) for custom in (False, True)}
    out: Object = {}
    for kind in kinds:
        _add_kind_paths(builders["custom" in kind], kind, out)
    return dict(sorted(out.items()))


def _add_kind_paths(builder: OperationBuilder, kind: Kind, out: Object) -> None:
    group, version, name = kind["group"], kind["version"], kind["kind"]
    root = f"/apis/{group_version(group, version)}" if group else f"/api/{version}"
    short_group = (group or "core").removesuffix(".k8s.io").removesuffix(".authorization")
    family = _camel_case(short_group) + _camel_case(version)
    scope = "Namespaced" if kind["namespaced"] else ""
    gvk = {"group": group, "version": version, "kind": name}
    pretty = builder.parameter("pretty")
    namespace = builder.parameter("namespace", "path", "object name and auth scope, such as for teams and projects")
    base = [namespace, pretty] if kind["namespaced"] else [pretty]
    plural = kind["plural"]
    collection = f"{root}/namespaces/{{namespace}}/{plural}" if kind["namespaced"] else f"{root}/{plural}"

    def operation(verb: str, subject: str, id_suffix: str = scope + name) -> Object:
        return builder.operation(verb, gvk, kind["type"], family + id_suffix, subject) if verb in kind["verbs"] else {}

    item = operation("list", f"objects of kind {name}") | operation("create", f"a {name}")
    item |= operation("deletecollection", f"collection of {name}", f"Collection{scope}{name}")
    if item:
        out[collection] = item | {"parameters": base}
    if kind["namespaced"] and (item := operation("list", f"objects of kind {name}", f"{name}ForAllNamespaces")):
        out[f"{root}/{plural}"] = item | {"parameters": [pretty]}
    named = [builder.parameter("name", "path", f"name of the {name}"), *base]
    item = {}
    for verb in ("get", "update", "delete", "patch"):
        item |= operation(verb, f"a {name}" if verb == "delete" else f"the specified {name}")
    if item:
        out[f"{collection}/{{name}}"] = item | {"parameters": named}
    for sub in kind.get("subresources") or ():
        item = _subresource_operations(builder, kind, sub, family + scope)
        out[f"{collection}/{{name}}/{sub['name']}"] = item | {"parameters": named}


def _subresource_operations(builder: OperationBuilder, kind: Kind, sub: Mapping[str, Any], id_scope: str) -> Object:
    name = kind["kind"]
    has_own_kind = bool(sub.get("kind")) and sub["kind"] != name
    gvk = {
        "group": (sub.get("group") or "") if has_own_kind else kind["group"],
        "version": (sub.get("version") or kind["version"]) if has_own_kind else kind["version"],
        "kind": sub["kind"] if has_own_kind else name,
    }
    id_suffix = id_scope + name + _camel_case(sub["name"])
    out: Object = {}
    for verb in sorted({"create", "get", "patch", "update"}.intersection(sub["verbs"])):
        out |= builder.operation(verb, gvk, body_type(kind, sub), id_suffix, f"{sub['name']} of the specified {name}")
    return out
