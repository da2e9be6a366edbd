"""The node's limits on the size of a pod. The API accepts a larger pod, but its containers do not start."""

import json
from typing import TYPE_CHECKING

from knarr.conventions.pod_causes import share_message

from ..pools import Pools
from .podspec import every_container, object_references

if TYPE_CHECKING:
    from . import v1

REASON = "NodeLimitExceeded"
CONTAINERS_MAX = 250
INIT_CONTAINERS_MAX = 100
"""This limit is lower, because the whole pod status is recomputed after each init container."""
VOLUMES_MAX = 1000
MOUNTS_MAX = 10_000
REFERENCES_MAX = 1000
TOKENS_MAX = 100
CERTIFICATES_MAX = 32
WORKER_BYTES = 32 << 10


def memory_bytes(pod: v1.Pod) -> int:
    """Estimate the memory of a pod and its worker. Scanning the pod's JSON is much faster than walking the object."""
    text = json.dumps(pod)
    return WORKER_BYTES + len(text) + 200 * text.count("{") + 80 * (text.count(",") + text.count("["))


class PodSize:
    """Counts a pod's parts. `excess` describes the limit that the pod exceeds, or is ""."""

    def __init__(self, pod: v1.Pod) -> None:
        self._holder = pod["metadata"]["namespace"], pod["metadata"]["uid"]
        containers, volumes = every_container(pod), pod["spec"].get("volumes") or ()
        mounts = [mount for container in containers for mount in container.get("volumeMounts") or ()]
        sources = [source for volume in volumes for source in (volume.get("projected") or {}).get("sources") or ()]
        self.references = object_references(pod)
        counts = (
            ("containers", len(containers), CONTAINERS_MAX),
            ("init containers", len(pod["spec"].get("initContainers") or ()), INIT_CONTAINERS_MAX),
            ("volumes", len(volumes), VOLUMES_MAX),
            ("volume mounts", len(mounts), MOUNTS_MAX),
            ("ConfigMaps and Secrets", sum(kind != "RuntimeClass" for kind, _ in self.references), REFERENCES_MAX),
            ("projected tokens", sum("serviceAccountToken" in source for source in sources), TOKENS_MAX),
            ("projected certificates", sum("podCertificate" in source for source in sources), CERTIFICATES_MAX),
        )
        beyond = (f"the pod has {count} {what}; the limit is {limit}" for what, count, limit in counts if count > limit)
        self.excess = next(beyond, "")
        if self.excess:  # Ephemeral containers will not start, so skip the objects that they refer to.
            self.references = object_references({**pod, "spec": {**pod["spec"], "ephemeralContainers": []}})
        self._containers = len(containers)
        self._host_mounts = len(volumes) + sum("subPath" in mount or "subPathExpr" in mount for mount in mounts)

    def reserve(self, pools: Pools) -> str:
        """Reserve all of the pod's containers and mounts in its namespace's shares. Returns the error, or ""."""
        if self.excess:
            return self.excess
        namespace, uid = self._holder
        needs = ("containers", pools.containers, self._containers), ("mounts", pools.mounts, self._host_mounts)
        for what, pool, amount in needs:
            if not pool.fits(namespace, amount - pool.held(namespace, uid)):
                return share_message(f"{what} (at most {pool.share})")
        self.adopt(pools)
        return ""

    def adopt(self, pools: Pools) -> None:
        """Count a started pod against its namespace's shares, even if it exceeds them. A pod over the node's size
        limits is not counted, because it would keep all other pods of its namespace from starting."""
        if not self.excess:
            pools.containers.set(*self._holder, self._containers)
            pools.mounts.set(*self._holder, self._host_mounts)

    def release(self, pools: Pools) -> None:
        pools.containers.set(*self._holder, 0)
        pools.mounts.set(*self._holder, 0)
