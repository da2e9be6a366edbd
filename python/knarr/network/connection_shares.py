"""Shares the kernel's conntrack table among namespaces and remote clients.

Each connection is charged to an `Account`. An account may use most of the space that the others leave free. The kernel
cannot count by account cheaply, and a flood can fill the table between two checks. So the kernel limits each account's
rate of new connections, and the agent lowers that rate as the account approaches its share:

    table in use      new connections a second
    up to a quarter   a quarter of the table; the agent reads only the table's size
    up to a half      a third of what remains of the share, assuming that the account has all entries
    more              the same, with its entries estimated from a sample

A namespace has one account for both address families.

The lowered rates apply only while the set `lease` has elements. The elements expire unless the agent renews them.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv6Network
from typing import Literal, NamedTuple

from knarr.kits.objects import Object
from knarr.kits.tasks import Latch
from knarr.kits.ticks import until_tick
from knarr.network.attachments import LocalPod
from knarr.network.elements import DesiredState, Elements
from knarr.network.family import IPV4, IPV6, Family, family_of
from knarr.network.linux import conntrack, kernel
from knarr.network.nft import HINT, LOCK, PAST_THE_BRIDGE, Nft, NftError, Table
from knarr.network.reconcile import reconcile
from knarr.network.watches import RecordEvent, pod_warning

log = logging.getLogger("knarr.network")

SHARES = {"outbound": 7 / 8, "remote": 7 / 8, "subnet": 29 / 32, "inbound": 15 / 16}
"""A single remote client is stopped before the rest of its subnet, and the subnet before the server's other clients."""
SUBNET_BITS, SUBNET_MASK = 64, "ffff:ffff:ffff:ffff::"
"""The subnet that counts as one client. With IPv6, a host can use all addresses of its subnet."""
SHARE_MIN = 1 / 64
"""A namespace gets this part of the table in each direction, even on a full node."""
OUTBOUND_RESERVE = 1 / 16
"""Connections from elsewhere leave this part of the table to the node and its pods."""
HEAVY_FRACTION = 1 / 128
"""A remote client gets its own limit once its connections to one address take this part of the table."""
BUSY_FRACTION, SAMPLED_FRACTION = 1 / 4, 1 / 2
POLL_SECONDS = 1.0
FILL_SECONDS_MIN = 3
"""An account needs at least this long to use the rest of its share, so a check may be two seconds late."""
LEASE_SECONDS = 15
SAMPLE_ENTRIES = 1024
"""How many tracked connections are sampled. This gives a standard error of at most 1.6%."""
ADDRESSES_MAX = 4096
REASON = "TooManyConnections"
LEASE = "set lease { type nf_proto; flags timeout; }"
SHORT_TIMEOUTS = """
    ct timeout closed { protocol tcp; l3proto ip; policy = { time_wait: 2, close: 2 }; }
    ct timeout query { protocol udp; l3proto ip; policy = { unreplied: 5, replied: 5 }; }
    chain to_cluster_port { meta nfproto @lease ct timeout set "closed"; }
    chain output { type filter hook output priority 20; udp dport 53 meta nfproto @lease ct timeout set "query"; }
"""
"""Pods can cause connections that look like a node's own and must not be dropped: forwarded DNS queries, and
masqueraded connections to the cluster's ports. A busy node forgets these connections early.

The timeout policies need a kernel with CONFIG_NF_CONNTRACK_TIMEOUT.
"""


class Account(NamedTuple):
    """A group of connections that share one limit."""

    kind: Literal["outbound", "inbound", "remote", "subnet"]
    name: str = ""  # a namespace, a remote client's address, or the first address of its IPv6 subnet
    # The address that the remote client connects to. A client address has one account per server, because many clients
    # can be behind one node's address.
    server: str = ""


UNKNOWN_SENDERS = Account("outbound")
"""Forged addresses on the bridge. Charged for all connections without a local pod at either end."""
HOST = Account("inbound")
"""Connections from elsewhere to or through the node. It is never charged, so that SSH always has some rate."""


@dataclass(frozen=True, slots=True)
class RateChain:
    """Drops an account's new connections beyond a rate per second."""

    account: Account
    rate: int
    leased_rate: int

    @property
    def name(self) -> str:
        return f"rate_{self.leased_rate}_of_{self.rate}_{'_'.join(self.account).replace(':', '-')}"

    def rules(self) -> list[str]:
        return [f"meta nfproto @lease {_drop_above(self.leased_rate)}", _drop_above(self.rate)]


def _drop_above(rate: int) -> str:
    return f"limit rate over {rate}/second burst {rate // 2 + 1} packets drop" if rate else "drop"


def _map_name(name: str, family: Family) -> str:
    return name if family is IPV4 else f"{name}6"


def _declare_maps(family: Family) -> str:
    address = family.address_type
    keys = {"pods": address, "servers": address, "remotes": f"{address} . {address}"}
    if family is IPV6:
        keys["subnets"] = keys["remotes"]
    return "".join(f"\n    map {_map_name(name, family)} {{ type {key} : verdict; }}" for name, key in keys.items())


def _inbound_rules(family: Family) -> str:
    rules = [f"{family.ip} saddr . {family.ip} daddr vmap @{_map_name('remotes', family)}"]
    if family is IPV6:
        rules.append(f"ip6 saddr & {SUBNET_MASK} . ip6 daddr vmap @subnets6")
    return "; ".join([*rules, f"{family.ip} daddr vmap @{_map_name('servers', family)}"])


class ConnectionTable(Table):
    """Sends the first packet of each connection through its accounts' chains. A dropped packet leaves no entry."""

    family = "inet"
    name = "knarr-connections"

    def __init__(self, nft: Nft, cluster_ports: Sequence[int] = ()) -> None:
        super().__init__(nft)
        self._cluster_ports = cluster_ports
        self.families = [IPV4]

    def add_ipv6(self) -> None:
        """Include the maps for IPv6 addresses, from the next change on."""
        if IPV6 not in self.families:
            self.families.append(IPV6)
            self.loaded = False

    def base(self) -> list[str]:
        timeouts, ports = SHORT_TIMEOUTS, ", ".join(map(str, {0, *self._cluster_ports}))  # nft rejects an empty set
        try:
            self.nft.run("\n".join(self.replacement(LEASE + timeouts)), dry_run=True)
        except NftError as error:
            log.warning("cannot shorten the timeouts of tracked connections: error=%s", error)
            timeouts = "chain to_cluster_port {}"
        maps = "".join(map(_declare_maps, self.families))
        from_pods = "; ".join(f"{each.ip} saddr vmap @{_map_name('pods', each)}" for each in self.families)
        inbound = "; ".join(map(_inbound_rules, self.families))
        # The hooks come after NetworkPolicies, so that denied clients cannot use up a pod's rate.
        # They test `ct status`, because `ct state new` would also match later packets of an unanswered UDP flow.
        # From other hosts to the node, only TCP is limited. The tunnel between nodes uses UDP, so a limit on UDP would
        # throttle all namespaces together.
        return self.replacement(f"""{maps}
    map bridges {{ type ifname : verdict; }}
    map host {{ type nf_proto : verdict; }}
    {LEASE}
    {timeouts}
    chain inbound {{ {inbound}; meta nfproto vmap @host; }}
    chain admit_forward {{ {from_pods}; iifname vmap @bridges; goto inbound; }}
    chain admit_input {{
        {PAST_THE_BRIDGE} drop
        {from_pods}; iifname vmap @bridges
        tcp dport {{ {ports} }} goto to_cluster_port
        iifname != "lo" meta l4proto tcp goto inbound
    }}
    chain forward {{ type filter hook forward priority 20; ct status & confirmed == 0 goto admit_forward; }}
    chain input {{ type filter hook input priority 20; ct status & confirmed == 0 goto admit_input; }}
""")

    def renew_lease(self) -> None:
        lease = f"{self.qualified_name} lease"
        timeout = f"timeout {LEASE_SECONDS}s"
        with LOCK:
            self._run([f"flush set {lease}", f"add element {lease} {{ ipv4 {timeout}, ipv6 {timeout} }}"])


class ConnectionUsage:
    """Estimates each account's conntrack entries from a sample. namespaces: the namespace of each pod address.

    An evictable entry from a remote client to a local pod is charged to the client, but not to the pod's namespace.
    Otherwise a flood of forged SYNs, or a flood to a closed port, would lock out the pod's real clients.
    """

    def __init__(
        self, sample: Sequence[conntrack.Connection], used: int, size: int, namespaces: Mapping[str, str]
    ) -> None:
        self._size = size
        self._used = used
        self._is_sampled = bool(sample)
        self._weight = used / max(len(sample), 1)
        self._counts = Counter[Account]()
        self._evictable = Counter[Account]()
        self._free = float(size - used)
        for client, server, is_evictable in sample:
            if client in namespaces:
                self._counts[Account("outbound", namespaces[client])] += 1
                continue
            accounts = [Account("remote", client, server)]
            if family_of(client) is IPV6:
                subnet = IPv6Network((client, SUBNET_BITS), strict=False)
                accounts.append(Account("subnet", str(subnet.network_address), server))
            if server not in namespaces:
                accounts.append(UNKNOWN_SENDERS)
            elif not is_evictable:
                accounts.append(Account("inbound", namespaces[server]))
            self._counts.update(accounts)
            if is_evictable:
                self._evictable.update(accounts)
                self._free += self._weight

    def entries(self, account: Account) -> int:
        return int(self._counts[account] * self._weight) if self._is_sampled else self._used

    def heavy_accounts(self) -> list[Account]:
        return [each for each in self._counts if self.entries(each) > HEAVY_FRACTION * self._size]

    def remaining_share(self, account: Account) -> float:
        own = self.entries(account)
        minimum = SHARE_MIN * self._size
        reserve = 0 if account.kind == "outbound" else OUTBOUND_RESERVE * self._size
        available = self._free - self._evictable[account] * self._weight + own - reserve
        share = available * SHARES[account.kind]
        return max(share - own, minimum if own < minimum and not account.server else 0)

    def allowed_rate(self, account: Account) -> int:
        rate = int(self.remaining_share(account) / FILL_SECONDS_MIN)
        return (1 << rate.bit_length()) // 2  # Round down to a power of two, so that the chains rarely change.


class ConnectionShares:
    """Adjusts the connection rate limits. pods: returns this node's pods that have an address of their own."""

    def __init__(
        self,
        nft: Nft,
        bridge: str,
        pods: Callable[[], Iterable[LocalPod]],
        record: RecordEvent,
        exempt_ports: Sequence[int],
    ) -> None:
        self._bridge = bridge
        self._pods = pods
        self._record = record
        self._table = ConnectionTable(nft, exempt_ports)
        self._desired = DesiredState()
        self._namespaces: dict[str, str] = {}  # by address; includes deleted pods, whose entries outlive them
        self._reported: set[Account] = set()
        self._has_ipv6_range = False
        self.changed = Latch()

    def set_cluster_cidr(self, cluster_cidr: str) -> None:
        self._has_ipv6_range = bool(IPV6.ranges(cluster_cidr))
        self.changed.set()

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(reconcile(self.step, HINT, self.changed))
            while True:
                await asyncio.sleep(until_tick(POLL_SECONDS))
                used, size = kernel.connection_usage()
                if used > size * BUSY_FRACTION > 0:
                    self.changed.set()

    async def step(self) -> None:
        """Recompute each account's connection rate, and write it to nftables. Raises NftError, OSError."""
        used, size = kernel.connection_usage()
        pods = {address: each.pod for each in self._pods() for address in each.addresses}
        if self._has_ipv6_range or IPV6.select(pods):
            self._table.add_ipv6()
        current = {address: pod["metadata"]["namespace"] for address, pod in pods.items()}
        self._namespaces = self._namespaces | current if len(self._namespaces) < ADDRESSES_MAX else current
        is_busy = used > size * BUSY_FRACTION > 0
        is_sampled = used > size * SAMPLED_FRACTION > 0
        sample = await asyncio.to_thread(conntrack.sample, SAMPLE_ENTRIES) if is_sampled else []
        used, _ = kernel.connection_usage()  # Read the usage again: sampling takes time, and removes expired entries.
        usage = ConnectionUsage(sample, used, size, self._namespaces)
        elements = Elements()
        rate = int(size * BUSY_FRACTION)
        for map_name, key, verdict, account in self._limits(current, usage) if size else ():
            chain = RateChain(account, rate, usage.allowed_rate(account) if is_busy else rate)
            elements.chains.add(chain)
            elements.add(map_name, key, f"{verdict} {chain.name}")
        self._desired.put((), elements)
        await self._table.follow(self._desired)
        if is_busy:
            await asyncio.to_thread(self._table.renew_lease)
        self._report_throttled(pods, usage, size)

    def _limits(self, namespaces: Mapping[str, str], usage: ConnectionUsage) -> Iterator[tuple[str, str, str, Account]]:
        """Yield each account with the map, key and verdict that lead to it.

        With the verdict `jump`, a packet must also pass its server's limit. With `goto`, no further limit applies.
        """
        yield "bridges", f'"{self._bridge}"', "jump", UNKNOWN_SENDERS
        for family in self._table.families:
            yield "host", family.name.lower(), "goto", HOST
        for address, namespace in namespaces.items():
            yield _map_name("pods", family_of(address)), address, "goto", Account("outbound", namespace)
            yield _map_name("servers", family_of(address)), address, "goto", Account("inbound", namespace)
        for account in usage.heavy_accounts():
            if account.server and (family := family_of(account.server)) in self._table.families:
                yield _map_name(f"{account.kind}s", family), f"{account.name} . {account.server}", "jump", account

    def _report_throttled(self, pods: Mapping[str, Object], usage: ConnectionUsage, size: int) -> None:
        """Report each account that has just come close to its share. Emit an Event if there is a pod, or else log."""
        margin = SHARE_MIN * size
        by_namespace = {pod["metadata"]["namespace"]: pod for pod in pods.values()}
        full = {a for a in usage.heavy_accounts() if usage.remaining_share(a) < 2 * margin < 2 * usage.entries(a)}
        for account in full - self._reported:
            kind, name, server = account
            client = f"{name}/{SUBNET_BITS}" if kind == "subnet" else name
            which = f"connections from {client} to this pod" if server else f"{kind} connections of its namespace"
            held = f"they take about {usage.entries(account)} of the {size} entries that the node can track"
            if pod := pods.get(server) or by_namespace.get(name):
                self._record(pod_warning(pod, REASON, f"new {which} are throttled: {held}"))
            elif server:
                log.warning("a client has too many tracked connections: client=%s server=%s", client, server)
        self._reported = full
