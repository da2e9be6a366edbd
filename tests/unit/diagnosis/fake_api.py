"""The API in memory for diagnoses, and short forms of objects as a server returns them."""

from urllib.parse import unquote

from knarr.client.protocol import Resource
from knarr.client.wire import finish
from knarr.diagnosis import diagnose, diagnose_all
from knarr.kits import clock
from knarr.kits.text.timestamps import format_time

from tests.support.memory_api import PATH, MemoryApi, api_error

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


class FakeApi(MemoryApi):
    """It has a namespace, a node and the given objects, and serves every kind. Every container has the same log."""

    groups = ()  # of its discovery

    def __init__(self, objects, log=""):
        super().__init__()
        self.log = log
        self.responses = {"/api": {}, "/apis": lambda: {"items": self.groups}}
        for each in [stored("Namespace", NAMESPACE), node("n"), *objects]:
            self.add(each)

    def add(self, item):
        """Store an object as it is, even if it is malformed."""
        metadata = item["metadata"]
        self.objects[plural_of(item["kind"]), metadata.get("namespace", ""), metadata["name"]] = item

    def of(self, plural):
        return [item for key, item in self.objects.items() if key[0] == plural]

    async def request(self, method, path, params=None, **options):
        if path.endswith("/log"):
            return self.log.encode()
        return await super().request(method, path, params=params, **options)

    def all(self, resource):
        return self.of(resource.plural)

    def _locate(self, path):
        """The objects have no apiVersion, so only the plural counts."""
        if not (match := PATH.fullmatch(path)) or not match[4]:
            raise api_error(404, f"{path} is not served")
        namespace, plural, name = (unquote(each or "") for each in match.groups()[2:])
        return Resource("", "v1", plural, "", bool(namespace)), namespace, name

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
    path = f"spec.containers{{{container_name}}}" if container_name else ""
    about = {"kind": "Pod", "uid": "Pod-p", "fieldPath": path}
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
