"""The objects of one sequence, and what of them is compared.

Left out are times, uids, hashes, numbers of writes, and the names of objects that are alike. Such objects are described
and counted, so it does not matter which of two equal pods a controller deleted, or which of two got a volume.
"""

import asyncio
import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any

from knarr.client.protocol import Resource

from tests.peers.oracle.same import masked
from tests.peers.oracle.scenarios import Object

State = dict[str, Any]
"""Values by path, such as `ReplicaSet v2 spec replicas`."""

OWN = "NS"
"""In steps and states, this stands for the namespace. The names of nodes, volumes and classes begin with it."""
LONG_AGO = "2020"
"""The year of the times that the kubelet reports, so that no back-off and no minReadySeconds is waited for."""
RESOURCES = {
    each.kind: each
    for each in (
        Resource("", "v1", "nodes", "Node", False),
        Resource("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim"),
        Resource("", "v1", "persistentvolumes", "PersistentVolume", False),
        Resource("", "v1", "pods", "Pod"),
        Resource("", "v1", "resourcequotas", "ResourceQuota"),
        Resource("", "v1", "serviceaccounts", "ServiceAccount"),
        Resource("apps", "v1", "controllerrevisions", "ControllerRevision"),
        Resource("apps", "v1", "daemonsets", "DaemonSet"),
        Resource("apps", "v1", "deployments", "Deployment"),
        Resource("apps", "v1", "replicasets", "ReplicaSet"),
        Resource("apps", "v1", "statefulsets", "StatefulSet"),
        Resource("batch", "v1", "jobs", "Job"),
        Resource("policy", "v1", "poddisruptionbudgets", "PodDisruptionBudget"),
        Resource("storage.k8s.io", "v1", "storageclasses", "StorageClass", False),
    )
}
CLAIM, VOLUME = "PersistentVolumeClaim", "PersistentVolume"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
INDEX = "batch.kubernetes.io/job-completion-index"
TWIN = re.compile(r"twin-\d+")
"""Pods with claims of their own that are all alike."""
TWIN_NODE = re.compile(r"(?<=NS-)[1-9]\b")
"""Nodes that are all alike have numbers."""
TIMES = ("startTime", "completionTime", "lastPhaseTransitionTime")
# Which of these a rollout shows depends on which passing counts of its ReplicaSets the controller happened to see.
UNDER_WAY = ("NewReplicaSetCreated", "FoundNewReplicaSet", "ReplicaSetUpdated", "DeploymentResumed")


def name_of(item: Object) -> str:
    return item["metadata"]["name"]


def annotation(item: Object, key: str) -> str | None:
    return item["metadata"].get("annotations", {}).get(key)


def is_deleted(item: Object) -> bool:
    return "deletionTimestamp" in item["metadata"]


def phase(item: Object) -> str:
    return item.get("status", {}).get("phase", "")


def condition(item: Object, kind: str) -> Object:
    return next((each for each in item.get("status", {}).get("conditions") or () if each["type"] == kind), {})


def is_ready(item: Object) -> bool:
    return condition(item, "Ready").get("status") == "True"


def version(item: Object) -> str:
    """The image of a pod, or of the template in a workload or a revision."""
    spec = item.get("data", item)["spec"]
    return spec.get("template", {"spec": spec})["spec"]["containers"][0]["image"]


def claim_names(pod: Object) -> list[str]:
    claims = (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes", ()))
    return sorted(claim["claimName"] for claim in claims if claim)


class Objects:
    """What the watches have shown of one sequence. changed_at: the last change, on the monotonic clock. lost: the
    nodes without a kubelet."""

    def __init__(self, namespace: str) -> None:
        self.lost: set[str] = set()
        self.namespace = namespace
        self.by_kind: dict[str, dict[str, Object]] = defaultdict(dict)
        self.changed_at = time.monotonic()
        self.changed = asyncio.Event()

    def all(self, kind: str) -> list[Object]:
        """In an order that is the same in each run."""
        return sorted(self.by_kind[kind].values(), key=lambda item: self.label(kind, item))

    def get(self, kind: str, name: str) -> Object | None:
        return self.by_kind[kind].get(name.replace(OWN, self.namespace))

    def general(self, text: str) -> str:
        return text.replace(self.namespace, OWN)

    def has_kubelet(self, pod: Object) -> bool:
        return "nodeName" in pod["spec"] and pod["spec"]["nodeName"] not in self.lost

    def label(self, kind: str, item: Object) -> str:
        """What steps and states call an object."""
        if kind == "Pod":
            label = self._pod(item)
            if not (twin := TWIN_NODE.search(label)):
                return label
            others = (self._pod(pod) for pod in self.by_kind[kind].values() if pod is not item)
            return TWIN_NODE.sub(
                "twin", ", beside ".join([label, *sorted(each for each in others if f"{OWN}-{twin[0]}" in each)])
            )
        if kind in ("ReplicaSet", "ControllerRevision"):
            return version(item)
        if twin := TWIN.match(name_of(item)):
            pod = self.get("Pod", twin[0])
            return f"{self._claim(name_of(item))} of {self._pod(pod) if pod else 'no pod'}"
        return self.general(name_of(item))

    def state(self) -> State:
        found: State = {}
        counts: Counter[str] = Counter()
        for kind in RESOURCES:
            for item in self.by_kind[kind].values():
                path = f"{kind} {self.label(kind, item)}"
                counts[path] += 1
                if kind not in ("Pod", "ServiceAccount") and not TWIN.match(name_of(item)):
                    found.update(self._flat(path, self._fields(kind, item)))
        return found | counts

    def _pod(self, pod: Object) -> str:
        meta, name = pod["metadata"], name_of(pod)
        owner = next((each["kind"] for each in meta.get("ownerReferences", ())), None)
        words = [TWIN.sub("twin", name)] if owner in (None, "StatefulSet") else []
        words.append(version(pod))
        if index := annotation(pod, INDEX):
            words.append(f"index {index}")
        if node := pod["spec"].get("nodeName"):
            words.append(f"on {node}")
        elif owner == "DaemonSet":
            terms = pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            words.append(f"for {terms['nodeSelectorTerms'][0]['matchFields'][0]['values'][0]}")
        words.append(phase(pod))
        if is_ready(pod):
            words.append("available" if condition(pod, "Ready")["lastTransitionTime"] < f"{LONG_AGO}-13" else "ready")
        if is_deleted(pod):
            words.append("terminating")
        if (disruption := condition(pod, "DisruptionTarget")).get("status") == "True":
            words.append(disruption["reason"])
        words += meta.get("finalizers", ())
        if TWIN.match(name):
            words += [f"({self._claim(each)})" for each in claim_names(pod)]
        return self.general(" ".join(words))

    def _claim(self, name: str) -> str:
        claim = self.get(CLAIM, name)
        if claim is None:
            return f"{TWIN.sub('twin', name)} missing"
        node = annotation(claim, SELECTED_NODE)
        words = (name, phase(claim), claim["spec"].get("volumeName"), node and f"for {node}")
        return self.general(TWIN.sub("twin", " ".join(filter(None, (*words, is_deleted(claim) and "terminating")))))

    def _fields(self, kind: str, item: Object) -> Object:
        meta, spec = item["metadata"], item.get("spec", {})
        if kind == "Node":
            taints = sorted(f"{each['key']}:{each['effect']}" for each in spec.get("taints") or ())
            return {"taints": taints, "unselected": "sequence" not in meta["labels"]}
        fields = {
            "annotations": meta.get("annotations", {}),
            "finalizers": sorted(meta.get("finalizers", ())),
            "owners": sorted(f"{each['kind']} {each['name']}" for each in meta.get("ownerReferences", ())),
            "terminating": is_deleted(item),
            "revision": item.get("revision"),
            "spec": {key: spec.get(key) for key in ("replicas", "minReadySeconds", "volumeName", "storageClassName")},
            "status": self._status(item),
        }
        if reference := spec.get("claimRef"):
            claim = self.get(CLAIM, reference["name"])
            is_current = claim is not None and claim["metadata"]["uid"] == reference.get("uid")
            which = "by name" if not reference.get("uid") else "current" if is_current else "gone"
            fields["claim"] = f"{TWIN.sub('twin', reference['name'])} {which}"
        return fields

    def _status(self, item: Object) -> Object:
        status = dict(item.get("status", {}))
        if "observedGeneration" in status:
            status["observedGeneration"] = status["observedGeneration"] == item["metadata"]["generation"]
        for key in status.keys() & TIMES:
            status[key] = bool(status[key])
        for key in status.keys() & ("currentRevision", "updateRevision"):
            revision = self.get("ControllerRevision", status[key])
            status[key] = version(revision) if revision else "missing"
        status["disruptedPods"] = len(status.get("disruptedPods") or ())
        status["conditions"] = {
            each["type"]: "under way"
            if each.get("reason") in UNDER_WAY
            else f"{each['status']} {each.get('reason', '')}: {self._message(each.get('message', ''))}"
            for each in status.get("conditions") or ()
        }
        return status

    def _message(self, text: str) -> str:
        """A quota's refusal has the figures of the moment at which it was first seen."""
        return re.sub(r"\bweb-[-\w]+", "web-*", masked(text)).partition(", requested: ")[0]

    def _flat(self, path: str, value: Any) -> Iterator[tuple[str, Any]]:
        """Zero and empty values count as missing."""
        if isinstance(value, dict):
            for key, each in value.items():
                yield from self._flat(f"{path} {key}", each)
        elif value:
            text = ", ".join(value) if isinstance(value, list) else value
            yield path, self.general(text) if isinstance(text, str) else text


def differences(theirs: State, ours: State) -> dict[str, tuple[Any, Any]]:
    paths = sorted(theirs.keys() | ours.keys())
    return {path: (theirs.get(path), ours.get(path)) for path in paths if theirs.get(path) != ours.get(path)}
