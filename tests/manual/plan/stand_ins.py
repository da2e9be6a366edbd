"""Stands in for the kubelets, and for the provisioner of zonal disks."""

import asyncio
import itertools
from collections.abc import Awaitable
from contextlib import suppress
from datetime import UTC, datetime

from knarr.client.errors import AlreadyExists, Conflict, Invalid, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Preconditions, Resource

from tests.manual.plan.clusters import CLASSES, DRIVER, FINISHES, ZONE, Object, manifest, name_of, only_where
from tests.manual.plan.view import RESOURCES, View, is_deleted, phase_of, uid_of

PODS, VOLUMES = RESOURCES["Pod"], RESOURCES["PersistentVolume"]
LEASES = Resource("coordination.k8s.io", "v1", "leases", "Lease")
HEARTBEAT_SECONDS = 5.0
SOURCES = {"configMapRef": "ConfigMap", "secretRef": "Secret"}


class StandIns:
    """lost: the nodes that have stopped working. jobs_finish: False during a change, as a plan assumes."""

    def __init__(self, http: HttpClient, view: View) -> None:
        self.lost: set[str] = set()
        self.jobs_finish = True
        self._http = http
        self._view = view
        self._addresses = itertools.cycle(range(1, 250))

    async def send_heartbeats(self) -> None:
        while True:
            for name in self._view.objects["Node"].keys() - self.lost:
                spec = {"renewTime": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")}
                lease = {"apiVersion": LEASES.api_version, "kind": "Lease", "metadata": {"name": name}, "spec": spec}
                await self._http.apply(LEASES, name, lease, "kube-node-lease", field_manager="kubelet")
            await asyncio.sleep(HEARTBEAT_SECONDS)

    async def work(self) -> bool:
        """Do what is due, and return whether anything was. A pod takes longer to start than another takes to stop."""
        due = [*self._volume_work(), *self._stops()] or self._starts()
        for write in due:
            # A controller has deleted or replaced the object meanwhile, or the view lags behind an earlier write.
            with suppress(NotFound, Conflict, Invalid, AlreadyExists):
                await write
        return bool(due)

    def _pods(self) -> list[Object]:
        working = self._view.objects["Node"].keys() - self.lost
        return [pod for pod in self._view.all("Pod") if pod["spec"].get("nodeName") in working]

    def _stops(self) -> list[Awaitable[object]]:
        return [self._stop(pod) for pod in self._pods() if pod["metadata"].get("deletionGracePeriodSeconds")]

    def _starts(self) -> list[Awaitable[object]]:
        waiting = [pod for pod in self._pods() if phase_of(pod) == "Pending" and not is_deleted(pod)]
        return [self._start(pod) for pod in waiting if self._has_sources(pod) and not self._waits_for_disk(pod)]

    def _has_sources(self, pod: Object) -> bool:
        sources = [each for source in pod["spec"]["containers"][0].get("envFrom", ()) for each in source.items()]
        return all(self._view.get(SOURCES[key], reference["name"]) for key, reference in sources)

    def _waits_for_disk(self, pod: Object) -> bool:
        """A disk stays attached to the node of a running pod, even if that node is lost."""
        running = (each for each in self._view.all("Pod") if phase_of(each) == "Running")
        return any(
            _claims(pod) & _claims(each) for each in running if each["spec"]["nodeName"] != pod["spec"]["nodeName"]
        )

    async def _start(self, pod: Object) -> None:
        finishes = self.jobs_finish and pod["spec"]["containers"][0]["image"] == FINISHES
        await self._report(pod, "Succeeded" if finishes else "Running", podIP=f"10.245.0.{next(self._addresses)}")

    async def _stop(self, pod: Object) -> None:
        if phase_of(pod) in ("Pending", "Running"):
            await self._report(pod, "Failed")
        same = Preconditions(uid=uid_of(pod))
        await self._http.delete(PODS, name_of(pod), pod["metadata"]["namespace"], grace_period=0, preconditions=same)

    async def _report(self, pod: Object, phase: str, **fields: str) -> None:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": str(phase == "Running"), "lastTransitionTime": now}
        status = {"phase": phase, "conditions": [ready], "startTime": pod["status"].get("startTime", now), **fields}
        patch = {"metadata": {"uid": uid_of(pod)}, "status": status}
        namespace = pod["metadata"]["namespace"]
        await self._http.patch(PODS, name_of(pod), patch, namespace, type="strategic", subresource="status")

    def _volume_work(self) -> list[Awaitable[object]]:
        work: list[Awaitable[object]] = []
        for claim in self._view.all("PersistentVolumeClaim"):
            chosen = claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node", "")
            node = self._view.get("Node", chosen)
            if node and phase_of(claim) == "Pending" and not self._view.get("PersistentVolume", _volume_name(claim)):
                work.append(self._http.create(VOLUMES, _volume(claim, node)))
        for volume in self._view.all("PersistentVolume"):
            is_due = phase_of(volume) == "Released" and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
            if is_due and not is_deleted(volume):
                work.append(self._http.delete(VOLUMES, name_of(volume)))
        return work


def _claims(pod: Object) -> set[str]:
    volumes = pod["spec"].get("volumes", ())
    return {each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each}


def _volume_name(claim: Object) -> str:
    return f"{claim['metadata']['namespace']}-{name_of(claim)}"


def _volume(claim: Object, node: Object) -> Object:
    wanted = claim["spec"]
    spec = {
        "storageClassName": wanted["storageClassName"],
        "accessModes": wanted["accessModes"],
        "capacity": wanted["resources"]["requests"],
        "csi": {"driver": DRIVER, "volumeHandle": uid_of(claim)},
        "persistentVolumeReclaimPolicy": CLASSES[wanted["storageClassName"]]["reclaimPolicy"],
        "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
        "nodeAffinity": {"required": only_where(ZONE, node["metadata"]["labels"][ZONE])},
    }
    volume = manifest("PersistentVolume", _volume_name(claim), spec=spec)
    volume["metadata"]["annotations"] = {"pv.kubernetes.io/provisioned-by": DRIVER}
    return volume
