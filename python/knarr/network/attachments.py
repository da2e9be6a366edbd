"""How each pod of this node is attached to the bridge, from the recorded results of the CNI plugins."""

import json
from collections.abc import Callable, Iterable
from ipaddress import IPv4Interface, IPv6Interface
from pathlib import Path
from typing import NamedTuple, NotRequired, TypedDict

from knarr.kits.objects import Object
from knarr.kits.system.presence import glob
from knarr.network.family import IPV4, IPV6, Family

LIBCNI_RESULTS = Path("/var/lib/cni/results")
POD_LINK = "eth0"


class LocalPod(NamedTuple):
    """A Pod object with its running sandbox. The agent knows the addresses before the API does."""

    pod: Object
    sandbox_id: str
    ips: tuple[str, ...]

    @property
    def address(self) -> str:
        """The pod's IPv4 address, or "" with hostNetwork."""
        return "" if self.pod["spec"].get("hostNetwork") else next((ip for ip in self.ips if ":" not in ip), "")

    @property
    def addresses(self) -> tuple[str, ...]:
        """The pod's first address of each family, IPv4 first; none with hostNetwork."""
        return () if self.pod["spec"].get("hostNetwork") else (*IPV4.select(self.ips)[:1], *IPV6.select(self.ips)[:1])


class Attachment(NamedTuple):
    """A pod's connection to the bridge."""

    sandbox_id: str
    link: str  # the node's end of the veth pair
    mac: str  # the MAC address of the pod's end
    netns: str
    address: str
    gateway: IPv4Interface  # the bridge's address
    bridge: str
    bridge_mac: str
    port_mappings: list[Object]  # in the CNI plugins' format
    result: Object  # the output of the CNI plugins
    ipv6_address: str = ""
    ipv6_gateway: IPv6Interface | None = None

    @property
    def addresses(self) -> tuple[str, ...]:
        return (self.address, self.ipv6_address) if self.ipv6_address else (self.address,)

    @property
    def gateways(self) -> tuple[IPv4Interface | IPv6Interface, ...]:
        return (self.gateway,) if self.ipv6_gateway is None else (self.gateway, self.ipv6_gateway)


class CniRecord(TypedDict):
    """What a runtime has stored about a pod's network."""

    result: Object  # the output of the CNI plugins
    ports: NotRequired[list[Object]]  # only from knarr's Docker runtime
    capabilityArgs: NotRequired[Object]  # only from libcni


def parse_attachment(sandbox_id: str, record: CniRecord) -> Attachment:
    """Parse a record of libcni or of the Docker runtime. Raises LookupError or ValueError unless it describes one
    IPv4 address, and at most one IPv6 address, behind a bridge."""
    result = record["result"]
    bridge, outer, inner, *_ = result["interfaces"]  # Chained plugins may add more.
    (assigned,) = _assigned(result, IPV4)
    address = IPv4Interface(assigned["address"])
    attachment = Attachment(
        sandbox_id=sandbox_id,
        link=outer["name"],
        mac=inner["mac"],
        netns=inner["sandbox"],
        address=str(address.ip),
        gateway=IPv4Interface((assigned["gateway"], address.network.prefixlen)),
        bridge=bridge["name"],
        bridge_mac=bridge["mac"],
        port_mappings=record.get("ports") or (record.get("capabilityArgs") or {}).get("portMappings") or [],
        result=result,
    )
    if len(result["ips"]) == 1:
        return attachment
    (assigned,) = _assigned(result, IPV6)
    ipv6 = IPv6Interface(assigned["address"])
    gateway = IPv6Interface((assigned["gateway"], ipv6.network.prefixlen))
    return attachment._replace(ipv6_address=str(ipv6.ip), ipv6_gateway=gateway)


def _assigned(result: Object, family: Family) -> list[Object]:
    return [each for each in result["ips"] if family.select([each["address"]])]


class CniResult(NamedTuple):
    """What any CNI plugin has reported for a pod."""

    attachment: Attachment | None  # None without a bridge
    bypasses_host: bool  # none of the pod's links has its other end on the host, as with macvlan


def parse_result(sandbox_id: str, record: CniRecord) -> CniResult:
    """Parse the record of any CNI plugin. Raises LookupError if the record has no result."""
    interfaces = record["result"].get("interfaces") or ()
    try:
        return CniResult(parse_attachment(sandbox_id, record), False)
    except LookupError, ValueError, TypeError:
        return CniResult(None, bool(interfaces) and all(each.get("sandbox") for each in interfaces))


class LocalPods:
    """This node's pods that have an address of their own. cni_dir: the agent's CNI directory."""

    def __init__(self, pods: Callable[[], Iterable[LocalPod]], cni_dir: Path) -> None:
        self._pods = pods
        self._cni_dir = cni_dir
        self._results: dict[str, CniResult] = {}

    def pods(self) -> list[LocalPod]:
        return [pod for pod in self._pods() if pod.address]

    def results(self) -> dict[str, CniResult]:
        """Return the recorded results by sandbox id.

        They are cached, since a result never changes. A missing one is looked for again, because it may be late.
        """
        sandboxes = (pod.sandbox_id for pod in self.pods())
        found = {each: self._results.get(each) or self._read_result(each) for each in sandboxes}
        self._results = {sandbox_id: each for sandbox_id, each in found.items() if each is not None}
        return dict(self._results)

    def attachments(self, bridge: str = "") -> list[Attachment]:
        """Return the attachments to this bridge, or to any."""
        attached = (each.attachment for each in self.results().values())
        return [each for each in attached if each is not None and bridge in ("", each.bridge)]

    def _read_result(self, sandbox_id: str) -> CniResult | None:
        libcni = glob(LIBCNI_RESULTS, f"*-{sandbox_id}-{POD_LINK}")
        for path in (*libcni, self._cni_dir / "results" / f"{sandbox_id}.json"):
            try:
                return parse_result(sandbox_id, json.loads(path.read_bytes()))
            except FileNotFoundError, LookupError, ValueError:
                continue  # another runtime, or the sandbox is being removed
        return None
