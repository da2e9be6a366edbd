"""What is done to both clusters. Each scenario is a coroutine over an empty namespace; a comment says what it is about
where its name does not."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from knarr import Client

from tests.support.migrations import migration_of, storing, versioned_definition

Object = dict[str, Any]
ENDS = {"knarr.dev/exit-code": "0", "knarr.dev/exit-after": "0.2"}
FAILS = {"knarr.dev/exit-code": "3", "knarr.dev/exit-after": "0.2"}
SECONDS = 60.0


class Space:
    """A namespace and a client of it."""

    def __init__(self, client: Client, namespace: str) -> None:
        self.client = client
        self.namespace = namespace

    async def apply(self, *items: Object) -> None:
        for item in items:
            await self.client.apply(item)

    async def patch(self, target: str, patch: Any, subresource: str = "") -> None:
        await self.client.patch(target, patch, subresource=subresource)

    async def wait(self, target: str, condition: Any) -> Any:
        return await self.client.wait(target, condition, timeout=SECONDS)

    async def gone(self, target: str) -> None:
        await self.client.wait(target, "delete", timeout=SECONDS)

    async def note(self, name: str, value: Any) -> None:
        """Keep a passing state, or one outside the namespace, for the comparison."""
        await self.apply(configmap(name) | {"data": {"value": json.dumps(value, sort_keys=True, indent=1)}})

    async def count(self, kind: str, number: int, labels: Mapping[str, str] | None = None) -> list[Any]:
        """Wait until there are so many."""
        end = asyncio.get_running_loop().time() + SECONDS
        while len(found := await self.client.list(kind, labels=labels)) != number:
            if asyncio.get_running_loop().time() > end:
                raise TimeoutError(f"{len(found)} {kind}, not {number}")
            await asyncio.sleep(0.1)
        return found


def template(annotations: Mapping[str, str] | None = None, app: str = "web", **spec: Any) -> Object:
    metadata: Object = {"labels": {"app": app}} | ({"annotations": dict(annotations)} if annotations else {})
    return {"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "one"}]} | spec}


def workload(kind: str, name: str = "web", **spec: Any) -> Object:
    given = {"selector": {"matchLabels": {"app": "web"}}, "template": template()} | spec
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": given}


def pod(name: str, labels: Mapping[str, str] | None = None, **spec: Any) -> Object:
    body = {"containers": [{"name": "c", "image": "one"}]} | spec
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": dict(labels or {})}, "spec": body}


def job(name: str, annotations: Mapping[str, str] | None = ENDS, **spec: Any) -> Object:
    given = {"template": template(annotations, restartPolicy="Never")} | spec
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": given}


def configmap(name: str, **metadata: Any) -> Object:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name} | metadata}


NOWHERE = {"spec": {"template": {"spec": {"nodeSelector": {"no": "where"}}}}}
IMAGE = {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "two"}]}}}}


def rolled_out(item: Any) -> bool:
    """A Deployment whose change has reached every pod."""
    status, wanted = item.status, item.spec.replicas
    counts = [status.get(key, 0) for key in ("replicas", "updatedReplicas", "availableReplicas")]
    return status.get("observedGeneration") == item.metadata.generation and counts == [wanted] * 3


async def deployment(at: Space) -> None:
    await at.apply(workload("Deployment", replicas=3))
    await at.wait("deployment/web", rolled_out)
    await at.patch("deployment/web", IMAGE)
    await at.wait("deployment/web", rolled_out)
    await at.client.scale("deployment/web", 5)
    await at.wait("deployment/web", rolled_out)


async def deployment_back(at: Space) -> None:
    """A rollout that is taken back uses the first ReplicaSet again."""
    await deployment(at)
    await at.patch("deployment/web", {"spec": {"template": {"spec": template()["spec"]}}})
    await at.wait("deployment/web", rolled_out)


async def deployment_recreate(at: Space) -> None:
    await at.apply(workload("Deployment", replicas=2, strategy={"type": "Recreate"}))
    await at.wait("deployment/web", rolled_out)
    await at.patch("deployment/web", IMAGE)
    await at.wait("deployment/web", rolled_out)


async def deployment_stuck(at: Space) -> None:
    """New pods find no node: a part of the old ones stays, and the deadline passes."""
    await at.apply(workload("Deployment", replicas=4, progressDeadlineSeconds=3))
    await at.wait("deployment/web", rolled_out)
    await at.patch("deployment/web", NOWHERE)
    await at.wait("deployment/web", "condition=Progressing=False")


async def deployment_paused(at: Space) -> None:
    await at.apply(workload("Deployment", replicas=2))
    await at.wait("deployment/web", rolled_out)
    await at.patch("deployment/web", {"spec": {"paused": True}})
    await at.patch("deployment/web", IMAGE)
    await at.client.scale("deployment/web", 3)
    await at.count("pods", 3)


async def deployment_history(at: Space) -> None:
    """Old ReplicaSets go beyond revisionHistoryLimit."""
    await at.apply(workload("Deployment", replicas=1, revisionHistoryLimit=1))
    for image in ("two", "three", "four"):
        await at.wait("deployment/web", rolled_out)
        containers = [{"name": "c", "image": image}]
        await at.patch("deployment/web", {"spec": {"template": {"spec": {"containers": containers}}}})
    await at.wait("deployment/web", rolled_out)
    await at.count("replicasets", 2)


async def replicaset(at: Space) -> None:
    """It takes over a pod that fits, and lets go one that no longer does."""
    await at.apply(pod("found", {"app": "web"}))
    await at.wait("pod/found", "condition=Ready")  # A controller that has not seen it yet would create one too many.
    await at.apply(workload("ReplicaSet", replicas=2))
    await at.wait("replicaset/web", "jsonpath={.status.readyReplicas}=2")
    await at.patch("pod/found", {"metadata": {"labels": {"app": "other"}}})
    await at.count("pods", 3)


async def replicaset_refused(at: Space) -> None:
    """Its pods cannot be made: their account does not exist."""
    await at.apply(workload("ReplicaSet", replicas=1, template=template(serviceAccountName="nobody")))
    await at.wait("replicaset/web", "condition=ReplicaFailure")


async def replicationcontroller(at: Space) -> None:
    spec = {"replicas": 2, "selector": {"app": "web"}, "template": template()}
    await at.apply({"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "web"}, "spec": spec})
    await at.wait("rc/web", "jsonpath={.status.readyReplicas}=2")
    await at.client.scale("rc/web", 1)
    await at.count("pods", 1)


async def statefulset(at: Space) -> None:
    await at.apply(workload("StatefulSet", replicas=3, serviceName="web"))
    await at.wait("statefulset/web", "jsonpath={.status.readyReplicas}=3")
    partition = {"type": "RollingUpdate", "rollingUpdate": {"partition": 2}}
    await at.patch("statefulset/web", {"spec": IMAGE["spec"] | {"updateStrategy": partition}})
    await at.wait("statefulset/web", lambda item: item.status.get("updatedReplicas") == 1)
    await at.wait("pod/web-2", "condition=Ready")
    await at.client.scale("statefulset/web", 4)
    await at.wait("statefulset/web", "jsonpath={.status.readyReplicas}=4")


async def statefulset_updated(at: Space) -> None:
    await at.apply(workload("StatefulSet", replicas=2, podManagementPolicy="Parallel", ordinals={"start": 3}))
    await at.wait("statefulset/web", "jsonpath={.status.readyReplicas}=2")
    await at.patch("statefulset/web", IMAGE)

    def updated(item: Any) -> bool:
        status = item.status
        return status.get("currentRevision") == status.updateRevision and status.get("readyReplicas") == 2

    await at.wait("statefulset/web", lambda item: item.status.observedGeneration == 2 and updated(item))


async def statefulset_claims(at: Space) -> None:
    """Claims that go with their pods when it is scaled down."""
    access = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    claim = {"metadata": {"name": "data"}, "spec": access}
    policy = {"whenScaled": "Delete", "whenDeleted": "Retain"}
    given = {"volumeClaimTemplates": [claim], "persistentVolumeClaimRetentionPolicy": policy}
    await at.apply(workload("StatefulSet", replicas=2, **given))
    await at.wait("statefulset/web", "jsonpath={.status.readyReplicas}=2")
    await at.client.scale("statefulset/web", 1)
    await at.gone("pvc/data-web-1")


async def daemonset(at: Space) -> None:
    await at.apply(workload("DaemonSet"))
    await at.wait("daemonset/web", "jsonpath={.status.numberReady}=3")
    await at.patch("daemonset/web", IMAGE)
    await at.wait("daemonset/web", lambda item: item.status.get("updatedNumberScheduled") == 3)
    await at.wait("daemonset/web", "jsonpath={.status.numberAvailable}=3")


async def daemonset_surge(at: Space) -> None:
    surge = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    await at.apply(workload("DaemonSet", updateStrategy=surge, template=template(tolerations=[{"operator": "Exists"}])))
    await at.wait("daemonset/web", "jsonpath={.status.numberReady}=3")
    await at.patch("daemonset/web", IMAGE)
    await at.wait("daemonset/web", lambda item: item.status.get("updatedNumberScheduled") == 3)
    await at.count("pods", 3)


async def job_done(at: Space) -> None:
    await at.apply(job("work", completions=3, parallelism=2))
    await at.wait("job/work", "condition=Complete")


async def job_indexed(at: Space) -> None:
    await at.apply(job("work", completions=3, parallelism=3, completionMode="Indexed"))
    await at.wait("job/work", "condition=Complete")


async def job_fails(at: Space) -> None:
    await at.apply(job("work", FAILS, backoffLimit=0))
    await at.wait("job/work", "condition=Failed")


async def job_index_fails(at: Space) -> None:
    limits = {"backoffLimitPerIndex": 0, "maxFailedIndexes": 2}
    await at.apply(job("work", FAILS, completions=2, parallelism=2, completionMode="Indexed", **limits))
    await at.wait("job/work", "condition=Failed")


async def job_gives_up(at: Space) -> None:
    """Its failure policy ends it at once."""
    rule = {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [3]}}
    await at.apply(job("work", FAILS, podFailurePolicy={"rules": [rule]}))
    await at.wait("job/work", "condition=Failed")


async def job_late(at: Space) -> None:
    await at.apply(job("work", None, activeDeadlineSeconds=1, parallelism=2))
    await at.wait("job/work", "condition=Failed")


async def job_success_policy(at: Space) -> None:
    policy = {"rules": [{"succeededCount": 1}]}
    await at.apply(job("work", completions=2, parallelism=1, completionMode="Indexed", successPolicy=policy))
    await at.wait("job/work", "condition=Complete")


async def job_suspended(at: Space) -> None:
    await at.apply(job("work", None, parallelism=2))
    await at.wait("job/work", "jsonpath={.status.ready}=2")
    await at.patch("job/work", {"spec": {"suspend": True}})
    await at.wait("job/work", "condition=Suspended")
    await at.count("pods", 0)


async def job_ttl(at: Space) -> None:
    await at.apply(job("work", ttlSecondsAfterFinished=0))
    await at.gone("job/work")
    await at.count("pods", 0)


async def cronjob(at: Space) -> None:
    """A Job that does not end keeps the next one from beginning."""
    spec = {"schedule": "@every 2s", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": job("x", None)["spec"]}}
    await at.apply({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "often"}, "spec": spec})
    await at.count("pods", 1)
    await at.patch("cronjob/often", {"spec": {"suspend": True}})


async def budget(at: Space) -> None:
    spec = {"minAvailable": "50%", "selector": {"matchLabels": {"app": "web"}}}
    given = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": spec}
    await at.apply(workload("Deployment", replicas=3), given)
    await at.wait("deployment/web", rolled_out)
    await at.wait("pdb/web", "jsonpath={.status.disruptionsAllowed}=1")
    await at.client.evict((await at.client.list("pods"))[0])
    await at.wait("deployment/web", rolled_out)


async def budget_alone(at: Space) -> None:
    """Its pods have no controller, so nobody says how many there should be."""
    spec = {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}}
    given = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": spec}
    await at.apply(pod("one", {"app": "web"}), given)
    await at.wait("pdb/web", "condition=DisruptionAllowed=False")


async def quota(at: Space) -> None:
    hard = {"pods": "2", "configmaps": "3", "requests.cpu": "1", "count/deployments.apps": "5"}
    await at.apply(
        {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "all"}, "spec": {"hard": hard}},
        workload("Deployment", replicas=3, template=template() | {"spec": limited()}),
    )
    await at.count("pods", 2)
    await at.wait("resourcequota/all", lambda item: item.status.get("used", {}).get("pods") == "2")
    await at.wait("deployment/web", "condition=ReplicaFailure")


def limited() -> Object:
    return {"containers": [{"name": "c", "image": "one", "resources": {"requests": {"cpu": "100m"}}}]}


async def services(at: Space) -> None:
    """Named ports, a pod that is not ready, a headless service, and endpoints made by hand."""
    ports = [{"name": "http", "containerPort": 8080}]
    container = {"name": "c", "image": "one", "ports": ports}
    await at.apply(
        pod("one", {"app": "web"}, containers=[container], hostname="one", subdomain="head"),
        pod("lost", {"app": "web"}, containers=[container], nodeSelector={"no": "where"}),
        service("web", ports=[{"port": 80, "targetPort": "http"}]),
        service("head", clusterIP="None", ports=[{"port": 80, "name": "a"}, {"port": 81, "name": "b"}]),
        service("hand", selector=None, ports=[{"port": 80}]),
        {
            "apiVersion": "v1",
            "kind": "Endpoints",
            "metadata": {"name": "hand"},
            "subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80}]}],
        },
    )
    await at.wait("pod/one", "condition=Ready")
    await at.count("endpointslices", 3)


def service(name: str, **spec: Any) -> Object:
    given = {"selector": {"app": "web"}} | spec
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": given}


async def owners(at: Space) -> None:
    """Dependents in three generations; one that has another living owner; an owner that never was."""
    made = await at.client.create([configmap("first"), configmap("other")])
    first, other = (owner(each) for each in made)
    second = await at.client.create(configmap("second", ownerReferences=[first]))
    await at.apply(
        configmap("third", ownerReferences=[owner(second)]),
        configmap("shared", ownerReferences=[first, other]),
        configmap("lost", ownerReferences=[other | {"name": "never", "uid": "00000000-0000-4000-8000-000000000000"}]),
    )
    await at.client.delete("configmap/first")
    for name in ("second", "third", "lost"):
        await at.gone(f"configmap/{name}")


def owner(item: Any) -> Object:
    return {"apiVersion": item.apiVersion, "kind": item.kind, "name": item.metadata.name, "uid": item.metadata.uid}


async def owners_foreground(at: Space) -> None:
    """The owner waits for a dependent that blocks it and has a finalizer."""
    first = await at.client.create(configmap("first"))
    blocks = owner(first) | {"blockOwnerDeletion": True}
    await at.apply(configmap("held", ownerReferences=[blocks], finalizers=["example.com/held"]))
    await at.client.delete("configmap/first", propagation="Foreground")
    await at.wait("configmap/held", lambda item: item.metadata.get("deletionTimestamp"))


async def owners_orphan(at: Space) -> None:
    await at.apply(workload("Deployment", replicas=1))
    await at.wait("deployment/web", rolled_out)
    await at.client.delete("deployment/web", propagation="Orphan")
    await at.gone("deployment/web")
    await at.count("replicasets", 1)


async def owner_cycle(at: Space) -> None:
    first = await at.client.create(configmap("first"))
    second = await at.client.create(configmap("second", ownerReferences=[owner(first)]))
    await at.patch("configmap/first", {"metadata": {"ownerReferences": [owner(second)]}})
    await at.client.delete("configmap/first", propagation="Background")
    await at.gone("configmap/second")


async def namespace_ends(at: Space) -> None:
    """A namespace whose last object has a finalizer says what it waits for."""
    name = f"{at.namespace}-2"
    await at.client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
    await at.client.create(configmap("held", finalizers=["example.com/held"]), namespace=name)
    await at.client.wait("serviceaccount/default", "create", namespace=name)
    await at.client.delete(f"namespace/{name}")
    said = await at.wait(f"namespace/{name}", "condition=NamespaceFinalizersRemaining")
    conditions = [[each[key] for key in ("type", "status", "reason", "message")] for each in said.status.conditions]
    await at.apply(configmap("said") | {"data": {"conditions": "\n".join(" ".join(each) for each in conditions)}})
    await at.client.patch("configmap/held", {"metadata": {"finalizers": None}}, namespace=name)
    await at.gone(f"namespace/{name}")


async def accounts(at: Space) -> None:
    """The default account and the root certificate come back."""
    for target in ("serviceaccount/default", "configmap/kube-root-ca.crt"):
        await at.wait(target, "create")
        await at.client.delete(target)
        await at.wait(target, "create")
    await at.patch("configmap/kube-root-ca.crt", {"data": {"ca.crt": "wrong"}})
    await at.wait("configmap/kube-root-ca.crt", lambda item: item.data["ca.crt"] != "wrong")


async def claims(at: Space) -> None:
    """A claim that chose its volume, one that nothing fits, and one that a pod still uses."""
    name = f"{at.namespace}-volume"
    size, modes = {"storage": "1Gi"}, ["ReadWriteOnce"]
    volume = {"capacity": size, "accessModes": modes, "hostPath": {"path": "/tmp"}, "storageClassName": "hand"}
    claim = {"accessModes": modes, "resources": {"requests": size}, "storageClassName": "hand"}
    await at.client.create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": volume})
    await at.apply(claimed("bound", claim | {"volumeName": name}))
    await at.wait("pvc/bound", "jsonpath={.status.phase}=Bound")
    await at.apply(claimed("waits", claim | {"resources": {"requests": {"storage": "2Gi"}}}))
    used = {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "bound"}}]}
    await at.apply(pod("user", **used))
    await at.wait("pod/user", "condition=Ready")
    await at.wait("pvc/bound", "condition=Unused=False")  # It no longer changes once the claim is deleted.
    await at.client.delete("pvc/bound")


def claimed(name: str, spec: Object) -> Object:
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


async def ephemeral_volume(at: Space) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    await at.apply(pod("user", volumes=[{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]))
    await at.wait("pod/user", "condition=Ready")


async def job_orphaned(at: Space) -> None:
    """The finalizers of a Job's pods do not outlive it."""
    await at.apply(job("work", None))
    await at.count("pods", 1)
    await at.client.delete("job/work", propagation="Background")
    await at.count("pods", 0)


async def statefulset_max_unavailable(at: Space) -> None:
    """New pods find no node, so the update stops at its limit."""
    strategy = {"rollingUpdate": {"maxUnavailable": "50%"}}
    await at.apply(workload("StatefulSet", replicas=5, podManagementPolicy="Parallel", updateStrategy=strategy))
    await at.wait("statefulset/web", "jsonpath={.status.readyReplicas}=5")
    await at.patch("statefulset/web", NOWHERE)
    await at.wait("statefulset/web", "jsonpath={.status.updatedReplicas}=2")


async def statefulset_repaired(at: Space) -> None:
    """A parallel set replaces its stuck pods by itself."""
    await statefulset_max_unavailable(at)
    await at.patch("statefulset/web", {"spec": {"template": {"spec": {"nodeSelector": None}}}})
    await at.wait("statefulset/web", "jsonpath={.status.readyReplicas}=5")


async def job_changed_while_suspended(at: Space) -> None:
    await job_suspended(at)
    await at.patch("job/work", {"spec": {"template": {"spec": limited() | {"tolerations": [{"operator": "Exists"}]}}}})
    await at.patch("job/work", {"spec": {"suspend": False}})
    await at.wait("job/work", "jsonpath={.status.ready}=2")


async def claim_unused(at: Space) -> None:
    await at.apply(claimed("data", {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}))
    await at.apply(pod("user", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]))
    await at.wait("pvc/data", "condition=Unused=False")
    await at.client.delete("pod/user")
    await at.wait("pvc/data", "condition=Unused")


def autoscaler(metric: str, **spec: Any) -> Object:
    external = {"metric": {"name": metric}, "target": {"type": "Value", "value": "1"}}
    target = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web"}
    spec |= {"scaleTargetRef": target, "minReplicas": 0, "metrics": [{"type": "External", "external": external}]}
    return {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": spec,
    }


async def autoscaler_zero(at: Space) -> None:
    """Down to zero by an external metric, and up again."""
    await at.apply(workload("ReplicaSet", replicas=1))
    await at.wait("replicaset/web", "jsonpath={.status.readyReplicas}=1")
    for generation, (metric, pods) in enumerate((("idle", 0), ("busy", 2)), 1):
        await at.apply(autoscaler(metric, maxReplicas=2, behavior={"scaleDown": {"stabilizationWindowSeconds": 0}}))
        await at.note(
            metric, (await at.wait("hpa/web", f"jsonpath={{.status.observedGeneration}}={generation}")).status
        )
        await at.count("pods", pods)


async def autoscaler_limits(at: Space) -> None:
    """Its target is above the maximum, and then a user scales it to zero, where it stays."""
    await at.apply(workload("ReplicaSet", replicas=2))
    await at.count("pods", 2)
    await at.apply(autoscaler("missing", maxReplicas=1))
    await at.note("limited", (await at.wait("hpa/web", "condition=ScaledToZero=False")).status)
    await at.client.scale("replicaset/web", 0)
    await at.patch("hpa/web", {"spec": {"maxReplicas": 2}})
    await at.note("disabled", (await at.wait("hpa/web", "jsonpath={.status.observedGeneration}=2")).status)


async def storage_migration(at: Space) -> None:
    name = "crd/things.example.com"
    await at.client.create(versioned_definition("things"))
    await at.wait(name, "condition=Established")
    first = await at.client.create({"apiVersion": "example.com/v1", "kind": "Things", "metadata": {"name": "first"}})
    await at.client.patch(name, {"spec": storing("v2")}, type="merge")
    await at.client.create(migration_of("things"))
    await at.wait("storageversionmigration/things", lambda item: item.status.get("resourceVersion"))
    # Kubernetes' migrator waits until its cache has a change that is newer than the migration.
    await at.client.create({"apiVersion": "example.com/v1", "kind": "Things", "metadata": {"name": "second"}})
    await at.note(
        "migration", (await at.wait("storageversionmigration/things", "condition=Running=False")).status.conditions
    )
    await at.note("definition", (await at.client.get(name)).status)
    await at.note(
        "rewritten", (await at.client.get("things/first")).metadata.resourceVersion != first.metadata.resourceVersion
    )


ALL: dict[str, Callable[[Space], Awaitable[None]]] = {
    scenario.__name__.replace("_", "-"): scenario
    for scenario in (
        deployment, deployment_back, deployment_recreate, deployment_stuck, deployment_paused, deployment_history,
        replicaset, replicaset_refused, replicationcontroller, statefulset, statefulset_updated, statefulset_claims,
        daemonset, daemonset_surge, job_done, job_indexed, job_fails, job_index_fails, job_gives_up, job_late,
        job_success_policy, job_suspended, job_ttl, job_orphaned, cronjob, budget, budget_alone, quota, services,
        owners, owners_foreground, owners_orphan, owner_cycle, namespace_ends, accounts, claims, ephemeral_volume,
        statefulset_max_unavailable, statefulset_repaired, job_changed_while_suspended, claim_unused,
        autoscaler_zero, autoscaler_limits, storage_migration,
    )
}  # fmt: skip
