"""The ClusterRole of each controller, generated from its declaration. It allows exactly the declared writes and
events.

`python -m tools generate roles` writes the committed file `../roles.json`, from which the server creates the roles.

The process reads through shared informers with its own permissions, so the roles of the controllers have no list or
watch.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from knarr.controllers.runtime.declare import Controller
from knarr.kits.objects import Object

_EVENTS: dict[str, list[str]] = {
    "apiGroups": ["", "events.k8s.io"],
    "resources": ["events"],
    "verbs": ["create", "patch", "update"],
}


def roles(controllers: Iterable[Controller], prefix: str = "system:controller:") -> list[dict[str, Any]]:
    """ClusterRole and ClusterRoleBinding objects, sorted by name. prefix: set it when running next to a stock control
    plane, which keeps its own roles (they have `update` where these have `patch`)."""
    made: list[dict[str, Any]] = []
    for controller in sorted(controllers, key=lambda c: c.account):
        name = f"{prefix}{controller.account}"
        metadata = {
            "name": name,
            "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
            "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
        }
        subject = {"kind": "ServiceAccount", "name": controller.account, "namespace": "kube-system"}
        made += _role_and_binding(metadata, rules(controller), subject)
    return made


def _role_and_binding(metadata: Object, policy_rules: list[Object], subject: Object) -> list[Object]:
    group = "rbac.authorization.k8s.io"
    role = {"apiVersion": f"{group}/v1", "kind": "ClusterRole", "metadata": metadata}
    ref = {"apiGroup": group, "kind": "ClusterRole", "name": metadata["name"]}
    binding = role | {"kind": "ClusterRoleBinding", "metadata": dict(metadata), "roleRef": ref, "subjects": [subject]}
    return [role | {"rules": policy_rules}, binding]


def operator_roles(controllers: Iterable[Controller], namespace: str) -> list[dict[str, Any]]:
    """One ServiceAccount, named after the first controller, with permission to read and write what all of them declare.
    An operator reads with its own user, so its role includes the reads."""
    given = list(controllers)
    name = given[0].account
    reads = {
        "apiGroups": sorted({watch.resource.group for each in given for watch in each.watches}),
        "resources": sorted({watch.resource.plural for each in given for watch in each.watches}),
        "verbs": ["get", "list", "watch"],
    }
    lease = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create", "get", "update"]}
    write_rules = [rule for each in given for rule in rules(each)]
    account = {"kind": "ServiceAccount", "name": name, "namespace": namespace}
    unique = [rule for n, rule in enumerate(write_rules) if rule not in write_rules[:n]]
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": namespace}},
        *_role_and_binding({"name": name}, [reads, *unique, lease], account),
    ]


def rules(controller: Controller) -> list[dict[str, list[str]]]:
    """PolicyRules, one for each set of verbs on an API group."""
    verbs: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for write in controller.writes:
        resource = f"{write.resource.plural}/{write.subresource}" if write.subresource else write.resource.plural
        verbs.setdefault((write.resource.group, tuple(sorted(write.verbs))), []).append(resource)
    made = [
        {"apiGroups": [group], "resources": sorted(resources), "verbs": list(words)}
        for (group, words), resources in sorted(verbs.items())
    ]
    return [*made, *controller.extra_rules, _EVENTS]


def roles_json() -> str:
    """The contents of roles.json: the roles of all controllers."""
    from knarr.controllers import load

    return json.dumps({"apiVersion": "v1", "kind": "List", "items": roles(load())}, indent=1) + "\n"
