"""Reads `deploy.placement.constraints`. Source: SwarmKit, `manager/constraint/constraint.go`.

As in SwarmKit, all constraints must hold, `!=` holds for a node without the label, and only a label's name is
case-sensitive.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Final

from knarr.compose.keys import Keys
from knarr.kits.objects import Object, at, labels_of

HOSTNAME: Final = "kubernetes.io/hostname"
ARCHITECTURE: Final = "kubernetes.io/arch"
REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_CONTROL_PLANE: Final = "node-role.kubernetes.io/control-plane"
_LABEL_PREFIX: Final = "node.labels."
_ATTRIBUTES: Final = {
    "node.hostname": HOSTNAME,
    "node.platform.arch": ARCHITECTURE,
    "node.platform.os": "kubernetes.io/os",
}
_WORD: Final = r"[a-zA-Z0-9](?:[-._a-zA-Z0-9]{0,61}[a-zA-Z0-9])?"
_LABEL_NAME: Final = re.compile(rf"([a-z0-9][-.a-z0-9]*/)?{_WORD}")
_CONSTRAINT: Final = re.compile(r"\s*(\S+?)\s*(==|!=)\s*(.*?)\s*")


def architecture(name: str) -> str:
    """Kubernetes' name for a processor architecture. Docker also accepts the names that `uname` prints."""
    return {"x86_64": "amd64", "aarch64": "arm64"}.get(name, name)


def node_affinity(keys: Keys) -> Object:
    """The `affinity` of a service's pods; empty if it has no constraint."""
    section = keys.section("deploy").section("placement")
    requirements = []
    for text in section.get("constraints", ()):
        if requirement := _requirement(section, text):
            requirements.append(requirement)
    terms = [{"matchExpressions": requirements}]
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}} if requirements else {}


def _requirement(section: Keys, text: str) -> Object | None:
    parts = _CONSTRAINT.fullmatch(text)
    if not parts or not re.fullmatch(_WORD, parts[3]):
        way = "write it like `node.labels.disk == ssd`, with == or !=, and a value of letters, digits, -, _ and dots"
        section.refuse("constraints", f"`{text}` is not a valid constraint", way)
        return None
    name, sign, value = parts.groups()
    attribute = name.lower()
    operator = "In" if sign == "==" else "NotIn"
    if attribute == "node.role":
        if value.lower() not in ("manager", "worker"):
            section.refuse("constraints", f"{value} is not a role", "use `manager` for the masters, or `worker`")
        wants_master = (value.lower() == "manager") == (sign == "==")
        return {"key": _CONTROL_PLANE, "operator": "Exists" if wants_master else "DoesNotExist"}
    if key := _ATTRIBUTES.get(attribute):
        value = architecture(value.lower()) if key == ARCHITECTURE else value.lower()
        return {"key": key, "operator": operator, "values": [value]}
    if attribute.startswith(_LABEL_PREFIX) and _LABEL_NAME.fullmatch(label := name[len(_LABEL_PREFIX) :]):
        return {"key": label, "operator": operator, "values": [value]}
    way = "use node.hostname, node.role, node.platform.os, node.platform.arch or node.labels.NAME"
    section.refuse("constraints", f"{name} is not supported", way)
    return None


def add_spellings(pod_spec: Object, nodes: Sequence[Object]) -> None:
    """Add the nodes' spellings of each label value, so that `ssd` also matches `SSD`. Kubernetes is case-sensitive."""
    for requirement in _requirements(pod_spec):
        if values := requirement.get("values"):
            present = {labels_of(each).get(requirement["key"], "") for each in nodes}
            values += sorted(each for each in present - set(values) if each.lower() == values[0].lower())


def _requirements(pod_spec: Object) -> Iterable[Object]:
    terms = at(pod_spec, "affinity", "nodeAffinity", REQUIRED, "nodeSelectorTerms") or ()
    return [each for term in terms for each in term["matchExpressions"]]
