"""Rejects a new Service range that overlaps a range of pods, or contains a node's address.

The service proxy would intercept the traffic to those addresses. Kubernetes makes neither check, because its API server
does not know the pod ranges.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from knarr.apiserver.encoded_kinds import EncodedKind
from knarr.apiserver.local import ANY_REVISION, Local
from knarr.conventions.node_address import node_addresses
from knarr.errors import NotFound
from knarr.kits.objects import Object, name_of


class OverlapCheck:
    """Validates the new ranges of ServiceCIDRs.

    pod_ranges: takes the Namespace kube-system, and returns all pod ranges.
    """

    local: Local | None = None  # Set once the server exists.

    def __init__(self, pod_ranges: Callable[[Object], Sequence[str]]) -> None:
        self._pod_ranges = pod_ranges

    def add_to(self, kinds: Iterable[EncodedKind]) -> list[EncodedKind]:
        hooks = dict.fromkeys(("validateCreate", "validateUpdate"), self._validate)
        return [each.with_hooks(hooks) if each.kind == "ServiceCIDR" else each for each in kinds]

    def _validate(self, _request: Object, new: Object, old: Object | None) -> list[Object]:
        stored = old["spec"]["cidrs"] if old else ()
        added = [(index, text) for index, text in enumerate(new["spec"]["cidrs"]) if text not in stored]
        # Skip the default range, `kubernetes`, because it is checked when the settings are validated.
        if not added or self.local is None or name_of(new) == "kubernetes":
            return []
        return [
            {"field": f"spec.cidrs[{index}]", "reason": "Invalid", "value": text, "detail": conflict}
            for index, text in added
            if (conflict := next(self._conflicts(self.local, ip_network(text, strict=False)), ""))
        ]

    def _conflicts(self, local: Local, network: IPv4Network | IPv6Network) -> Iterator[str]:
        try:
            system = local.request("get", "", "v1", "namespaces", name="kube-system", query=ANY_REVISION)
        except NotFound:
            system = {"metadata": {}}
        for pods in self._pod_ranges(system):
            if network.overlaps(ip_network(pods, strict=False)):
                yield f"overlaps the pod range {pods}"
        for node in local.request("list", "", "v1", "nodes", query=ANY_REVISION)["items"]:
            for address in node_addresses(node):
                with suppress(ValueError):  # A Node's address need not be an IP address.
                    if ip_address(address) in network:
                        yield f"contains {address}, the address of node {name_of(node)}"
