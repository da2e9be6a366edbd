"""The fields of a pod that keep it on its group's node. Pure."""

import copy
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from knarr.compose.component import Component
from knarr.compose.names import PART_OF, object_name
from knarr.compose.placement.constraints import HOSTNAME, REQUIRED
from knarr.compose.placement.groups import find_groups, replicas_of
from knarr.kits.objects import Object, at, labels_of

#: Pods with the same value attract each other. Release 0.5 gave this label to all services that shared a volume.
VOLUME_GROUP: Final = "knarr.dev/volume-group"


def keep_together(components: Sequence[Component]) -> None:
    """Keep each group's pods on one node by pod affinity. This is for plain manifests, whose pods all start at once.

    `place` replaces these fields.
    """
    for group in find_groups(components):
        if group.claims and (len(group.members) > 1 or replicas_of(group.members[0]) > 1):
            for member in group.members:
                attract(member.template, min(group.claims))


def pinned_host(template: Object | None) -> str:
    return at(template, "spec", "nodeSelector", HOSTNAME) or ""


def pin(template: Object, host: str) -> None:
    """Pin a template to a host. An empty `host` removes the pin."""
    _set(template["spec"], "nodeSelector", HOSTNAME, host)


def group_label(template: Object | None) -> str:
    return labels_of(template).get(VOLUME_GROUP, "")


def attract(template: Object, label: str) -> None:
    """Give a template this group label, and pod affinity to the pods that share it. An empty `label` removes both."""
    _set(template["metadata"], "labels", VOLUME_GROUP, label)
    selector = {"matchLabels": {PART_OF: labels_of(template)[PART_OF], VOLUME_GROUP: label}}
    affinity = {REQUIRED: [{"labelSelector": selector, "topologyKey": HOSTNAME}]}
    _set(template["spec"], "affinity", "podAffinity", affinity if label else None)


def followed_claims(template: Object) -> list[str]:
    return [each["persistentVolumeClaim"]["claimName"] for each in _unmounted_claims(template)]


def follow(template: Object, claims: Iterable[str]) -> None:
    """Add other services' claims as unmounted volumes. The scheduler then treats them like the pod's own claims."""
    unmounted = _unmounted_claims(template)
    spec = template["spec"]
    volumes = [each for each in spec.pop("volumes", ()) if each not in unmounted]
    volumes += [
        {"name": object_name(f"follows-{each}"), "persistentVolumeClaim": {"claimName": each}} for each in claims
    ]
    spec |= {"volumes": volumes} if volumes else {}


def _unmounted_claims(template: Object) -> list[Object]:
    spec = template["spec"]
    mounted = {mount["name"] for each in spec["containers"] for mount in each.get("volumeMounts") or ()}
    claims = (each for each in spec.get("volumes") or () if "persistentVolumeClaim" in each)
    return [each for each in claims if each["name"].startswith("follows-") and each["name"] not in mounted]


def with_placement_of(component: Component, running: Object) -> Component:
    """A copy of the component with the placement fields of the running template."""
    result = replace(component, workload=copy.deepcopy(component.workload))
    pin(result.template, pinned_host(running))
    attract(result.template, group_label(running))
    follow(result.template, followed_claims(running))
    return result


def _set(parent: Object, field: str, key: str, value: object) -> None:
    """Set a key in a field. An empty value removes the key, and also the field if that leaves it empty."""
    entries = {name: each for name, each in parent.pop(field, {}).items() if name != key}
    entries |= {key: value} if value else {}
    parent |= {field: entries} if entries else {}
