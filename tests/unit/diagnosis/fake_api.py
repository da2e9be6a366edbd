"""A client that serves objects from memory, and short forms of objects as a server returns them."""

import json
from collections import defaultdict

from knarr.client.errors import NotFound
from knarr.client.wire import finish
from knarr.diagnosis import diagnose, diagnose_all
from knarr.kits import clock
from knarr.kits.text.timestamps import format_time

TIME = "2020-01-01T00:00:00Z"
NAMESPACE = "team"
READY = [{"type": "Ready", "status": "True"}]
_CLUSTER_KINDS = (
    "Namespace",
    "Node",
    "IngressClass",
    "GatewayClass",
    "PersistentVolume",
    "APIService",
    "PriorityClass",
    "RuntimeClass",
    "ValidatingWebhookConfiguration",
)


class FakeApi:
    """Of all selectors, it obeys only the one for the Events of one object. Every container has the same log."""

    wire = None
    groups = ()  # of its discovery

    def __init__(self, objects, log=""):
        self.log = log
        self.lists, self.objects, self.events = defaultdict(list), {}, defaultdict(list)
        for each in [stored("Namespace", NAMESPACE), node("n"), *objects]:
            plural = plural_of(each["kind"])
            self.lists[plural].append(each)
            self.objects[plural, each["metadata"]["name"]] = each
            if each["kind"] == "Event":
                self.events[f"involvedObject.uid={each['involvedObject']['uid']}"].append(each)

    async def request(self, _method, path, params=None, **_options):
        parts, fields = path.split("/"), (params or {}).get("fieldSelector", "")
        if parts[-1] == "log":
            return self.log.encode()
        if path == "/apis":
            return json.dumps({"items": self.groups})
        if fields.startswith("involvedObject.uid"):
            return json.dumps({"items": self.events[fields]})
        if tuple(parts[-2:]) in self.objects:
            return json.dumps(self.objects[tuple(parts[-2:])])
        if parts[-1].endswith("s") and parts[1] != "knarr":
            return json.dumps({"items": self.lists[parts[-1]]})
        if path == "/api":
            return "{}"
        raise NotFound(404, "NotFound", path)

    def why(self, resource=None, name=""):
        return finish(diagnose(self, resource, name, NAMESPACE) if resource else diagnose_all(self))


def plural_of(kind):
    if kind.endswith("Policy"):
        return kind.lower().removesuffix("y") + "ies"
    return kind.lower() + ("es" if kind.endswith("s") else "s")


def stored(kind, name, spec=None, status=None, metadata=None, **fields):
    own = {"name": name, "uid": f"{kind}-{name}", "creationTimestamp": TIME, **(metadata or {})}
    if kind not in _CLUSTER_KINDS:
        own.setdefault("namespace", NAMESPACE)
    return {"kind": kind, "metadata": own, "spec": spec or {}, "status": status or {}, **fields}


def node(name, labels=None, **spec):
    return stored(
        "Node",
        name,
        spec,
        {"conditions": READY},
        {"labels": labels or {"kubernetes.io/hostname": name}, "annotations": {"knarr.dev/volumes": "/volumes"}},
    )


def container(name="c", **fields):
    return {"name": name, "image": "web:1", **fields}


def pod(name="p", containers=None, state=None, metadata=None, **spec):
    """state: that of each container. Without it, the pod is ready."""
    containers = containers or [container()]
    current = state or {"running": {"startedAt": TIME}}
    statuses = [{"name": each["name"], "ready": not state, "state": current} for each in containers]
    status = {
        "phase": "Running",
        "startTime": TIME,
        "containerStatuses": statuses,
        "conditions": [] if state else READY,
    }
    own = {"nodeName": "n", "restartPolicy": "Always", "containers": containers, **spec}
    return stored("Pod", name, own, status, {"labels": {"app": "web"}, **(metadata or {})})


def waiting(reason, message=""):
    return {"waiting": {"reason": reason, "message": message}}


def exited(code, reason="Error", message=""):
    return {"terminated": {"exitCode": code, "reason": reason, "message": message}}


def service(name, selector=None, targets=(80,)):
    ports = [{"port": at + 1, "targetPort": target, "protocol": "TCP"} for at, target in enumerate(targets)]
    return stored("Service", name, {"selector": selector or {"app": "web"}, "ports": ports})


def event(name, reason, message, container_name=""):
    about = {"uid": "Pod-p", "fieldPath": f"spec.containers{{{container_name}}}" if container_name else ""}
    return stored("Event", name, involvedObject=about, reason=reason, message=message, lastTimestamp=TIME)


def owned_by(kind, name):
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": f"{kind}-{name}", "controller": True}
    return {"ownerReferences": [owner]}


def api_group(name, kind, freshness="Current"):
    resource = {"resource": plural_of(kind), "responseKind": {"kind": kind}, "scope": "Namespaced"}
    version = {"version": "v1", "freshness": freshness, "resources": [resource | {"verbs": ["list", "watch"]}]}
    return {"metadata": {"name": name}, "versions": [version]}


def ago(seconds):
    return format_time(clock.now().timestamp() - seconds)


def verdicts(diagnosis):
    """Its findings, each as its severity and its reason."""
    return [f"{each.severity} {each.reason}" for each in diagnosis.findings]


def workload(kind="Deployment", replicas=1, available=None, **spec):
    labels, count = {"app": "web"}, replicas if available is None else available
    own = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}}
    fields = ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas")
    return stored(kind, "web", own | spec, dict.fromkeys(fields, count) | {"observedGeneration": 1})


def claim_volume(name):
    return {"name": name, "persistentVolumeClaim": {"claimName": name}}
