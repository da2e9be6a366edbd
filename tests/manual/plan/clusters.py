"""Generates small clusters from a seed. They are often almost full, so that changes meet limits."""

from dataclasses import dataclass, field
from random import Random
from typing import Any

Object = dict[str, Any]

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
DRIVER = "disks.example.com"
FINISHES = "finishes"
"""The image of pods that succeed at once, if they start before the change. All others run until they are deleted."""
TAINT = {"key": "dedicated", "value": "batch", "effect": "NoSchedule"}
PRIORITIES = {"low": -10, "high": 1000}
CLASSES = {
    "local": {"provisioner": "kubernetes.io/no-provisioner"},
    "zonal": {"provisioner": DRIVER, "reclaimPolicy": "Delete"},
    "kept": {"provisioner": DRIVER, "reclaimPolicy": "Retain"},
}
API_VERSIONS = {
    "Deployment": "apps/v1",
    "StatefulSet": "apps/v1",
    "DaemonSet": "apps/v1",
    "Job": "batch/v1",
    "PodDisruptionBudget": "policy/v1",
}
WORKLOAD_KINDS = ("Deployment", "StatefulSet", "DaemonSet", "Job", "Pod")
STRATEGIES = (
    {},
    {},
    {"type": "Recreate"},
    {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}},
    {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
    {"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": "50%"}},
    {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "100%"}},
)
BUDGETS = ({"minAvailable": 1}, {"minAvailable": "100%"}, {"minAvailable": "50%"}, {"maxUnavailable": 1})


@dataclass
class Cluster:
    """objects: in the order of their creation. All namespaced ones are in one namespace."""

    namespace: str
    objects: list[Object] = field(default_factory=list)

    def all(self, *kinds: str) -> list[Object]:
        return [each for each in self.objects if each["kind"] in kinds]


def manifest(kind: str, name: str, **fields: Any) -> Object:
    return {"apiVersion": API_VERSIONS.get(kind, "v1"), "kind": kind, "metadata": {"name": name}, **fields}


def name_of(item: Object) -> str:
    return str(item["metadata"]["name"])


def pod_spec(workload: Object) -> Object:
    return workload["spec"] if workload["kind"] == "Pod" else workload["spec"]["template"]["spec"]


def set_cpu(workload: Object, millicores: int) -> None:
    pod_spec(workload)["containers"][0]["resources"] = {"requests": {"cpu": f"{millicores}m", "memory": "128Mi"}}


def only_where(key: str, value: str) -> Object:
    return {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]}


def generate_cluster(random: Random, namespace: str) -> Cluster:
    cluster = Cluster(namespace)
    cluster.objects += _nodes(random, namespace)
    cluster.objects.append(manifest("ConfigMap", "settings", data={"mode": "fast"}))
    cluster.objects.append(manifest("Secret", "login", stringData={"password": "not for the plan"}))
    kinds = ["Deployment", *random.choices(WORKLOAD_KINDS, (4, 4, 2, 1, 1), k=random.randint(1, 4))]
    for number, kind in enumerate(kinds):
        cluster.objects += generate_workload(random, cluster, kind, f"{kind.lower()}-{number}")
    for workload in cluster.all("Deployment", "StatefulSet"):
        name = name_of(workload)
        if random.random() < 0.6:
            spec = {
                "type": random.choice(("ClusterIP", "NodePort")),
                "selector": {"app": name},
                "ports": [{"port": 80}],
            }
            cluster.objects.append(manifest("Service", name, spec=spec))
        if random.random() < 0.4:
            spec = {"selector": {"matchLabels": {"app": name}}} | random.choice(BUDGETS)
            cluster.objects.append(manifest("PodDisruptionBudget", name, spec=spec))
    if random.random() < 0.25:
        hard = {"pods": str(_pods_max(cluster) + random.randint(0, 2))}
        cluster.objects.append(manifest("ResourceQuota", "quota", spec={"hard": hard}))
    return cluster


def generate_workload(random: Random, cluster: Cluster, kind: str, name: str) -> list[Object]:
    """The volumes and claims that it needs, and then the workload. Its pods have its name as the label `app`."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": _pod_spec(random, kind, labels)}
    spec: Object = {"selector": {"matchLabels": labels}, "template": template}
    workload = manifest(kind, name, spec=spec)
    storage: list[Object] = []
    if kind == "Deployment":
        spec["replicas"] = random.randint(1, 4)
        spec["strategy"] = random.choice(STRATEGIES)
        spec["minReadySeconds"] = int(random.random() < 0.1)
        if spec["replicas"] == 1 and random.random() < 0.5:
            claim = _claim(random)
            storage = [*_local_volumes(cluster, name, claim), manifest("PersistentVolumeClaim", name, spec=claim)]
            template["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    elif kind == "StatefulSet":
        spec["replicas"] = random.randint(1, 3)
        spec["podManagementPolicy"] = random.choice(("OrderedReady", "Parallel"))
        if random.random() < 0.2:
            spec["updateStrategy"] = {"rollingUpdate": {"partition": 1}}
        if random.random() < 0.75:
            claim = _claim(random)
            storage = _local_volumes(cluster, name, claim)
            spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
            policy = {when: random.choice(("Retain", "Delete")) for when in ("whenDeleted", "whenScaled")}
            spec["persistentVolumeClaimRetentionPolicy"] = policy
    elif kind == "DaemonSet":
        surge = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
        spec["updateStrategy"] = random.choice(({}, {}, surge, {"type": "OnDelete"}))
    elif kind == "Job":
        del spec["selector"]
        template["spec"]["restartPolicy"] = "Never"
        if name != "new" and random.random() < 0.3:
            template["spec"]["containers"][0]["image"] = FINISHES
    else:
        workload["metadata"]["labels"] = labels
        workload["spec"] = template["spec"]
    set_cpu(workload, random.choice((100, 200) if kind == "DaemonSet" else (100, 300, 500, 700, 1100)))
    return [*storage, workload]


def _nodes(random: Random, namespace: str) -> list[Object]:
    """No two have the same size, so the scheduler seldom finds two equally good."""
    nodes = []
    for number, millicores in enumerate(random.sample(range(1300, 4000, 300), random.randint(3, 5))):
        name = f"{namespace}-{'abcde'[number]}"
        capacity = {"cpu": f"{millicores}m", "memory": f"{millicores}Mi", "pods": "30"}
        node = manifest(
            "Node", name, status={"capacity": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
        )
        disk = "ssd" if number == 0 else random.choice(("ssd", "hdd"))
        node["metadata"]["labels"] = {HOST: name, ZONE: f"zone-{number % 2}", "disk": disk}
        nodes.append(node)
    if random.random() < 0.3:
        nodes[-1]["spec"] = {"taints": [TAINT]}
    return nodes


def _pod_spec(random: Random, kind: str, labels: dict[str, str]) -> Object:
    container: Object = {"name": "main", "image": "app:1"}
    spec: Object = {"containers": [container], "terminationGracePeriodSeconds": 2}
    if random.random() < 0.3:
        container["envFrom"] = [
            random.choice(({"configMapRef": {"name": "settings"}}, {"secretRef": {"name": "login"}}))
        ]
    if random.random() < 0.3:
        spec["tolerations"] = [TAINT]
    if random.random() < 0.3:
        spec["priorityClassName"] = random.choice(tuple(PRIORITIES))
    own = {"labelSelector": {"matchLabels": labels}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [own | {"topologyKey": HOST}]}}
    in_zone = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": only_where(ZONE, "zone-0")}}
    spread = own | {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"}
    rules: list[Object] = [{}, {}, {}, {}, {"nodeSelector": {"disk": "ssd"}}, {"affinity": in_zone}]
    if kind in ("Deployment", "StatefulSet"):
        rules += [{"affinity": apart}, {"topologySpreadConstraints": [spread]}]
    if kind == "Deployment":
        rules.append({"containers": [container | {"ports": [{"containerPort": 80, "hostPort": 8080}]}]})
    return spec | random.choice(rules)


def _claim(random: Random) -> Object:
    size = {"requests": {"storage": "1Gi"}}
    return {"storageClassName": random.choice(tuple(CLASSES)), "accessModes": ["ReadWriteOnce"], "resources": size}


def _local_volumes(cluster: Cluster, workload: str, claim: Object) -> list[Object]:
    """One on each of three nodes, if the claim's class has no provisioner. Each workload's have another size."""
    if claim["storageClassName"] != "local":
        return []
    extra = len(cluster.all("PersistentVolume"))
    return [
        manifest(
            "PersistentVolume",
            f"{name_of(node)}-{workload}",
            spec={
                "storageClassName": "local",
                "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": f"{1024 + extra}Mi"},
                "local": {"path": f"/disks/{workload}"},
                "nodeAffinity": {"required": only_where(HOST, name_of(node))},
            },
        )
        for node in cluster.all("Node")[:3]
    ]


def _pods_max(cluster: Cluster) -> int:
    nodes = len(cluster.all("Node"))
    workloads = cluster.all(*WORKLOAD_KINDS)
    return sum(nodes if each["kind"] == "DaemonSet" else each["spec"].get("replicas", 1) for each in workloads)
