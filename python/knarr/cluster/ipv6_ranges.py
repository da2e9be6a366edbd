"""Reads the IPv6 ranges of the running cluster."""

from typing import Final

from knarr.cluster.api.admin_client import SECONDS_MAX, call
from knarr.cluster.config import Config
from knarr.conventions.ipv6 import Ipv6Ranges, stored_ranges

SERVICE_CIDRS: Final = "/apis/networking.k8s.io/v1/servicecidrs"
_SYSTEM: Final = "/api/v1/namespaces?fieldSelector=metadata.name%3Dkube-system"


def read_ranges(config: Config) -> Ipv6Ranges:
    """Read the ranges.

    A node uses its service proxy's credentials, which may list Namespaces and ServiceCIDRs. Raises ApiError, Refusal.
    """
    systems, service_cidrs = (
        call(config, "GET", path, seconds=SECONDS_MAX, as_proxy=True)["items"] for path in (_SYSTEM, SERVICE_CIDRS)
    )
    return stored_ranges(systems[0], service_cidrs) if systems else Ipv6Ranges()
