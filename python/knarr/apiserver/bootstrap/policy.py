"""Reads the bootstrap roles and bindings from `policy.txt`. The file has Kubernetes' roles first, and then knarr's.

role NAME [LABEL=VALUE ...] [<- LABEL=VALUE]     a ClusterRole, or NAMESPACE/NAME a Role
                                                 `<-`: aggregates the roles with this label
  VERBS GROUPS RESOURCES [NAMES]                 a rule; `core` is the core group
  VERBS /PATHS                                   a rule for non-resource URLs
bind NAME KIND:ROLE SUBJECT ...                  SUBJECT: User:NAME, Group:NAME, ServiceAccount:NAMESPACE/NAME
"""

import json

from knarr.kits.objects import Object
from knarr.kits.package_files import package_file

GROUP = "rbac.authorization.k8s.io"
AUTOUPDATE = "rbac.authorization.kubernetes.io/autoupdate"


def objects() -> list[Object]:
    """Every role and binding as an object. A role precedes its bindings."""
    text = package_file("apiserver/bootstrap/policy.txt").read_text()
    found: list[Object] = []
    for line in text.splitlines():
        words = line.split()
        if not words or line.startswith("#"):
            continue
        if line.startswith("  "):
            found[-1].setdefault("rules", []).append(parse_rule(words))
        elif words[0] == "role":
            found.append(parse_role(words[1:]))
        else:
            found.append(parse_binding(words[1:]))
    return found


def controller_roles() -> list[Object]:
    """The roles and bindings that are generated from the controllers' declared writes. They get the prefix
    `knarr:controller:`, so that Kubernetes' own roles stay unchanged and kube-controller-manager can run with them."""
    text = package_file("controllers/roles.json").read_text()
    items: list[Object] = json.loads(text)["items"]
    for item in items:
        for named in filter(None, (item["metadata"], item.get("roleRef"))):
            named["name"] = named["name"].replace("system:controller:", "knarr:controller:")
    return items


def parse_role(words: list[str]) -> Object:
    name, *rest = words
    parsed = new_object("ClusterRole", "Role", name)
    if "<-" in rest:
        at = rest.index("<-")
        key, value = rest[at + 1].split("=")
        parsed["aggregationRule"] = {"clusterRoleSelectors": [{"matchLabels": {key: value}}]}
        rest = rest[:at]
    parsed["metadata"]["labels"] |= dict(label.split("=") for label in rest)
    return parsed


def parse_rule(words: list[str]) -> Object:
    verbs, second, *rest = words
    if not rest:
        return {"verbs": verbs.split(","), "nonResourceURLs": second.split(",")}
    groups = ["" if group == "core" else group for group in second.split(",")]
    parsed: Object = {"verbs": verbs.split(","), "apiGroups": groups, "resources": rest[0].split(",")}
    if len(rest) > 1:
        parsed["resourceNames"] = rest[1].split(",")
    return parsed


def parse_binding(words: list[str]) -> Object:
    name, reference, *subjects = words
    kind, _, target = reference.partition(":")
    parsed = new_object("ClusterRoleBinding", "RoleBinding", name)
    parsed["roleRef"] = {"apiGroup": GROUP, "kind": kind, "name": target}
    if subjects:
        parsed["subjects"] = [parse_subject(each) for each in subjects]
    return parsed


def parse_subject(word: str) -> Object:
    kind, _, name = word.partition(":")
    if kind == "ServiceAccount":
        namespace, _, name = name.partition("/")
        return {"kind": kind, "name": name, "namespace": namespace}
    return {"apiGroup": GROUP, "kind": kind, "name": name}


def new_object(cluster_kind: str, namespaced_kind: str, name: str) -> Object:
    namespace, slash, rest = name.partition("/")
    metadata: Object = {
        "name": rest if slash else name,
        "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
        "annotations": {AUTOUPDATE: "true"},
    }
    if slash:
        metadata["namespace"] = namespace
    return {
        "apiVersion": f"{GROUP}/v1",
        "kind": namespaced_kind if slash else cluster_kind,
        "metadata": metadata,
    }
