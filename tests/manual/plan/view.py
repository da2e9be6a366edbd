"""The objects of a cluster, kept current by watches, and what their fields mean."""

from collections.abc import Callable

from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.watch import watch_changes

from tests.manual.plan.clusters import Object, name_of

RESOURCES = {
    each.kind: each
    for each in (
        Resource("apps", "v1", "deployments", "Deployment"),
        Resource("apps", "v1", "statefulsets", "StatefulSet"),
        Resource("apps", "v1", "daemonsets", "DaemonSet"),
        Resource("apps", "v1", "replicasets", "ReplicaSet"),
        Resource("apps", "v1", "controllerrevisions", "ControllerRevision"),
        Resource("batch", "v1", "jobs", "Job"),
        Resource("", "v1", "pods", "Pod"),
        Resource("", "v1", "services", "Service"),
        Resource("discovery.k8s.io", "v1", "endpointslices", "EndpointSlice"),
        Resource("policy", "v1", "poddisruptionbudgets", "PodDisruptionBudget"),
        Resource("", "v1", "resourcequotas", "ResourceQuota"),
        Resource("", "v1", "configmaps", "ConfigMap"),
        Resource("", "v1", "secrets", "Secret"),
        Resource("", "v1", "serviceaccounts", "ServiceAccount"),
        Resource("", "v1", "persistentvolumeclaims", "PersistentVolumeClaim"),
        Resource("", "v1", "persistentvolumes", "PersistentVolume", False),
        Resource("", "v1", "nodes", "Node", False),
        Resource("", "v1", "namespaces", "Namespace", False),
    )
}


class View:
    """Has only the objects of cases. changes: how many it has seen. on_change: is called after each, with the kind."""

    def __init__(self) -> None:
        self.objects: dict[str, dict[str, Object]] = {kind: {} for kind in RESOURCES}
        self.last_states: dict[str, Object] = {}  # by uid, also of deleted objects
        self.changes = 0
        self.on_change: Callable[[str], None] = lambda kind: None

    def all(self, *kinds: str) -> list[Object]:
        return [item for kind in kinds for item in self.objects[kind].values()]

    def get(self, kind: str, name: str) -> Object | None:
        return self.objects[kind].get(name)

    def pods(self, workload: str) -> list[Object]:
        """Those that have not finished and are not terminating."""
        return [pod for pod in self.all("Pod") if workload_of(pod) == workload and is_active(pod)]

    async def watch(self, http: HttpClient, kind: str) -> None:
        async for event in watch_changes(http, RESOURCES[kind], "", ""):
            item = event.object
            if not (item["metadata"].get("namespace") or name_of(item)).startswith("case-"):
                continue
            self.last_states[uid_of(item)] = item
            self.objects[kind][name_of(item)] = item
            if event.type == "DELETED":
                del self.objects[kind][name_of(item)]
            self.changes += 1
            self.on_change(kind)


def uid_of(item: Object) -> str:
    return str(item["metadata"]["uid"])


def workload_of(pod: Object) -> str:
    return str(pod["metadata"]["labels"]["app"])


def phase_of(item: Object) -> str:
    return str(item["status"].get("phase", ""))


def condition(item: Object, name: str) -> Object:
    return next((each for each in item["status"].get("conditions") or () if each["type"] == name), {})


def is_true(item: Object, name: str) -> bool:
    return condition(item, name).get("status") == "True"


def is_deleted(item: Object) -> bool:
    return "deletionTimestamp" in item["metadata"]


def is_active(pod: Object) -> bool:
    return phase_of(pod) not in ("Succeeded", "Failed") and not is_deleted(pod)


def is_ready(pod: Object) -> bool:
    return is_active(pod) and is_true(pod, "Ready")


def lacks_pods(view: View, owner: Object) -> bool:
    """Whether a ReplicaSet, StatefulSet, DaemonSet or Job has fewer pods than it asks for."""
    if is_deleted(owner) or is_true(owner, "Complete"):
        return False
    asked = owner["status"].get("desiredNumberScheduled", owner["spec"].get("replicas", 1))
    pods = [pod for pod in view.all("Pod") if is_active(pod)]
    owners = [each["uid"] for pod in pods for each in pod["metadata"].get("ownerReferences", ())]
    return bool(owners.count(uid_of(owner)) < asked)
