"""Generates a case from a seed: a cluster, and one command that changes it."""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass
from random import Random

from tests.manual.plan.clusters import (
    WORKLOAD_KINDS,
    Cluster,
    Object,
    generate_cluster,
    generate_workload,
    manifest,
    name_of,
    pod_spec,
    set_cpu,
)

ROLLING = ("Deployment", "StatefulSet", "DaemonSet")


@dataclass(frozen=True)
class Change:
    """words: the arguments of kubectl and of `knarr plan`. objects: the content of the file that `apply` gets."""

    words: tuple[str, ...]
    objects: tuple[Object, ...] = ()

    @property
    def verb(self) -> str:
        return self.words[0]

    @property
    def nodes(self) -> set[str]:
        """Those that are drained or lost."""
        return {word for word in self.words[1:] if word[0] != "-"} if self.verb in ("drain", "lose") else set()


@dataclass(frozen=True)
class Case:
    seed: int
    title: str
    cluster: Cluster
    change: Change


def generate_case(seed: int) -> Case:
    """The seeds take the kinds of changes in turn. Clusters are generated until one has what the change needs."""
    random = Random(seed)
    make = CHANGES[seed % len(CHANGES)]
    while True:
        cluster = generate_cluster(random, f"case-{seed}")
        if change := make(random, cluster):
            return Case(seed, make.__name__.replace("_", " "), cluster, change)


def _apply(*objects: Object) -> Change:
    return Change(("apply",), objects)


def _pick(random: Random, cluster: Cluster, *kinds: str) -> Object | None:
    found = cluster.all(*kinds)
    return deepcopy(random.choice(found)) if found else None


def _workload(random: Random, cluster: Cluster, *kinds: str) -> Object:
    """Every cluster has a Deployment."""
    return deepcopy(random.choice(cluster.all("Deployment", *kinds)))


def new_image(random: Random, cluster: Cluster) -> Change:
    workloads = deepcopy(cluster.all(*ROLLING))
    chosen = random.sample(workloads, min(len(workloads), random.choice((1, 1, 2))))
    for workload in chosen:
        pod_spec(workload)["containers"][0]["image"] = "app:2"
    return _apply(*chosen)


def new_size(random: Random, cluster: Cluster) -> Change:
    workload = _workload(random, cluster, *ROLLING)
    set_cpu(workload, random.choice((50, 900, 1500, 2400, 8000)))
    return _apply(workload)


def new_replicas(random: Random, cluster: Cluster) -> Change:
    workload = _workload(random, cluster, "StatefulSet")
    workload["spec"]["replicas"] = max(0, workload["spec"]["replicas"] + random.choice((-4, -1, 1, 2, 5)))
    return _apply(workload)


def new_node_selector(random: Random, cluster: Cluster) -> Change:
    workload = _workload(random, cluster, *ROLLING)
    pod_spec(workload)["nodeSelector"] = {"disk": random.choice(("ssd", "hdd", "tape"))}
    return _apply(workload)


def new_selector(random: Random, cluster: Cluster) -> Change | None:
    """A Deployment's selector is immutable, so the server refuses that change."""
    if random.random() < 0.2:
        workload = _workload(random, cluster)
        workload["spec"]["selector"] = {"matchLabels": {"app": "other"}}
        workload["spec"]["template"]["metadata"] = {"labels": {"app": "other"}}
        return _apply(workload)
    service = _pick(random, cluster, "Service")
    if service is None:
        return None
    service["spec"]["selector"] = {"app": random.choice(("typo", name_of(_workload(random, cluster, *ROLLING))))}
    return _apply(service)


def new_reference(random: Random, cluster: Cluster) -> Change:
    """The ConfigMap or the ServiceAccount may be missing."""
    workload = _workload(random, cluster, *ROLLING)
    if random.random() < 0.3:
        pod_spec(workload)["serviceAccountName"] = "missing"
        return _apply(workload)
    pod_spec(workload)["containers"][0]["envFrom"] = [{"configMapRef": {"name": "more"}}]
    return _apply(*random.choice(([], [manifest("ConfigMap", "more", data={"a": "b"})])), workload)


def new_workload(random: Random, cluster: Cluster) -> Change:
    *storage, workload = generate_workload(random, cluster, random.choice(WORKLOAD_KINDS[:4]), "new")
    set_cpu(workload, random.choice((200, 1200, 2500)))
    return _apply(*storage, workload)


def urgent_workload(random: Random, cluster: Cluster) -> Change:
    *storage, workload = generate_workload(random, cluster, "Deployment", "new")
    largest = max(int(node["status"]["capacity"]["cpu"].removesuffix("m")) for node in cluster.all("Node"))
    set_cpu(workload, largest - random.choice((200, 500, 900)))
    pod_spec(workload)["priorityClassName"] = "high"
    workload["spec"]["replicas"] = min(workload["spec"]["replicas"], 2)
    return _apply(*storage, workload)


def growth_under_quota(random: Random, cluster: Cluster) -> Change | None:
    if not cluster.all("ResourceQuota"):
        return None
    workload = _workload(random, cluster, "StatefulSet")
    workload["spec"]["replicas"] += random.randint(1, 4)
    return _apply(workload)


def delete_workload(random: Random, cluster: Cluster) -> Change:
    workload = _workload(random, cluster, *WORKLOAD_KINDS)
    cascade = random.choice(("background", "background", "foreground", "orphan"))
    return Change(("delete", workload["kind"].lower(), name_of(workload), f"--cascade={cascade}"))


def delete_pods(random: Random, cluster: Cluster) -> Change:
    return Change(("delete", "pods", "-l", f"app={name_of(_workload(random, cluster, *ROLLING))}"))


def delete_claim(random: Random, cluster: Cluster) -> Change | None:
    """Alone, the claim waits for its pod. With its workload, it goes."""
    owners = [each for each in cluster.all("StatefulSet") if "volumeClaimTemplates" in each["spec"]]
    if not owners:
        return None
    name = name_of(random.choice(owners))
    return Change(("delete", f"pvc/data-{name}-0", *random.choice(([], [f"statefulset/{name}"]))))


def delete_namespace(random: Random, cluster: Cluster) -> Change:
    return Change(("delete", "namespace", cluster.namespace))


def delete_other(random: Random, cluster: Cluster) -> Change | None:
    item = _pick(random, cluster, random.choice(("ConfigMap", "Service", "Service")))
    return item and Change(("delete", item["kind"].lower(), name_of(item)))


def drain(random: Random, cluster: Cluster) -> Change:
    """Without --force, a bare pod makes it fail."""
    force = ["--force"] if random.random() < 0.8 else []
    return Change(("drain", name_of(random.choice(cluster.all("Node"))), "--ignore-daemonsets", *force))


def lose(random: Random, cluster: Cluster) -> Change:
    nodes = random.sample(cluster.all("Node"), random.choice((1, 1, 1, 2)))
    return Change(("lose", *map(name_of, nodes)))


CHANGES: tuple[Callable[[Random, Cluster], Change | None], ...] = (
    new_image, drain, new_size, lose, new_replicas, delete_workload, urgent_workload, new_selector, drain, delete_claim,
    new_node_selector, new_workload, lose, delete_namespace, new_reference, growth_under_quota, drain, delete_other,
    new_image, delete_pods,
)  # fmt: skip
