"""Goal: Traefik gets IPv6 when the cluster does, with as few updates of its pods as possible. Method: the leading
master's loop runs in virtual time, against an API in memory."""

import asyncio

import pytest
from knarr.client.resources import DAEMON_SETS, NODES, PODS, SERVICE_CIDRS, SERVICES
from knarr.cluster.refusal import Refusal
from knarr.conventions import ipv6
from knarr.ingress import health, objects
from knarr.ingress.dual_stack import REPLACED
from knarr.ingress.options import parse_options
from knarr.ingress.settings import NAME, NAMESPACE, IngressSettings
from knarr.network.virtual.pool import REQUESTED_ANNOTATION

from tests.support.jumping_clock import on_jumping_clock
from tests.support.memory_api import condition
from tests.unit.ingress.test_leader import leading


def template(api):
    return api.all(DAEMON_SETS)[0]["spec"]["template"]


def run_pod(api, number, *addresses):
    status = {"conditions": [condition("Ready")], "podIPs": [{"ip": each} for each in addresses]}
    spec = template(api)["spec"] | {"nodeName": f"n{number}"}
    api.put(PODS, f"traefik-{number}", NAMESPACE, metadata=template(api)["metadata"], spec=spec, status=status)


def give_range(api, number):
    metadata = {"annotations": {ipv6.SUPPORT: ipv6.READY}}
    api.put(NODES, f"n{number}", metadata=metadata, spec={"podCIDRs": [f"fd00:0:0:{number}::/64"]})


async def mark(api):
    await asyncio.sleep(40)
    return template(api)["metadata"]["annotations"].get(REPLACED)


@on_jumping_clock
async def test_the_service_and_the_pods_follow_the_cluster(api):
    async with leading(api):
        for number in (1, 2):
            run_pod(api, number, f"10.244.{number}.2")
        api.put(SERVICE_CIDRS, "kubernetes", spec={"cidrs": ["10.96.0.0/16"]})
        assert await mark(api) is None
        assert "ipFamilies" not in (await api.get(SERVICES, NAME, NAMESPACE))["spec"]

        api.put(SERVICE_CIDRS, "more", spec={"cidrs": ["fd00:96::/112"]})
        assert await mark(api) is None, "no node has a range yet"
        assert (await api.get(SERVICES, NAME, NAMESPACE))["spec"]["ipFamilies"] == ["IPv4", "IPv6"]

        give_range(api, 1)
        first = await mark(api)
        give_range(api, 2)
        assert first and await mark(api) == first, "the update is under way"

        run_pod(api, 1, "10.244.1.3", "fd00:0:0:1::3")
        run_pod(api, 2, "10.244.2.3")
        second = await mark(api)
        run_pod(api, 2, "10.244.2.4")
        assert second != first and await mark(api) == second, "another update would not help"
        state = await health.inspect(api, IngressSettings(gateway_api=False))
        assert [each.partition(";")[0] for each in state["warnings"]] == ["Traefik has no IPv6 on node n2"]


def test_an_address_of_each_family_can_be_chosen():
    settings = IngressSettings(**parse_options({"address": "2001:DB8::1, 192.0.2.1"}))
    service = next(each for each in objects.traefik_objects(settings, objects.Scope(), "") if each["kind"] == "Service")
    assert service["metadata"]["annotations"][REQUESTED_ANNOTATION] == "192.0.2.1,2001:db8::1"
    with pytest.raises(Refusal, match="two addresses of one family"):
        parse_options({"address": "192.0.2.1,192.0.2.2"})
