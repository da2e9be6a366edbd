"""The differences from kube-proxy and CoreDNS that knarr keeps on purpose. docs/reference/differences.md has those that
users can notice. Any other difference is a failure."""

import json
from collections.abc import Callable
from typing import Any, NamedTuple

from tests.peers.services.cases import Case
from tests.peers.services.queries import DOMAIN
from tests.peers.services.traffic import DROPPED, REJECTED


class Difference(NamedTuple):
    """case: None for the node and the zone as a whole. what: the connection or the query."""

    case: Case | None
    what: str
    kubernetes: list[str]
    knarr: list[str]

    def has(self, field: str, value: Any = None) -> bool:
        spec = self.case.spec if self.case else {}
        return field in spec and value in (None, spec[field])


def _without_families(difference: Difference) -> bool:
    code, body, weight = difference.kubernetes
    rest = {key: value for key, value in json.loads(body).items() if key != "status"}
    return difference.knarr == [code, json.dumps(rest), weight]


KEPT: dict[str, Callable[[Difference], bool]] = {
    "A client learns at once that this node has no endpoint for it.": lambda d: (
        d.has("internalTrafficPolicy", "Local")
        and d.what.endswith("to cluster IP")
        and (d.kubernetes, d.knarr) == ([DROPPED], [REJECTED])
    ),
    "Source ranges do not lock the node out of its own load balancers.": lambda d: (
        d.has("loadBalancerSourceRanges") and d.what == "connect node to load balancer" and d.kubernetes == [DROPPED]
    ),
    "UDP flows to a node port also leave the last endpoint, whose address another pod may get.": lambda d: (
        d.case is not None
        and d.case.later == []
        and d.what.startswith("continue")
        and d.what.endswith("node port")
        and d.knarr == [REJECTED]
    ),
    "One round updates both address families, so health is not listed by family.": lambda d: (
        d.what.startswith("health check /") and _without_families(d)
    ),
    "The API asks everybody to ignore readiness for such a Service, not only the controller of its slices.": lambda d: (
        d.has("publishNotReadyAddresses", True) and d.kubernetes == ["NXDOMAIN"]
    ),
    "Whether a name exists does not depend on the type that is asked for (RFC 2308).": lambda d: (
        d.case is None
        and {*d.kubernetes, *d.knarr} == {"NXDOMAIN", "NOERROR"}
        and (d.what.startswith(("SOA ", "TXT ")) or d.what.endswith(f" dns-version.{DOMAIN}"))
    ),
    "A pod's name has one label, and no port.": lambda d: (
        " a.10-244-9-9." in d.what or (d.what.startswith("SRV ") and d.what.endswith(f".pod.{DOMAIN}"))
    ),
    "CoreDNS finds its own Service only if it runs as one of its pods.": lambda d: (
        d.what in (f"NS {DOMAIN}", f"A ns.dns.{DOMAIN}") and d.kubernetes == ["NOERROR"]
    ),
    "The case of a name has no meaning.": lambda d: (
        d.what.endswith(DOMAIN.upper()) and str(d.kubernetes).lower() == str(d.knarr).lower()
    ),
    "All records have the same TTL.": lambda d: (
        d.what == f"TXT dns-version.{DOMAIN}" and [each.replace(" 28800 ", " 5 ") for each in d.kubernetes] == d.knarr
    ),
}


def is_kept(difference: Difference) -> bool:
    return any(applies(difference) for applies in KEPT.values())
