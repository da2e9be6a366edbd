"""Type checks of ValidatingAdmissionPolicies.

The leader checks each new policy's expressions against the schemas of the kinds that the policy matches, and writes the
results to the policy's status. The check itself is in knarr-admission (type_check.rs). In Kubernetes, this is a task
of the controller manager; it is here because the server knows all schemas.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice, product
from typing import Final

from knarr import _core
from knarr.apiserver.crds.definitions import schema_of
from knarr.apiserver.discovery import Kind
from knarr.apiserver.local import Local
from knarr.apiserver.openapi import custom_schemas, documents
from knarr.apiserver.registry import Registry
from knarr.conventions.type_tables import load_type_table
from knarr.errors import StatusError
from knarr.kits.objects import Object

_RESOURCE: Final = ("admissionregistration.k8s.io", "v1", "validatingadmissionpolicies")
_MANAGER: Final = {"fieldManager": "validatingadmissionpolicy-status", "force": "true"}
_APPLY: Final = "application/apply-patch+yaml"
_KINDS_MAX: Final = 10  # The maximum number of kinds that are checked for each rule.
_PREFIX: Final = "#/definitions/"


class TypeChecker:
    """Type-checks ValidatingAdmissionPolicies, once for each revision."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._checked_revisions: dict[str, int] = {}

    def reconcile(self, local: Local) -> None:
        """Check new and changed policies. Raises StatusError for a refused write."""
        try:
            found = dict(self._registry.machinery.revisions(*_RESOURCE))
        except KeyError:  # this server has no such kind
            return
        for name in [name for name, revision in found.items() if self._checked_revisions.get(name) != revision]:
            try:
                self._update_status(local, name)
            except StatusError as error:
                if error.code not in (404, 409):  # A policy that has changed meanwhile is checked by the next call.
                    raise
        self._checked_revisions = found

    def _update_status(self, local: Local, name: str) -> None:
        policy = local.request("get", *_RESOURCE, name=name)
        generation = policy["metadata"]["generation"]
        if generation <= policy.get("status", {}).get("observedGeneration", 0):
            return
        warnings = self.check(policy)
        types = {"expressionWarnings": warnings} if warnings else {}
        applied = {
            "apiVersion": policy["apiVersion"],
            "kind": policy["kind"],
            "metadata": {"name": name},
            "status": {"observedGeneration": generation, "typeChecking": types},
        }
        local.request("patch", *_RESOURCE, "", name, "status", _MANAGER, applied, content_type=_APPLY)

    def check(self, policy: Object) -> list[Object]:
        """Type-check a policy, and return its `expressionWarnings`."""
        schemas = InlinedSchemas(self._registry.kinds, lambda kind: schema_of(self._registry.local, kind))
        kind_schemas = [
            (format_gvk(kind), json.dumps(schemas.of(kind)).encode())
            for kind in matching_kinds(policy, self._registry.kinds)
        ]
        if not kind_schemas:
            return []
        wanted = policy["spec"].get("paramKind") or {}
        group, _, version = wanted.get("apiVersion", "").rpartition("/")
        params = None
        for kind in self._registry.kinds:
            if (kind["group"], kind["version"], kind["kind"]) == (group, version, wanted.get("kind")):
                params = json.dumps(schemas.of(kind)).encode()
        found = _core.check_types(json.dumps(policy).encode(), kind_schemas, params)
        return [{"fieldRef": field, "warning": warning} for field, warning in found]


def format_gvk(kind: Kind) -> str:
    return f"{kind['group']}/{kind['version']}, Kind={kind['kind']}"


def matching_kinds(policy: Object, kinds: Iterable[Kind]) -> list[Kind]:
    """The kinds that the policy's rules name. Rules with a wildcard are skipped."""
    found: dict[str, Kind] = {}
    # Skip the read-only metrics kinds. A rule for `pods` or `nodes` of the empty group would otherwise match them too.
    known = [kind for kind in kinds if kind["group"] != "metrics.k8s.io"]
    for rule in (policy["spec"].get("matchConstraints") or {}).get("resourceRules") or ():
        if any("*" in text for text in (*rule["apiGroups"], *rule["apiVersions"])):
            continue
        resources = sorted(text for text in rule["resources"] if "*" not in text and "/" not in text)
        each = _kinds_for_rule(sorted(rule["apiGroups"]), sorted(rule["apiVersions"]), resources, known)
        for kind in islice(each, _KINDS_MAX):
            found[format_gvk(kind)] = kind
    return sorted(found.values(), key=lambda kind: (kind["group"], kind["version"], kind["kind"]))


def _kinds_for_rule(groups: list[str], versions: list[str], resources: list[str], known: list[Kind]) -> Iterator[Kind]:
    for group, version, plural, kind in product(groups, versions, resources, known):
        # As in Kubernetes, the empty group matches any group.
        if (kind["version"], kind["plural"]) == (version, plural) and group in ("", kind["group"]):
            yield kind


class InlinedSchemas:
    """The schemas of kinds, with all references inlined. `schema_of` reads a custom kind's schema."""

    def __init__(self, kinds: Iterable[Kind], schema_of: Callable[[Kind], Object]) -> None:
        self._schema_of = schema_of
        own = [kind for kind in kinds if kind.get("type") and "custom" not in kind]
        self._types = documents.SchemaBuilder(2, own, load_type_table("types")["types"], {})

    def of(self, kind: Kind) -> Object:
        if "custom" not in kind:
            definitions = self._types.schemas([kind["type"]])
            return inline_references(definitions[kind["type"]], definitions)
        schema = self._schema_of(kind)
        metadata = f"{custom_schemas.META}ObjectMeta"
        definitions = self._types.schemas([metadata])
        properties = schema.get("properties", {}) | {
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": inline_references(definitions[metadata], definitions),
        }
        return schema | {"type": "object", "properties": properties}


def inline_references(schema: Object, definitions: Mapping[str, Object], ancestors: tuple[str, ...] = ()) -> Object:
    """Replace references by their definitions. A recursive reference becomes an object without fields."""
    if "$ref" in schema:
        name = schema["$ref"].removeprefix(_PREFIX)
        if name in ancestors:
            return {"type": "object"}
        return inline_references(definitions[name], definitions, (*ancestors, name))
    out = dict(schema)
    if schema.get("format") == "int-or-string":
        out["x-kubernetes-int-or-string"] = True
    if "properties" in schema:
        out["properties"] = {
            key: inline_references(each, definitions, ancestors) for key, each in schema["properties"].items()
        }
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            out[key] = inline_references(schema[key], definitions, ancestors)
    return out
