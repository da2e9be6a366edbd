"""Compares a joining host with the IPv6 ranges that the cluster has."""

from contextlib import suppress
from subprocess import SubprocessError

from knarr.checks.result import Result
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.dual_stack import configured_ranges, warn_of_public_address
from knarr.cluster.waiting import Say
from knarr.conventions import ipv6
from knarr.conventions.ipv6 import Ipv6Ranges
lazy from knarr.checks.ipv6 import check_ranges
lazy from knarr.cluster.documents import JoinReply


def check_ipv6(own: Config, inherited: Config, cluster: JoinReply, say: Say) -> None:
    """Check this host and its flags against the cluster's IPv6 ranges. Raises Refusal.

    `own` has only this host's flags. A host without IPv6 may join, and is warned.
    """
    if "settings" not in cluster:  # Fetching the settings failed. The join request will report why.
        return
    listed = cluster.get("ipv6", {})
    pods, services = (tuple(ipv6.networks(each)) for each in (listed.get("pods", ()), listed.get("services", ())))
    stored = Ipv6Ranges(pods, services, listed.get("nodePrefix", ipv6.NODE_PREFIX_DEFAULT))
    _check_flags(own, stored if pods else configured_ranges(inherited))
    if not pods or not own.real:
        return
    results: list[Result] = []
    with suppress(OSError, SubprocessError):  # The other checks report that routes or rules cannot be read.
        results += check_ranges(inherited, stored)
    for result in results:
        if result.status == "error":
            raise Refusal(result.message, result.fix)
        if result.status == "warning" and not inherited.ipv6_cluster_cidr:  # Otherwise the start shows the warning.
            say(f"warning: {result.message}\n  fix: {result.fix}")
    warn_of_public_address(inherited, say)


def _check_flags(own: Config, cluster: Ipv6Ranges) -> None:
    wanted = configured_ranges(own)
    if own.node_cidr_mask_size_ipv6 is None:
        wanted = wanted._replace(node_prefix=cluster.node_prefix)
    if (wanted.pods or wanted.services) and not cluster.pods:
        hint = "leave out the IPv6 ranges, or first run `knarr ranges add` on a master"
        raise Refusal("this host's settings have IPv6 ranges, but the cluster has none", hint)
    if other := ipv6.difference(wanted._replace(pods=wanted.pods or cluster.pods), cluster):
        raise Refusal(other, "leave out --cluster-cidr, --service-cidr and the size of the nodes' ranges")
