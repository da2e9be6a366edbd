"""Changes or removes any field or object of an application. It knows the form of values, and not what they are for."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random
from typing import Any

from tests.chaos.accidents.api import Object
from tests.chaos.verdicts.applications import OWNER_LABEL, Copy

FieldPath = tuple[str | int, ...]

OBJECT_SHARE = 0.15
REMOVAL_SHARE = 0.3
CHOICES = (
    ("TCP", "UDP"),
    ("Cluster", "Local"),
    ("ClusterIP", "NodePort", "LoadBalancer"),
    ("RollingUpdate", "Recreate"),
    ("Prefix", "Exact", "ImplementationSpecific"),
    ("IfNotPresent", "Always", "Never"),
    ("ClusterFirst", "Default"),
    ("ScheduleAnyway", "DoNotSchedule"),
    ("ReadWriteOnce", "ReadWriteOncePod", "ReadOnlyMany"),
    ("Ingress", "Egress"),
    ("baseline", "restricted", "privileged"),
    ("always", "no", "on-failure", "unless-stopped"),
    ("service_started", "service_healthy", "service_completed_successfully"),
)


@dataclass(frozen=True)
class Change:
    """words: the command, where `apply` and `compose` still need the file with `documents`.
    subject: the name of the changed object."""

    description: str
    words: tuple[str, ...]
    documents: list[Object] | None = None
    subject: str = ""


def edit_of(copy: Copy, description: str, documents: list[Object], subject: str = "") -> Change:
    return Change(description, ("compose",) if copy.is_compose else ("apply",), documents, subject)


def any_change(random: Random, copy: Copy) -> Change:
    documents = copy.documents()
    if not copy.is_compose and random.random() < OBJECT_SHARE:
        return _remove_object(random, copy, documents)
    fields = [(each, path, value) for each in documents for path, value in walk(each) if not _is_fixed(path)]
    # Otherwise nearly every change would be one of a pod template.
    document = random.choice([each for each in documents for _ in range(_weight(each))])
    path, old = random.choice([(path, value) for each, path, value in fields if each is document])
    parent = document
    for key in path[:-1]:
        parent = parent[key]
    name = "" if copy.is_compose else document["metadata"]["name"]
    place = f"{document.get('kind', 'compose')}{name and '/'}{name} {'.'.join(map(str, path))}"
    if isinstance(old, dict | list) or random.random() < REMOVAL_SHARE:
        del parent[path[-1]]
        return edit_of(copy, f"{place}: remove {json.dumps(old)[:60]}", documents, name)
    peers = [value for _, other, value in fields if other[-1] == path[-1] and type(value) is type(old) and value != old]
    parent[path[-1]] = new = _other_value(random, old, peers)
    return edit_of(copy, f"{place}: {old!r} to {new!r}", documents, name)


def node_change(random: Random) -> Change:
    """The only master is never lost."""
    if random.random() < 0.4:
        node = f"node-{random.randint(2, 3)}"
        return Change(f"lose {node}", ("lose", node))
    return drain_of(f"node-{random.randint(1, 3)}")


def drain_of(node: str) -> Change:
    return Change(f"drain {node}", ("drain", node, "--ignore-daemonsets", "--timeout=120s"))


def walk(value: Any, path: FieldPath = ()) -> Iterator[tuple[FieldPath, Any]]:
    if isinstance(value, dict | list):
        for key, child in value.items() if isinstance(value, dict) else enumerate(value):
            yield (*path, key), child
            yield from walk(child, (*path, key))


def _is_fixed(path: FieldPath) -> bool:
    """Without these, a document is no object. The label is the tester's own."""
    return path in {("apiVersion",), ("kind",), ("metadata",), ("metadata", "labels")} or path[-1] == OWNER_LABEL


def _weight(document: Object) -> int:
    return round(sum(not _is_fixed(path) for path, _ in walk(document)) ** 0.8)


def _remove_object(random: Random, copy: Copy, documents: list[Object]) -> Change:
    target = random.choice(documents)
    kind, name = target["kind"], target["metadata"]["name"]
    if kind != "Namespace" and random.random() < 0.3:
        documents.remove(target)
        return Change(f"prune {kind}/{name}", ("apply", "--prune", f"-l{OWNER_LABEL}={copy.name}"), documents, name)
    choices = [(f"{kind}/{name}",)]
    if "template" in target.get("spec", {}):
        choices += [(f"{kind}/{name}", "--cascade=orphan"), ("pods", f"-lapp={name}")]
        claims = target["spec"].get("volumeClaimTemplates", ())
        choices += [(f"pvc/{each['metadata']['name']}-{name}-0",) for each in claims]
    words = ("delete", *random.choice(choices))
    return Change(" ".join(words), (*words, "--wait=false"), subject=name)


def _other_value(random: Random, old: Any, peers: list[Any]) -> Any:
    """peers: the values of fields with the same key."""
    if isinstance(old, bool):
        return not old
    if choices := [each for group in CHOICES if old in group for each in group if each != old]:
        return random.choice(choices)
    if peers and random.random() < 0.3:
        return random.choice(peers)
    if isinstance(old, int):
        return random.choice([each for each in (0, old - 1, old + 1, old + 2) if each != old and each >= 0])
    if quantity := re.fullmatch(r"(\d+)(m|Mi|Gi)", old):
        return f"{random.choice([int(quantity[1]) // 8, int(quantity[1]) * 2, int(quantity[1]) * 1000])}{quantity[2]}"
    if not (words := list(re.finditer(r"\d+|[A-Za-z]+", old))):
        return f"{old}x"
    word = random.choice(words)
    typo = str(int(word[0]) + 1) if word[0].isdigit() else f"{word[0]}x"
    return old[: word.start()] + typo + old[word.end() :]
