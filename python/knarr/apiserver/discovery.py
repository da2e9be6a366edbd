"""Discovery: the groups, versions and resources that clients can list, as pure functions of the declared kinds.

There are two forms, both as in kube-apiserver: the legacy documents (APIVersions, APIGroupList, APIGroup,
APIResourceList), and aggregated discovery (apidiscovery.k8s.io v2 and v2beta1). Clients that accept the latter get
it from the same paths, `/api` and `/apis`. A kind is given as its declaration's document (docs/maintainers/kinds.md):
group, version, kind, plural, singular, short, categories, namespaced, verbs, subresources.
"""

import base64
import hashlib
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from knarr.apiserver.http import JSON, PROTOBUF
from knarr.kits.objects import Object

Kind = Mapping[str, Any]
GroupVersion = tuple[str, str]

AGGREGATED_MEDIA_TYPE = "application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList"


class Priority(NamedTuple):
    """An APIService's groupPriorityMinimum and versionPriority. The higher ones are listed first."""

    group: int
    version: int


# kube-apiserver's priorities of the built-in groups.
_GROUP_PRIORITIES: Final = {
    "apiregistration.k8s.io": 20001,  # higher than any priority that an APIService may have
    "": 18000,
    "apps": 17800,
    "events.k8s.io": 17750,
    "authentication.k8s.io": 17700,
    "authorization.k8s.io": 17600,
    "autoscaling": 17500,
    "batch": 17400,
    "certificates.k8s.io": 17300,
    "networking.k8s.io": 17200,
    "policy": 17100,
    "rbac.authorization.k8s.io": 17000,
    "storage.k8s.io": 16800,
    "admissionregistration.k8s.io": 16700,
    "apiextensions.k8s.io": 16700,
    "scheduling.k8s.io": 16600,
    "coordination.k8s.io": 16500,
    "node.k8s.io": 16300,
    "discovery.k8s.io": 16200,
    "resource.k8s.io": 16200,
    "flowcontrol.apiserver.k8s.io": 16100,
    "storagemigration.k8s.io": 15800,
}
# The priorities of the built-in versions that differ from the default of 15.
_VERSION_PRIORITIES: Final = {
    ("", "v1"): 1,
    ("autoscaling", "v2"): 30,
    ("resource.k8s.io", "v1"): 21,
    ("flowcontrol.apiserver.k8s.io", "v1"): 21,
}
_CUSTOM_PRIORITY: Final = Priority(1000, 100)


class ApiServiceIndex(NamedTuple):
    """What APIServices add to discovery. `remote` has each server's resources, or None if the server is down."""

    priorities: Mapping[GroupVersion, Priority] = frozendict()
    remote: Mapping[GroupVersion, list[Object] | None] = frozendict()


_NO_API_SERVICES: Final = ApiServiceIndex()

# These paths exist regardless of which kinds are served.
FIXED_PATHS = (
    "/.well-known/openid-configuration",
    "/api",
    "/api/v1",
    "/apis",
    "/ca.crt",
    "/flagz",
    "/healthz",
    "/livez",
    "/metrics",
    "/openapi/v2",
    "/openapi/v3",
    "/openid/v1/jwks",
    "/readyz",
    "/statusz",
    "/version",
)


def group_version(group: str, version: str) -> str:
    return f"{group}/{version}" if group else version


def default_priority(version: GroupVersion) -> Priority:
    if version[0] not in _GROUP_PRIORITIES:
        return _CUSTOM_PRIORITY
    return Priority(_GROUP_PRIORITIES[version[0]], _VERSION_PRIORITIES.get(version, 15))


def ordered_groups(kinds: Iterable[Kind], registered: ApiServiceIndex = _NO_API_SERVICES) -> dict[str, list[str]]:
    """All groups except the core group, in kube-apiserver's order. Each lists its preferred version first."""
    found: dict[str, dict[str, Priority]] = {}
    for each in {(kind["group"], kind["version"]) for kind in kinds if kind["group"]} | set(registered.remote):
        found.setdefault(each[0], {})[each[1]] = registered.priorities.get(each) or default_priority(each)
    ordered = sorted(found, key=lambda group: (-max(found[group].values()).group, group))
    return {group: _preferred_first(found[group]) for group in ordered}


def _preferred_first(versions: Mapping[str, Priority]) -> list[str]:
    return sorted(versions, key=lambda version: (-versions[version].version, version_rank(version)))


def version_rank(version: str) -> tuple[int, int, int, str]:
    """Kubernetes' order of versions: v2, v1, v1beta2, v1beta1, v1alpha1, then others by name."""
    match = re.fullmatch(r"v([0-9]+)(?:(beta|alpha)(\d+))?", version)
    if match is None:
        return (3, 0, 0, version)
    major, stage, minor = match.groups()
    return ((None, "beta", "alpha").index(stage), -int(major), -int(minor or 0), version)


def storage_version_hash(group: str, version: str, kind: str) -> str:
    """An 8-byte hash of the stored GVK, by which clients detect a change of the storage version."""
    return base64.b64encode(hashlib.sha256(f"{group}/{version}/{kind}".encode()).digest()[:8]).decode()


def etag(document: bytes) -> str:
    return f'"{hashlib.sha512(document).hexdigest().upper()}"'


def api_versions(server_address: str) -> Object:
    """Build the APIVersions document for `/api`."""
    return {
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": server_address}],
    }


def _group_entry(group: str, versions: Sequence[str]) -> Object:
    listed = [{"groupVersion": group_version(group, v), "version": v} for v in versions]
    return {"name": group, "versions": listed, "preferredVersion": listed[0]}


def paths(kinds: Iterable[Kind], registered: ApiServiceIndex = _NO_API_SERVICES) -> Object:
    """Build the list of paths that is served at `/`."""
    listed = ordered_groups(kinds, registered)
    versions = [f"/apis/{'/'.join(p for p in (g, v) if p)}" for g, vs in listed.items() for v in ("", *vs)]
    return {"paths": sorted([*FIXED_PATHS, *versions])}


def api_group_list(kinds: Iterable[Kind], registered: ApiServiceIndex = _NO_API_SERVICES) -> Object:
    """Build the APIGroupList document for `/apis`."""
    listed = [_group_entry(group, versions) for group, versions in ordered_groups(kinds, registered).items()]
    return {"kind": "APIGroupList", "apiVersion": "v1", "groups": listed}


_CUSTOM_VERBS: Final = ("delete", "deletecollection", "get", "list", "patch", "create", "update", "watch")


def api_group(kinds: Iterable[Kind], group: str, registered: ApiServiceIndex = _NO_API_SERVICES) -> Object | None:
    """Build the APIGroup document for `/apis/GROUP`; None if the group is not served."""
    versions = ordered_groups(kinds, registered).get(group)
    return {"kind": "APIGroup", "apiVersion": "v1", **_group_entry(group, versions)} if versions else None


def _kinds_in(kinds: Iterable[Kind], group: str, version: str) -> list[Kind]:
    return sorted((k for k in kinds if (k["group"], k["version"]) == (group, version)), key=lambda k: str(k["plural"]))


def _subresources(kind: Kind) -> list[Object]:
    found = list(kind.get("subresources") or ())
    return found if "custom" in kind else sorted(found, key=lambda s: str(s["name"]))


def _ordered_verbs(kind: Kind) -> list[str]:
    """The verbs in Kubernetes' order: alphabetical for built-in kinds, and fixed for custom kinds."""
    return [verb for verb in _CUSTOM_VERBS if verb in kind["verbs"]] if "custom" in kind else sorted(kind["verbs"])


def _aliases(kind: Kind) -> Object:
    aliases = {"shortNames": kind.get("short"), "categories": kind.get("categories")}
    return {key: list(names) for key, names in aliases.items() if names}


def subresource_gvk(kind: Kind, sub: Object) -> Object:
    """The group, version and kind of a subresource's body. Group and version are "" if both match the parent's."""
    group, version = sub.get("group"), sub.get("version")
    if group is None or version is None or (group, version) == (kind["group"], kind["version"]):
        group = version = ""
    return {"group": group, "version": version, "kind": sub.get("kind") or kind["kind"]}


def _stored_version(kind: Kind, group: Iterable[Kind]) -> Kind | None:
    """The version in which a kind is stored; None if that version of a custom kind is not served."""
    if "custom" not in kind:
        return kind.get("storage") or kind
    versions = (each for each in group if each["plural"] == kind["plural"] and "custom" in each)
    return next((each for each in versions if each["custom"]["stored"]), None)


def api_resource_list(kinds: Iterable[Kind], group: str, version: str) -> Object | None:
    """Build the APIResourceList for `/api/v1` or `/apis/GROUP/VERSION`; None if it has no kinds."""
    kinds = [kind for kind in kinds if kind["group"] == group]
    resources: list[Object] = []
    for kind in _kinds_in(kinds, group, version):
        out: Object = {
            "name": kind["plural"],
            "singularName": kind["singular"],
            "namespaced": kind["namespaced"],
            "kind": kind["kind"],
            "verbs": _ordered_verbs(kind),
            **_aliases(kind),
        }
        if "list" in kind["verbs"] and (stored := _stored_version(kind, kinds)):
            out["storageVersionHash"] = storage_version_hash(stored["group"], stored["version"], stored["kind"])
        resources.append(out)
        for sub in _subresources(kind):
            gvk = subresource_gvk(kind, sub)
            entry: Object = {
                "name": f"{kind['plural']}/{sub['name']}",
                "singularName": "",
                "namespaced": kind["namespaced"],
            }
            entry |= gvk if gvk["version"] else {"kind": gvk["kind"]}
            resources.append(entry | {"verbs": sorted(sub["verbs"])})
    if not resources:
        return None
    head: Object = {"kind": "APIResourceList"}
    if group:
        head["apiVersion"] = "v1"
    return head | {"groupVersion": group_version(group, version), "resources": resources}


def _resource_discovery(kind: Kind) -> Object:
    out: Object = {
        "resource": kind["plural"],
        "responseKind": {"group": "", "version": "", "kind": kind["kind"]},
        "scope": "Namespaced" if kind["namespaced"] else "Cluster",
        "singularResource": kind["singular"],
        "verbs": _ordered_verbs(kind),
        **_aliases(kind),
    }
    subs = [
        {"subresource": sub["name"], "responseKind": subresource_gvk(kind, sub), "verbs": sorted(sub["verbs"])}
        for sub in _subresources(kind)
    ]
    return out | ({"subresources": subs} if subs else {})


def _version_discovery(kinds: Sequence[Kind], version: GroupVersion, registered: ApiServiceIndex) -> Object:
    if version not in registered.remote:
        resources = [_resource_discovery(kind) for kind in _kinds_in(kinds, *version)]
    elif (remote := registered.remote[version]) is None:
        return {"version": version[1], "freshness": "Stale"}
    else:
        resources = remote
    return {"version": version[1], "resources": resources, "freshness": "Current"}


def aggregated_discovery(
    kinds: Sequence[Kind], core: bool, version: str = "v2", registered: ApiServiceIndex = _NO_API_SERVICES
) -> Object:
    """An APIGroupDiscoveryList: of the core group (`/api`) or of all others (`/apis`). version: v2 or v2beta1."""
    listed = {"": ["v1"]} if core else ordered_groups(kinds, registered)
    items = [
        {
            "metadata": {"name": group} if group else {},
            "versions": [_version_discovery(kinds, (group, each), registered) for each in versions],
        }
        for group, versions in listed.items()
    ]
    return {
        "kind": "APIGroupDiscoveryList",
        "apiVersion": f"apidiscovery.k8s.io/{version}",
        "metadata": {},
        "items": items,
    }


def negotiate_format(accept: str) -> str:
    """The first supported discovery format in an Accept header: `v2`, `v2beta1`, or "" for the legacy documents."""
    for media in accept.split(","):
        name, *parameters = (part.strip() for part in media.split(";"))
        given = dict(p.split("=", 1) for p in parameters if "=" in p)
        if name not in (JSON, "*/*", "application/*", "application/yaml", PROTOBUF):
            continue
        if given.get("as") == "APIGroupDiscoveryList" and given.get("g") == "apidiscovery.k8s.io":
            if name == "application/json" and given.get("v") in ("v2", "v2beta1"):
                return given["v"]
            continue
        return ""
    return ""


def encode(document: Object) -> bytes:
    """JSON in the server's format, with a newline at its end."""
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False).encode() + b"\n"
