"""Gives each namespace a share of the kernel's table of tracked connections: 7/8 of what the others leave.

A connection counts for the local pod that opened it, or else for the local pod that received it. The kernel cannot
count by namespace cheaply, and a flood can fill the table between two checks. So the kernel limits each namespace's
rate of new connections, and the agent lowers that rate as the namespace approaches its share:

    table in use      new connections a second
    up to a quarter   a quarter of the table; the agent reads only the table's size
    up to a half      a third of what remains of the share, assuming that the namespace has all entries
    more              the same, with its entries estimated from a sample

The lowered rates apply only while the set `lease` has elements. These expire unless the agent renews them.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from knarr.kits.objects import Object
from knarr.kits.tasks import Latch
from knarr.network.attachments import LocalPod
from knarr.network.elements import DesiredState, Elements
from knarr.network.linux import conntrack, kernel
from knarr.network.nft import HINT, LOCK, Nft, Table
from knarr.network.reconcile import reconcile
from knarr.network.watches import Record, pod_warning

SHARE = 7 / 8
SHARE_MIN = 1 / 64
"""A namespace gets this part of the table even on a full node."""
BUSY_FRACTION, SAMPLED_FRACTION = 1 / 4, 1 / 2
POLL_SECONDS = 1.0
FILL_SECONDS_MIN = 3
"""A namespace needs at least this long to use the rest of its share, so a check may be two seconds late."""
LEASE_SECONDS = 15
SAMPLE_ENTRIES = 1024
"""The standard error is at most 1.6% of the entries."""
ADDRESSES_MAX = 4096
REASON = "TooManyConnections"


@dataclass(frozen=True, slots=True)
class RateChain:
    """Drops a namespace's new connections beyond a rate per second."""

    namespace: str  # "" for unknown senders on the bridge: forged addresses, and IPv6
    rate: int
    leased_rate: int

    @property
    def name(self) -> str:
        return f"rate_{self.leased_rate}_of_{self.rate}_in_{self.namespace}"

    def rules(self) -> list[str]:
        return [f"meta nfproto @lease {_drop_above(self.leased_rate)}", _drop_above(self.rate)]


def _drop_above(rate: int) -> str:
    return f"limit rate over {rate}/second burst {rate // 2 + 1} packets drop" if rate else "drop"


class ConnectionTable(Table):
    """Sends the first packet of each connection through its namespace's chain. A dropped packet leaves no entry."""

    family = "inet"
    name = "knarr-connections"

    def base(self) -> list[str]:
        # The hooks come after NetworkPolicies, so that denied clients cannot use up a pod's rate.
        # `ct state new` would also match the later packets of a UDP flow without replies.
        return self.replacement("""
    map pods { type ipv4_addr : verdict; }
    map bridges { type ifname : verdict; }
    set lease { type nf_proto; flags timeout; }

    chain admit { ip saddr vmap @pods; iifname vmap @bridges; ip daddr vmap @pods; }
    chain forward { type filter hook forward priority 20; ct status & confirmed == 0 goto admit; }
    chain input { type filter hook input priority 20; ct status & confirmed == 0 goto admit; }
""")

    def renew_lease(self) -> None:
        lease, timeout = f"{self.qualified_name} lease", f"timeout {LEASE_SECONDS}s"
        with LOCK:
            self._run([f"flush set {lease}", f"add element {lease} {{ ipv4 {timeout}, ipv6 {timeout} }}"])


def estimate_usage(sample: Sequence[conntrack.Connection], used: int, namespaces: Mapping[str, str]) -> Counter[str]:
    """Estimate the entries of each namespace, and under "" all others. namespaces: by pod address.

    Half-open connections from elsewhere do not count. The kernel evicts them from a full table, and otherwise a slow
    SYN flood would lock out its target's clients.
    """
    counts = Counter(
        namespaces.get(each.client) or namespaces.get(each.server, "")
        for each in sample
        if each.client in namespaces or not each.is_half_open
    )
    return Counter({namespace: count * used // len(sample) for namespace, count in counts.items()})


def allowed_rate(own: int, used: int, size: int) -> int:
    """The new connections a second for a namespace that has `own` of the table's `used` entries."""
    share = max(SHARE * (size - used + own), SHARE_MIN * size)
    rate = int(max(share - own, 0) / FILL_SECONDS_MIN)
    return (1 << rate.bit_length()) // 2  # Round down to a power of two, so that the chains rarely change.


class ConnectionShares:
    """Keeps the rates up to date. pods: returns this node's pods that have an address of their own."""

    def __init__(self, nft: Nft, bridge: str, pods: Callable[[], Iterable[LocalPod]], record: Record) -> None:
        self._bridge, self._pods, self._record = bridge, pods, record
        self._table = ConnectionTable(nft)
        self._desired = DesiredState()
        self._namespaces: dict[str, str] = {}  # by address; includes deleted pods, whose entries outlive them
        self._reported: set[str] = set()
        self.changed = Latch()

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(reconcile(self.step, HINT, self.changed))
            while True:
                await asyncio.sleep(POLL_SECONDS)
                used, size = kernel.connection_usage()
                if used > size * BUSY_FRACTION > 0:
                    self.changed.set()

    async def step(self) -> None:
        """Bring the kernel up to date. Raises NftError, OSError."""
        used, size = kernel.connection_usage()
        pods = {each.address: each.pod for each in self._pods()}
        current = {address: pod["metadata"]["namespace"] for address, pod in pods.items()}
        self._namespaces = self._namespaces | current if len(self._namespaces) < ADDRESSES_MAX else current
        is_busy, usage = used > size * BUSY_FRACTION > 0, None
        if used > size * SAMPLED_FRACTION > 0:
            usage = estimate_usage(await asyncio.to_thread(conntrack.sample, SAMPLE_ENTRIES), used, self._namespaces)
            used = usage.total()
        elements, rate = Elements(), int(size * BUSY_FRACTION)
        for key, namespace in (*current.items(), (f'"{self._bridge}"', "")) if size else ():
            own = usage[namespace] if usage is not None and namespace else used
            chain = RateChain(namespace, rate, allowed_rate(own, used, size) if is_busy else rate)
            elements.chains.add(chain)
            elements.add("pods" if namespace else "bridges", key, f"goto {chain.name}")
        self._desired.put((), elements)
        await self._table.follow(self._desired)
        if is_busy:
            await asyncio.to_thread(self._table.renew_lease)
        self._report(pods.values(), usage or Counter(), size)

    def _report(self, pods: Iterable[Object], usage: Counter[str], size: int) -> None:
        """Record an Event for one pod of each namespace that has just come close to its share."""
        free, margin = size - usage.total(), SHARE_MIN * size
        full = {name for name, own in usage.items() if own > max(SHARE * (free + own) - 2 * margin, margin)}
        for namespace, pod in {pod["metadata"]["namespace"]: pod for pod in pods}.items():
            if namespace in full and namespace not in self._reported:
                held = f"its namespace has about {usage[namespace]} of the {size} that the node can track"
                self._record(pod_warning(pod, REASON, f"new connections are throttled: {held}"))
        self._reported = full
