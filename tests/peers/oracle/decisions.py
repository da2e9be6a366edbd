"""Random clusters and pods, for the comparison of knarr's scheduler with kube-scheduler (scheduler.py).

A case is a list of objects and one pod that needs a node. Objects contain only what matters to a scheduler.
"""

from random import Random
from typing import Any

Object = dict[str, Any]

ZONE = "topology.kubernetes.io/zone"
HOSTNAME = "kubernetes.io/hostname"
NAMESPACES = {"team-a": {"team": "a"}, "team-b": {"team": "b"}}
APPS = ("web", "db", "job")
IMAGES = {"web:1": 400_000_000, "db:1": 900_000_000, "tool:latest": 30_000_000}


def some(random: Random, chance: float, value: Any) -> Any:
    """The value, or None."""
    return value if random.random() < chance else None


def present(**fields: Any) -> Object:
    """The fields that have a value."""
    return {name: value for name, value in fields.items() if value not in (None, [], {})}


def node(random: Random, name: str) -> Object:
    labels = {HOSTNAME: name} | present(disk=some(random, 0.5, random.choice(("ssd", "hdd"))))
    if random.random() < 0.9:
        labels[ZONE] = random.choice("xyz")
    effects = ("NoSchedule", "NoExecute", "PreferNoSchedule", "PreferNoSchedule")
    taint = {"key": random.choice("kl"), "value": "v", "effect": random.choice(effects)}
    images = [{"names": [image], "sizeBytes": size} for image, size in IMAGES.items() if random.random() < 0.4]
    resources = {
        "cpu": str(random.randint(1, 6)),
        "memory": f"{random.randint(1, 8)}Gi",
        "pods": str(random.randint(3, 20)),
    }
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "spec": present(taints=some(random, 0.25, [taint]), unschedulable=some(random, 0.05, True)),
        "status": present(allocatable=resources, capacity=resources, images=images),
    }


def selector(random: Random) -> Object:
    if random.random() < 0.7:
        return {"matchLabels": {"app": random.choice(APPS)}}
    operator = random.choice(("In", "NotIn"))
    return {"matchExpressions": [{"key": "app", "operator": operator, "values": random.sample(APPS, 2)}]}


def term(random: Random) -> Object:
    namespaces = random.choice(
        (
            {},
            {},
            {},
            {"namespaces": ["team-b"]},
            {"namespaceSelector": {"matchLabels": {"team": "a"}}},
            {"namespaceSelector": {}},
        )
    )
    return {"topologyKey": random.choice((ZONE, HOSTNAME)), "labelSelector": selector(random)} | namespaces


def relation(random: Random) -> Object | None:
    """podAffinity or podAntiAffinity."""
    required = some(random, 0.5, [term(random) for _ in range(random.randint(1, 2))])
    preferred = some(random, 0.6, [{"weight": random.randint(1, 100), "podAffinityTerm": term(random)}])
    return present(
        requiredDuringSchedulingIgnoredDuringExecution=required,
        preferredDuringSchedulingIgnoredDuringExecution=preferred,
    )


def node_affinity(random: Random) -> Object:
    expression = {"key": "disk", "operator": random.choice(("In", "NotIn", "Exists")), "values": ["ssd"]}
    if expression["operator"] == "Exists":
        del expression["values"]
    match = {"matchExpressions": [expression]}
    zone = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [random.choice("xyz")]}]}
    return present(
        requiredDuringSchedulingIgnoredDuringExecution=some(random, 0.4, {"nodeSelectorTerms": [match]}),
        preferredDuringSchedulingIgnoredDuringExecution=some(
            random, 0.7, [{"weight": random.randint(1, 100), "preference": each} for each in (match, zone)]
        ),
    )


def spread(random: Random) -> list[Object]:
    kinds = [(key, effect) for key in (ZONE, HOSTNAME) for effect in ("DoNotSchedule", "ScheduleAnyway")]
    constraints = []
    for key, effect in random.sample(kinds, random.randint(1, 2)):
        hard = effect == "DoNotSchedule"
        constraints.append(
            present(
                maxSkew=random.randint(1, 3),
                topologyKey=key,
                whenUnsatisfiable=effect,
                labelSelector=selector(random),
                minDomains=some(random, 0.3, random.randint(2, 4)) if hard else None,
                nodeTaintsPolicy=some(random, 0.3, "Honor"),
                nodeAffinityPolicy=some(random, 0.2, "Ignore"),
            )
        )
    return constraints


def pod(random: Random, name: str, related: float) -> Object:
    """related: how likely each relation to other pods is."""
    requests = present(
        cpu=some(random, 0.7, f"{random.randint(1, 15)}00m"), memory=some(random, 0.7, f"{random.randint(1, 20)}00Mi")
    )
    affinity = present(
        podAffinity=some(random, related, relation(random)),
        podAntiAffinity=some(random, related, relation(random)),
        nodeAffinity=some(random, 0.2, node_affinity(random)),
    )
    container = present(
        name="c",
        image=random.choice(("web:1", "db:1", "tool")),
        resources=present(requests=requests),
        ports=some(random, 0.1, [{"containerPort": 80, "hostPort": random.choice((80, 81))}]),
    )
    disk = {"name": "d", "gcePersistentDisk": {"pdName": random.choice("de"), "readOnly": random.random() < 0.5}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": random.choice(tuple(NAMESPACES)),
            "labels": {"app": random.choice(APPS)},
        },
        "spec": present(
            containers=[container],
            affinity=affinity,
            topologySpreadConstraints=some(random, related, spread(random)),
            tolerations=some(random, 0.4, [{"key": random.choice("kl"), "operator": "Exists"}]),
            nodeSelector=some(random, 0.1, {ZONE: random.choice("xyz")}),
            volumes=some(random, 0.1, [disk]),
        ),
    }


def require_feature(random: Random, probe: Object, nodes: list[Object]) -> None:
    rule = {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [1]}}
    probe["spec"]["containers"][0] |= {"restartPolicy": "Never", "restartPolicyRules": [rule]}
    for each in random.sample(nodes, random.randrange(len(nodes))):
        each["status"]["declaredFeatures"] = ["RestartAllContainersOnContainerExits"]


def require_preemption(probe: Object, victim: Object) -> None:
    """Let the pod want the victim's host port, on the victim's node."""
    for each in (probe, victim):
        each["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 82}]
    probe["spec"] |= {"priority": 1, "nodeSelector": {HOSTNAME: victim["spec"]["nodeName"]}}


def add_resize(random: Random, placed: Object) -> None:
    """Give the pod a status with other resources than its spec."""
    allocated, in_effect = (
        {"cpu": f"{random.randint(1, 9)}00m", "memory": f"{random.randint(1, 9)}00Mi"} for _ in range(2)
    )
    amounts = {"allocatedResources": allocated, "resources": {"requests": in_effect}}
    pending = {"type": "PodResizePending", "status": "True", "reason": random.choice(("Infeasible", "Deferred"))}
    placed["status"] = {"conditions": [pending]} | random.choice(
        (amounts, {"containerStatuses": [{"name": "c"} | amounts]})
    )


def add_storage(random: Random, probe: Object, nodes: list[Object]) -> list[Object]:
    """Give the pod unbound claims. Returns them with their class and driver, and what the nodes have for them."""
    driver, namespace = probe["metadata"]["name"], probe["metadata"]["namespace"]
    objects: list[Object] = []

    def add(kind: str, name: str, namespace: str | None = None, **fields: Any) -> None:
        version = "v1" if kind.startswith("Persistent") else "storage.k8s.io/v1"
        objects.append(
            {"apiVersion": version, "kind": kind, "metadata": present(name=name, namespace=namespace)} | fields
        )

    add("StorageClass", driver, provisioner=driver, volumeBindingMode="WaitForFirstConsumer")
    add("CSIDriver", driver, spec={"storageCapacity": True, "preventPodSchedulingIfMissing": random.random() < 0.3})
    common = {"storageClassName": driver, "accessModes": ["ReadWriteOnce"]}
    for host in (each["metadata"]["name"] for each in nodes):
        here = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [host]}]}
        if random.random() < 0.5:
            add("CSINode", host, spec={"drivers": [{"name": driver, "nodeID": host}]})
        if random.random() < 0.8:
            add(
                "CSIStorageCapacity",
                host,
                namespace,
                storageClassName=driver,
                nodeTopology=here,
                capacity=f"{random.randint(1, 30)}Gi",
            )
        for index in range(random.choice((0, 0, 1, 2))):
            disk = {"capacity": {"storage": f"{random.randint(1, 12)}Gi"}, "local": {"path": "/d"}}
            affinity = {"nodeAffinity": {"required": {"nodeSelectorTerms": [here]}}}
            add("PersistentVolume", f"{host}-{index}", spec=common | disk | affinity, status={"phase": "Available"})
    for size in random.sample(range(1, 6), random.randint(1, 2)):
        name = f"{driver}-{size}"
        add(
            "PersistentVolumeClaim",
            name,
            namespace,
            spec=common | {"resources": {"requests": {"storage": f"{size}Gi"}}},
        )
        probe["spec"].setdefault("volumes", []).append({"name": name, "persistentVolumeClaim": {"claimName": name}})
    return objects


def add_rare_features(random: Random, probe: Object, nodes: list[Object], placed: list[Object]) -> list[Object]:
    """Change the objects of a case. Returns additional ones."""
    if random.random() < 0.25:
        require_feature(random, probe, nodes)
    if random.random() < 0.3:
        probe["spec"].setdefault("volumes", []).append({"name": "i", "image": {"reference": "db:1"}})
    if random.random() < 0.3:
        others = {"namespaceSelector": {"matchExpressions": [{"key": "team", "operator": "NotIn", "values": ["a"]}]}}
        terms = [{"weight": 10, "podAffinityTerm": term(random) | others}]
        probe["spec"]["affinity"] = {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}
    for there in placed if random.random() < 0.4 else ():
        add_resize(random, there)
    if random.random() < 0.55:
        return add_storage(random, probe, nodes)
    if placed and random.random() < 0.4:
        require_preemption(probe, placed[0])
    return []


def case(seed: int) -> tuple[list[Object], Object]:
    """Objects in the order in which they are created, and the pod that needs a node."""
    random = Random(seed)
    related = random.choice((0.0, 0.2, 0.5))
    nodes = [node(random, f"n{seed}-{index}") for index in range(random.randint(2, 7))]
    services: list[Object] = [
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": app, "namespace": namespace},
            "spec": {"selector": {"app": app}, "ports": [{"port": 80}]},
        }
        for namespace in NAMESPACES
        for app in APPS
        if random.random() < 0.3
    ]
    placed = []
    for index in range(random.randint(0, 9)):
        there = pod(random, f"p{index}", related)
        there["spec"]["nodeName"] = random.choice(nodes)["metadata"]["name"]
        placed.append(there)
    probe = pod(random, f"probe-{seed}", max(related, 0.1))
    storage = add_rare_features(random, probe, nodes, placed) if seed % 4 == 0 else []
    return nodes + services + storage + placed, probe
