"""The Secrets and ConfigMaps that a pod needs, and their keys."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, SECRETS
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.objects import at, name_of, namespace_of, ref_to
from knarr.diagnosis.reader import MISSING
from knarr.diagnosis.wording import format_names


class Reference(NamedTuple):
    """A reference to a Secret or ConfigMap."""

    resource: Resource
    name: str
    key: str  # "" for the whole object
    use: str  # who needs it, and for what


def environment_references(pod: Object, container: Object) -> Iterator[Reference]:
    user = f"container {container['name']} of pod {name_of(pod)}"
    for resource, prefix in ((SECRETS, "secret"), (CONFIG_MAPS, "configMap")):
        for entry in container.get("envFrom") or ():
            if (source := entry.get(f"{prefix}Ref")) and not source.get("optional"):
                yield Reference(resource, source["name"], "", f"{user} takes its environment from it")
        for entry in container.get("env") or ():
            if (source := at(entry, "valueFrom", f"{prefix}KeyRef")) and not source.get("optional"):
                use = f"{user} takes the variable {entry['name']} from it"
                yield Reference(resource, source["name"], source["key"], use)


def volume_references(pod: Object) -> Iterator[Reference]:
    """The Secrets and ConfigMaps of the pod's mounted volumes. A node ignores unmounted volumes."""
    containers = (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"])
    mounted = {mount["name"] for container in containers for mount in container.get("volumeMounts") or ()}
    for volume in pod["spec"].get("volumes") or ():
        use = f"pod {name_of(pod)} mounts it as the volume {volume['name']}"
        for holder in (volume, *(at(volume, "projected", "sources") or ())) if volume["name"] in mounted else ():
            for resource, field in ((SECRETS, "secret"), (CONFIG_MAPS, "configMap")):
                source = holder.get(field) or {}
                if (name := source.get("secretName") or source.get("name")) and not source.get("optional"):
                    for key in [each["key"] for each in source.get("items") or ()] or [""]:
                        yield Reference(resource, name, key, use)


async def reference_causes(
    inquiry: Inquiry, pod: Object, references: Iterable[Reference], reports: list[str]
) -> list[Cause]:
    """Find broken references. For objects that the user may not read, use the node's messages in `reports`."""
    namespace, causes = namespace_of(pod), []
    for reference in references:
        resource, name, key, use = reference
        found = await inquiry.reader.get(resource, name, namespace)
        if found is None:
            reported = next((each for each in reports if _is_about_object(each, reference)), "")
            lacks_object = bool(reported)
            reported = reported or next((each for each in reports if _is_about_key(each, reference)), "")
            if not reported:
                continue
            evidence, guess = f"the node reports: {reported}", ""
        elif found is MISSING:
            lacks_object, evidence, guess = True, "", ""
        elif key and key not in found["keys"]:
            lacks_object, guess = False, did_you_mean(key, found["keys"])
            evidence = f"its keys are {format_names(found['keys'], 10)}" if found["keys"] else "it has no keys"
        else:
            continue
        if lacks_object:
            hint = f"create it in namespace {namespace}, or correct the name"
            causes.append(inquiry.missing(resource, name, namespace, use, evidence, hint=hint))
        else:
            message, where = f"{resource.kind} {name} has no key {key}", ref_to(resource, name, namespace)
            hint = f"add the key, or correct its name{guess}"
            causes.append(inquiry.cause("error", "MissingKey", message, where, use, evidence, hint=hint))
    return causes


def is_about_a_reference(report: str) -> bool:
    """Whether a node's message says that a Secret, a ConfigMap or a key is missing."""
    pattern = r"""(secret|configmap)s? "[^"]+" not found|couldn't find key|references non-existent \w+ key"""
    return re.search(pattern, report) is not None


def _is_about_object(report: str, reference: Reference) -> bool:
    return (
        re.search(rf'\b{reference.resource.kind.lower()}s? "{re.escape(reference.name)}" not found', report) is not None
    )


def _is_about_key(report: str, reference: Reference) -> bool:
    """Whether the report says this key is missing. Source: `kubelet_pods.go`, `pkg/volume/{secret,configmap}`."""
    key, name, kind = re.escape(reference.key), re.escape(reference.name), reference.resource.kind
    volume = re.escape(reference.use.rpartition(" ")[2])
    word = "secret" if reference.resource == SECRETS else "config"
    pattern = rf"""couldn't find key {key} in {kind} \S+/{name}$|volume "{volume}".* non-existent {word} key: {key}$"""
    return re.search(pattern, report) is not None
