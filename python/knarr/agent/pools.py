"""The resource pools that the pods of a node share, and each namespace's share. Most pools have room for four shares.

All tasks of a pod's worker are charged to the pod's namespace, which knarr.kits.shares calls the tenant.
"""

from knarr.kits.shares import FairBudget, FairRate, FairSlots, FairThreads

USER_AGENT = "knarr-agent"
SHARES = 4
WATCHES_SHARE, WATCHES_MIN = 2000, 8
"""A namespace's maximum and guaranteed number of watches. The API server allows a node 10,000."""
CONTAINERS_PER_POD, MOUNTS_PER_POD, POD_BYTES = 10, 100, 600 << 10
"""A namespace's share is these amounts times the node's pod capacity. Linux allows 100,000 mounts."""


class Pools:
    """The node's shared resource pools, sized by the host's memory in bytes and the node's pod capacity."""

    def __init__(self, memory: int = 0, max_pods: int = 110) -> None:
        pods = max(max_pods, 110)
        self.watches = FairBudget(SHARES * WATCHES_SHARE, WATCHES_SHARE, WATCHES_MIN)
        self.object_bytes = _fair_budget(max(64 << 20, memory // 32))
        self.file_bytes = _fair_budget(max(256 << 20, memory // 16))
        self.pod_bytes = _fair_budget(max(pods * POD_BYTES, memory // 64))
        self.finished_pod_bytes = _fair_budget(16 << 20)
        self.pod_reads = slots(1)
        self.containers = _fair_budget(CONTAINERS_PER_POD * pods)
        self.mounts = _fair_budget(MOUNTS_PER_POD * pods)
        self.loop_seconds = FairRate(1 / SHARES, burst=2.0)
        self.creations = slots(8)
        self.probe_rate = FairRate(3 * pods, burst=10 * pods)
        self.network_probes = slots(256)
        self.exec_probes = slots(32)
        self.post_start_hooks, self.pre_stop_hooks = slots(3 * pods), slots(3 * pods)


def _fair_budget(share: int) -> FairBudget:
    return FairBudget(SHARES * share, share, share // 64)


def slots(share: int) -> FairSlots:
    return FairSlots(SHARES * share, share)


def threads(share: int, name: str) -> FairThreads:
    return FairThreads(SHARES * share, share, name)
