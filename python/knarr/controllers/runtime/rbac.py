"""The ClusterRole of each controller, generated from its declaration. It allows exactly the declared writes and
events.

`python -m tools generate roles` writes the committed file `../roles.json`, from which the server creates the roles.

The process reads through shared informers with its own permissions, so the roles of the controllers have no list or
watch.
"""

import json
from collections.abc import Iterable
from typing import Any

from knarr.controllers.runtime.declare import Controller, Writes
from knarr.kits.objects import Object
lazy from knarr.controllers import load

EVENTS_RULE: dict[str, list[str]] = {
    "apiGroups": ["", "events.k8s.io"],
    "resources": ["events"],
    "verbs": ["create", "patch", "update"],
}


def roles(controllers: Iterable[Controller], prefix: str = "system:controller:") -> list[dict[str, Any]]:
    """ClusterRole and ClusterRoleBinding objects, sorted by name.

    prefix: the start of each name. Use another prefix when running alongside a stock control plane, because its own
    roles have the default names. Those roles allow `update` where knarr's controllers need `patch`.
    """
    made: list[dict[str, Any]] = []
    for controller in sorted(controllers, key=lambda c: c.account):
        name = f"{prefix}{controller.account}"
        metadata = {
            "name": name,
            "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
            "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
        }
        subject = {"kind": "ServiceAccount", "name": controller.account, "namespace": "kube-system"}
        made += role_and_binding(metadata, rules(controller), subject)
    return made


def role_and_binding(metadata: Object, policy_rules: list[Object], subject: Object) -> list[Object]:
    """A Role if the metadata has a namespace, otherwise a ClusterRole; and its binding."""
    kind = "Role" if "namespace" in metadata else "ClusterRole"
    group = "rbac.authorization.k8s.io"
    role = {"apiVersion": f"{group}/v1", "kind": kind, "metadata": metadata}
    ref = {"apiGroup": group, "kind": kind, "name": metadata["name"]}
    binding = role | {"kind": f"{kind}Binding", "metadata": dict(metadata), "roleRef": ref, "subjects": [subject]}
    return [role | {"rules": policy_rules}, binding]


def rules(controller: Controller) -> list[dict[str, list[str]]]:
    """All PolicyRules of a built-in controller."""
    return [*resource_rules(controller.writes), *controller.extra_rules, EVENTS_RULE]


def resource_rules(writes: Iterable[Writes]) -> list[dict[str, list[str]]]:
    """PolicyRules, one for each set of verbs on an API group."""
    verbs: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for write in writes:
        resource = f"{write.resource.plural}/{write.subresource}" if write.subresource else write.resource.plural
        verbs.setdefault((write.resource.group, tuple(sorted(write.verbs))), []).append(resource)
    return [
        {"apiGroups": [group], "resources": sorted(resources), "verbs": list(words)}
        for (group, words), resources in sorted(verbs.items())
    ]


def roles_json() -> str:
    """The contents of roles.json: the roles of all controllers."""
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": roles(load())}, indent=1) + "\n"
