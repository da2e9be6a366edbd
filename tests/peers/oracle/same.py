"""What is left in a namespace, as text that two clusters can share."""

import difflib
import json
import re
from collections.abc import Mapping
from typing import Any

from knarr import Client
from knarr.codec import yaml_dump

from tests.support.transcripts import HASH, RANDOM

Dump = dict[str, list[str]]
"""Objects by their kind, as YAML, and what Events say."""

KINDS = (
    "configmaps", "controllerrevisions", "cronjobs", "daemonsets", "deployments", "endpoints", "endpointslices", "jobs",
    "limitranges", "persistentvolumeclaims", "poddisruptionbudgets", "pods", "replicasets", "replicationcontrollers",
    "resourcequotas", "secrets", "serviceaccounts", "services", "statefulsets",
)  # fmt: skip
# What a controller says while it waits, or when it comes too late, depends on who was faster.
RACES = ("ExternalProvisioning", "FailedDelete", "NoPods", "WaitForFirstConsumer", "WaitForPodScheduled")
CONTROLLERS_ONLY = re.compile(r"kubelet|scheduler|hollow")
VOLATILE = ("uid", "resourceVersion", "creationTimestamp", "managedFields", "selfLink")
END = r"(?=[-\\\"'/ ,:]|$)"
MASKS = (
    (re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z"), "TIME"),
    (re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}"), "UID"),
    (re.compile(rf"-\d{{8}}{END}"), "-MINUTE"),  # before hashes, which some minutes look like
    (re.compile(rf"(?<=[-\"]){HASH}{END}"), "HASH"),
    (re.compile(rf"-{RANDOM}{{5}}{END}"), "-xxxxx"),
    (re.compile(r"\b(10|198)\.\d+\.\d+\.\d+\b"), "ADDRESS"),
    (re.compile(r"-----BEGIN CERTIFICATE-----[^\"]*"), "CERTIFICATE"),
    (re.compile(r"\bnode-\d+\b"), "NODE"),
    (re.compile(r"from \d+ to \d+"), "from N to M"),
)


def masked(text: str) -> str:
    for pattern, mask in MASKS:
        text = pattern.sub(mask, text)
    return text


def plain(value: Any) -> Any:
    """Without what is another one each time. Ports and conditions have no order of their own."""
    if isinstance(value, Mapping):
        given = {key: plain(each) for key, each in value.items() if key not in VOLATILE}
        return {key: sorted(each, key=str) if key in ("ports", "conditions") else each for key, each in given.items()}
    return [plain(each) for each in value] if isinstance(value, list) else value


def shown(item: Mapping[str, Any]) -> str:
    given = plain(item)
    if item["kind"] in ("ReplicaSet", "EndpointSlice"):  # how many writes it took depends on who was faster
        given["metadata"].pop("generation", None)
        given.get("status", {}).pop("observedGeneration", None)
    text = masked(json.dumps(given, sort_keys=True))
    return yaml_dump(json.loads(text))


async def dump(client: Client, namespace: str) -> Dump:
    found: Dump = {}
    for kind in KINDS:
        found[kind] = sorted([shown(item) for item in await client.list(kind, namespace)])
    events = await client.list("events", namespace)
    events = [item for item in events if item["reason"] not in RACES and not CONTROLLERS_ONLY.search(source(item))]
    found["events"] = sorted({masked(said(item)) for item in events if "(combined" not in item["message"]})
    return found


def source(event: Mapping[str, Any]) -> str:
    return (event.get("source") or {}).get("component") or event.get("reportingComponent") or ""


def said(event: Mapping[str, Any]) -> str:
    about = event["involvedObject"]
    head = f"{event['type']} {event['reason']} {about['kind']}/{about['name']} by {source(event)}"
    return f"{head}: {event.get('message', '')} "


def difference(theirs: Dump | str, ours: Dump | str) -> str:
    """As a diff from theirs to ours; empty where both are the same. A scenario that failed is never the same."""
    if isinstance(theirs, str) or isinstance(ours, str):
        return f"\n  theirs: {str(theirs)[:1000]}\n  ours:   {str(ours)[:1000]}"
    out = []
    for kind in theirs:
        # what both have is taken out first, so that the rest lines up
        left, right = list(theirs[kind]), list(ours[kind])
        for each in theirs[kind]:
            if each in right:
                left.remove(each)
                right.remove(each)
        before, after = ("\n---\n".join(side).split("\n") if side else [] for side in (left, right))
        lines = difflib.unified_diff(before, after, f"{kind}, kube-controller-manager", f"{kind}, knarr", lineterm="")
        out += [f"\n  {line}" for line in lines]
    return "".join(out)
