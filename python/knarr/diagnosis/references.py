"""The Secrets and ConfigMaps that a pod needs, and their keys."""

import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, SECRETS
from knarr.conventions.faults import ObjectRef
from knarr.conventions.pod_needs import Need, environment_needs, volume_needs
from knarr.diagnosis.inquiry import CAUSES_MAX, Cause, Inquiry
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import name_of, namespace_of
from knarr.kits.text.wording import format_names

# Source: kubelet `kubelet_pods.go`, and `pkg/volume/{secret,configmap}`.
_MISSING_OBJECT: Final = re.compile(r'\b(secret|configmap)s? "([^"]+)" not found')
_MISSING_VARIABLE: Final = re.compile(r"couldn't find key (\S+) in (Secret|ConfigMap) [^\s/]+/(\S+)$")
_MISSING_FILE: Final = re.compile(r'volume "([^"]+)".* non-existent (secret|config) key: (\S+)$')


class Reference(NamedTuple):
    """A reference to a Secret or ConfigMap."""

    resource: Resource
    name: str
    key: str  # "" for the whole object
    use: str  # who needs the object, and for what
    volume: str = ""


def describe_use(pod: str, need: Need) -> str:
    if need.container:
        what = f"the variable {need.variable}" if need.variable else "its environment"
        return f"container {need.container} of pod {pod} takes {what} from it"
    if need.volume:
        return f"pod {pod} mounts it as the volume {need.volume}"
    return f"pod {pod} {'has it in imagePullSecrets' if need.is_for_pulls else 'names it'}"


def environment_references(pod: Object, container: Object) -> Iterator[Reference]:
    return _references(pod, environment_needs(container))


def volume_references(pod: Object) -> Iterator[Reference]:
    return _references(pod, volume_needs(pod["spec"]))


def _references(pod: Object, needs: Iterable[Need]) -> Iterator[Reference]:
    for need in needs:
        resource = SECRETS if need.kind == "Secret" else CONFIG_MAPS
        yield Reference(resource, need.name, need.key, describe_use(name_of(pod), need), need.volume)


async def reference_causes(
    inquiry: Inquiry, pod: Object, references: Iterable[Reference], reports: list[str]
) -> list[Cause]:
    """Find broken references. For objects that the user may not read, use the node's messages in `reports`."""
    reported = _Reports(reports)
    causes: dict[Cause, None] = {}
    for reference in references:
        if cause := await _reference_cause(inquiry, namespace_of(pod), reference, reported):
            causes[cause] = None
        if len(causes) > CAUSES_MAX:
            break
    return list(causes)


async def _reference_cause(inquiry: Inquiry, namespace: str, reference: Reference, reports: _Reports) -> Cause | None:
    resource, name, key, use, _ = reference
    found = await inquiry.reader.get(resource, name, namespace)
    if found is None:
        lacks_object = bool(reports.about_object(reference))
        if not (reported := reports.about_object(reference) or reports.about_key(reference)):
            return None
        evidence = f"the node reports: {reported}"
    elif found is MISSING:
        lacks_object, evidence = True, ""
    elif key and key not in found["keys"]:
        lacks_object, evidence = False, ""
    else:
        return None
    if lacks_object:
        hint = f"create it in namespace {namespace}, or correct the name"
        return inquiry.missing(resource, name, namespace, use, evidence, hint=hint)
    return missing_key_cause(inquiry, ref_to(resource, name, namespace), key, found, use, evidence)


def missing_key_cause(inquiry: Inquiry, where: ObjectRef, key: str, found: Object | None, *evidence: str) -> Cause:
    """The cause for a missing key. found: the Secret or ConfigMap, if it can be read."""
    message, hint = f"{where.kind} {where.name} has no key {key}", "add the key, or correct its name"
    cause = inquiry.cause("error", "MissingKey", message, where, *evidence, hint=hint)
    if cause.is_new and found:
        cause.evidence.append(f"its keys are {format_names(found['keys'], 10)}" if found["keys"] else "it has no keys")
        cause.hint += inquiry.guess(where.namespace, key, found["keys"])
    return cause


def is_about_a_reference(report: str) -> bool:
    """Whether a node's message says that a Secret, a ConfigMap or a key is missing."""
    pattern = r"""(secret|configmap)s? "[^"]+" not found|couldn't find key|references non-existent \w+ key"""
    return re.search(pattern, report) is not None


class _Reports:
    """A node's messages, indexed by the missing object or key. Only the first message about each is kept."""

    def __init__(self, reports: list[str]) -> None:
        self._objects: dict[tuple[str, ...], str] = {}
        self._keys: dict[tuple[str, ...], str] = {}
        for report in reversed(reports):
            self._objects.update(dict.fromkeys(_MISSING_OBJECT.findall(report), report))
            if match := _MISSING_VARIABLE.search(report) or _MISSING_FILE.search(report):
                self._keys[match.groups()] = report

    def about_object(self, reference: Reference) -> str:
        return self._objects.get((reference.resource.kind.lower(), reference.name), "")

    def about_key(self, reference: Reference) -> str:
        if not reference.volume:
            return self._keys.get((reference.key, reference.resource.kind, reference.name), "")
        word = "secret" if reference.resource == SECRETS else "config"
        return self._keys.get((reference.volume, word, reference.key), "")
