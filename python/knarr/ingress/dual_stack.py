"""Lets Traefik serve on IPv6 once the cluster has IPv6. It runs on the leading master.

Existing Services and pods do not gain IPv6 by themselves. So this module adds the IPv6 family to Traefik's Service, and
replaces the pods by a rolling update. The load balancer lists a node's IPv6 address only when the Traefik pod on that
node has an IPv6 address too.
"""

import asyncio
import logging
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from knarr.client.errors import NotFound
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Object
from knarr.client.resources import DAEMON_SETS, NODES, SERVICE_CIDRS, SERVICES
from knarr.conventions import ipv6
from knarr.ingress import health
from knarr.ingress.readiness import Traefik
from knarr.ingress.settings import NAME, NAMESPACE, is_own
from knarr.kits.objects import at
from knarr.kits.system.paths import short_id
from knarr.kits.tasks import Latch, TaskSet
from knarr.network.family import IPV4, IPV6

SETTLE_SECONDS: Final = 5.0  # Time for all nodes to get their IPv6 ranges, so that one rolling update is enough.
RECHECK_SECONDS: Final = 30.0  # The poll interval while a pod has no IPv6. Its node may get a range later.
REPLACED: Final = "knarr.dev/replaced-for-ipv6"
"""An annotation on the pods: a hash of the nodes for which they were last replaced.

So the same set of nodes never causes a second update.
"""
_DUAL_STACK: Final = {"spec": {"ipFamilyPolicy": "PreferDualStack", "ipFamilies": [IPV4.name, IPV6.name]}}
log = logging.getLogger(__name__)


async def run(client: HttpClient, traefik: Traefik) -> None:
    """Runs until cancelled. Raises ApiError."""
    changed = Latch()
    ranges = ObjectSink(lambda *_: changed.set())
    tasks = TaskSet("dual-stack")
    traefik.listeners.append(changed.set)
    try:
        tasks.supervise(SERVICE_CIDRS.plural, Informer(client, SERVICE_CIDRS, ranges).run)
        await traefik.wait_until_known()
        is_waiting = False
        while True:
            await changed.wait(RECHECK_SECONDS if is_waiting else None)
            is_waiting = False
            if has_ipv6(ranges.objects.values()):
                await asyncio.sleep(SETTLE_SECONDS)
                changed.clear()
                await _extend_service(client, traefik.find(SERVICES))
                is_waiting = await _replace_pods(client, traefik.find(DAEMON_SETS), traefik.ready_pods())
    finally:
        traefik.listeners.remove(changed.set)
        await tasks.close()


def has_ipv6(service_cidrs: Iterable[Object]) -> bool:
    return any(
        IPV6.select(each["spec"]["cidrs"]) for each in service_cidrs if not at(each, "metadata", "deletionTimestamp")
    )


async def _extend_service(client: HttpClient, service: Object | None) -> None:
    if service and is_own(service) and IPV6.name not in service["spec"].get("ipFamilies", ()):
        with suppress(NotFound):
            await client.patch(SERVICES, NAME, _DUAL_STACK, NAMESPACE)
            log.info("added IPv6 to the Service of the ingress")


async def _replace_pods(client: HttpClient, daemon_set: Object | None, pods: list[Object]) -> bool:
    """Start a rolling update if that would give a pod IPv6. Returns whether any pod lacks IPv6."""
    if not daemon_set or not is_own(daemon_set):
        return False
    present = _replaced_annotation(daemon_set["spec"]["template"])
    # Consider only the pods of the current template, because the others are replaced anyway.
    lacking = health.nodes_without_ipv6(pod for pod in pods if _replaced_annotation(pod) == present)
    able = []
    for name in lacking:
        node = await health.find(client, NODES, name)
        if node and ipv6.is_ready(node) and ipv6.node_ranges(node):
            able.append(name)
    mark = short_id(",".join(able))
    if able and mark != present:
        patch = {"spec": {"template": {"metadata": {"annotations": {REPLACED: mark}}}}}
        with suppress(NotFound):
            await client.patch(DAEMON_SETS, NAME, patch, NAMESPACE)
            log.info("replacing the pods of the ingress, so that they get IPv6 addresses", extra={"nodes": len(able)})
    return bool(lacking)


def _replaced_annotation(pod: Object) -> str:
    return at(pod, "metadata", "annotations", REPLACED) or ""
