"""Refuses a new `service-cidr` that differs from the stored ServiceCIDR `kubernetes`.

The settings are saved before the store is open. So `resolve_config` marks a changed value, and the server confirms or
reverts it. An unchanged value is never refused, because earlier releases allowed it to differ from the ServiceCIDR.
"""

import dataclasses
from typing import Final

from knarr.apiserver.local import ANY_REVISION, Local
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.errors import StatusError
from knarr.kits.objects import Object
lazy from knarr.conventions import ipv6
lazy from knarr.network.pod_routes.pod_ranges import added_ranges

ADDRESS: Final = ("networking.k8s.io", "v1", "servicecidrs", "", "kubernetes")


def confirm_service_cidr(local: Local, config: Config) -> bool:
    """Accept or revert a changed range. Returns False if the store cannot tell yet. Raises Refusal, OSError."""
    previous = config.previous_service_cidr
    if previous is None:
        return True
    try:
        stored = local.request("get", *ADDRESS, query=ANY_REVISION)["spec"]["cidrs"][0]
    except StatusError as error:
        if error.code in (404, 503):
            return False
        raise
    is_accepted = config.service_cidr in (stored, previous)
    kept = config.service_cidr if is_accepted else previous or stored
    dataclasses.replace(config, service_cidr=kept, previous_service_cidr=None).save()
    if is_accepted:
        return True
    hint = "to get more addresses, add a ServiceCIDR" if previous else "give the other flags of the first start too"
    raise Refusal(
        f"--service-cidr {config.service_cidr} differs from this cluster's range of Services, {stored}",
        f"start with --service-cidr {stored}; {hint}",
    )


def pod_ranges(config: Config, system: Object) -> list[str]:
    """The ranges that an added ServiceCIDR must not overlap. system: the Namespace kube-system."""
    return [config.cluster_cidr, *map(str, (*added_ranges(system), *ipv6.pod_ranges(system)))]
