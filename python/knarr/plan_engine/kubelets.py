"""Stands in for all kubelets. It starts new pods and ends terminating pods, and leaves all other pods alone."""

from contextlib import suppress
from typing import Final

from knarr.client import resources
from knarr.client.protocol import Object
from knarr.conventions.pod_needs import pod_needs
from knarr.errors import Conflict, NotFound
from knarr.kits import clock
from knarr.kits.text.timestamps import format_time
from knarr.plan_engine.images import NodeImages, local_images
from knarr.plan_engine.inventory import Inventory
from knarr.plan_engine.needs import Needs
from knarr.plan_engine.records import Key, Pod, Ref
from knarr.planning.cleaning import unreachable_addresses
from knarr.planning.kinds import Coverage
from knarr.planning.snapshot import OBJECTS_MAX

_READ_BY_NODES: Final = ("ConfigMap", "Secret")
_CONDITIONS: Final = ("PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready")


class Kubelets:
    """The stand-in for all kubelets.

    Each method acts on the inventory's current state, and returns whether anything was changed.
    """

    def __init__(self, inventory: Inventory, coverage: Coverage, *, has_any_image: bool = False) -> None:
        self._inventory = inventory
        self._coverage = coverage
        self._needs = Needs(inventory, coverage)
        self._images = None if has_any_image else NodeImages(inventory)
        self._ended: set[str] = set()
        self._started = 0
        self.completing_jobs: set[Ref] = set()
        self.obstacles: dict[str, str] = {}  # Why a pod on a node does not start, by its uid.
        # Leave alone the existing pods that are still starting, because it is not known what holds them up. The
        # exception is a pod that lacks a ConfigMap, Secret or key.
        self._left_alone = {
            pod.uid
            for key, pod in inventory.state.pods.items()
            if pod.node
            and (pod.phase != "Pending" or not self._missing_configuration(inventory.get(resources.PODS, key) or {}))
        }

    def end_pods(self) -> bool:
        state = self._inventory.state
        leaving = [
            (key, pod)
            for key, pod in state.pods.items()
            if pod.is_terminating and pod.uid not in self._ended and state.node_state(pod.node) != "Unknown"
        ]
        for key, pod in leaving:
            self._ended.add(pod.uid)
            with suppress(NotFound, Conflict):
                if pod.owner and pod.owner.kind == "Job" and not pod.has_ended:
                    self._set_status(key, pod, {"phase": "Failed"})
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod.uid}}
                self._inventory.request("delete", resources.PODS, key, options)
        return bool(leaving)

    def start_pods(self) -> bool:
        state = self._inventory.state
        self._needs = Needs(self._inventory, self._coverage)
        waiting = [
            (key, pod)
            for key, pod in state.pods.items()
            if pod.phase == "Pending" and pod.is_live and pod.uid not in self._left_alone
        ]
        users = self._nodes_by_claim() if any(pod.claims for _, pod in waiting) else {}
        has_acted = False
        for key, pod in sorted(waiting):
            if state.node_state(pod.node) == "True" and (item := self._inventory.get(resources.PODS, key)):
                with suppress(NotFound, Conflict):
                    has_acted |= self._start(key, pod, item, users)
        return has_acted

    def complete_jobs(self) -> bool:
        pods = self._inventory.state.pods.items() if self.completing_jobs else ()
        done = [(key, pod) for key, pod in pods if pod.owner in self.completing_jobs and pod.is_ready]
        for key, pod in done:
            self._set_status(key, pod, {"phase": "Succeeded", "conditions": [{"type": "Ready", "status": "False"}]})
        return bool(done)

    def _start(self, key: Key, pod: Pod, item: Object, users: dict[Key, set[str]]) -> bool:
        obstacle = (
            self._missing_configuration(item)
            or self._unusable_claim(key[0], pod, users)
            or self._missing_image(item, pod.node)
        )
        if obstacle:
            self.obstacles[pod.uid] = obstacle
            return False
        self.obstacles.pop(pod.uid, None)
        self._started += 1
        addresses = unreachable_addresses(OBJECTS_MAX + self._started, self._coverage.has_ipv6)
        self._set_status(key, pod, _running_status(item, addresses))
        for claim in pod.claims:
            users.setdefault((key[0], claim), set()).add(pod.node)
        return True

    def _set_status(self, key: Key, pod: Pod, status: Object) -> None:
        body = {"metadata": {"uid": pod.uid}, "status": status}
        self._inventory.request("patch", resources.PODS, key, body, "status")

    def _missing_configuration(self, pod: Object) -> str:
        """Which ConfigMap, Secret or key the pod lacks, in the words of `why`."""
        if not pod:
            return ""
        needs = (each for each in pod_needs(pod["spec"]) if each.kind in _READ_BY_NODES and not each.is_for_pulls)
        return next((text for _, text in self._needs.unmet(pod["metadata"]["namespace"], needs)), "")

    def _missing_image(self, pod: Object, node_name: str) -> str:
        node = self._inventory.get(resources.NODES, ("", node_name)) if any(local_images(pod["spec"])) else None
        missing = self._images.missing(pod["spec"], node) if node and self._images else None
        if missing is None or not missing.is_certain:
            return ""
        return f"node {node_name} does not have the image {missing.name}, and {missing.why}"

    def _nodes_by_claim(self) -> dict[Key, set[str]]:
        """The nodes to which each claim's volume is attached."""
        users: dict[Key, set[str]] = {}
        for (namespace, _), pod in self._inventory.state.pods.items():
            for claim in pod.claims if pod.phase == "Running" else ():
                users.setdefault((namespace, claim), set()).add(pod.node)
        return users

    def _unusable_claim(self, namespace: str, pod: Pod, users: dict[Key, set[str]]) -> str:
        """Why a pod cannot use one of its claims.

        The check simulates CSI attachers: most volumes cannot attach to a second node until the pods that use them on
        the first node have ended.
        """
        state = self._inventory.state
        for name in pod.claims if self._coverage.has(resources.PERSISTENT_VOLUME_CLAIMS, namespace) else ():
            claim = state.claims.get((namespace, name))
            if claim is None:
                return f"PersistentVolumeClaim {name} does not exist"
            if claim.phase != "Bound" or claim.is_terminating:
                return f"PersistentVolumeClaim {name} is {'being deleted' if claim.is_terminating else 'not bound'}"
            volume = state.volumes.get(("", claim.volume))
            if volume and volume.exclusive_driver and users.get((namespace, name), set()) - {pod.node}:
                driver = self._inventory.get(resources.CSI_DRIVERS, ("", volume.exclusive_driver))
                if driver is None or driver["spec"].get("attachRequired", True):
                    return f"a volume cannot be attached: a pod on another node still uses the claim {name}"
        return ""


def _running_status(pod: Object, addresses: Object) -> Object:
    address = addresses["podIP"]
    now = format_time(clock.now())
    gates = [each["conditionType"] for each in pod["spec"].get("readinessGates", ())]
    running = {
        "ready": True,
        "started": True,
        "restartCount": 0,
        "imageID": "",
        "state": {"running": {"startedAt": now}},
    }
    return {
        "phase": "Running",
        "startTime": now,
        **addresses,
        "conditions": [{"type": each, "status": "True", "lastTransitionTime": now} for each in (*_CONDITIONS, *gates)],
        "containerStatuses": [
            running
            | {"name": each["name"], "image": each.get("image", ""), "containerID": f"copy://{address}/{number}"}
            for number, each in enumerate(pod["spec"]["containers"])
        ],
    }
