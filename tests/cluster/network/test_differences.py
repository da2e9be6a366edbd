"""Goal: a node that gets differences has the kernel tables and routes that it would build from the whole objects.

Method: seeded random changes at a server in this process, with every field that the agent reads. The agent's proxy and
routes follow a feed, subscribe anew at random, and update a real kernel. A second proxy and router get a list of the
whole objects, and load an empty kernel. rust/knarr-feed/src/tests.rs adds other masters' ticks, and drift.
"""

import asyncio
import copy
import json
import subprocess
from contextlib import contextmanager, suppress
from dataclasses import replace
from random import Random
from unittest.mock import Mock

import pytest
from knarr import Cluster
from knarr.agent.pods.env import LinkedServices, service_variables
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.errors import NotFound
from knarr.client.feed import FeedClient
from knarr.client.resources import ENDPOINT_SLICES, NODES, SERVICES
from knarr.conventions.node_address import PROVIDED_ADDRESS
from knarr.conventions.service_names import HEALTHY_FIRST, UNDERSCORE_NAME
from knarr.kits.system import netns
from knarr.network import services
from knarr.network.nft import Nft
from knarr.network.pod_routes import node_link
from knarr.network.pod_routes.node_watch import PodRoutes
from knarr.network.service_proxy.metrics import TRIGGER_TIME
from knarr.network.service_proxy.proxy import ZONE_LABEL, Proxy

from tests.support.hosts import ip
from tests.support.polling import until

PODS = "10.244.0.0/16,fd00:244::/56"
ROUNDS, CHANGES_PER_ROUND, COUNT = 8, 25, 6


def some(random, **fields):
    return {name: value for name, value in fields.items() if random.random() < 0.5}


def random_service(random, number):
    kind = ("ClusterIP", "NodePort", "LoadBalancer", "LoadBalancer", "Headless", "ExternalName")[number]
    ports = [{"name": "web", "port": 80 + number}, {"name": "dns", "port": 53, "protocol": "UDP"}][
        : random.randint(1, 2)
    ]
    spec = {
        "ports": ports,
        "selector": {"app": str(random.randrange(2))},
        **some(random, publishNotReadyAddresses=True),
    }
    annotations = some(random, **{UNDERSCORE_NAME: f"s_{number}", HEALTHY_FIRST: "true", "other": "x"})
    if kind == "ExternalName":
        spec = {"type": kind, "externalName": f"{random.randrange(2)}.example"}
    elif kind == "Headless":
        spec |= {"clusterIP": "None"}
    else:
        spec |= {"type": kind, "ipFamilyPolicy": "RequireDualStack"}
        spec |= some(random, sessionAffinity="ClientIP", internalTrafficPolicy="Local")
        spec |= some(random, externalIPs=[f"198.51.100.{number}"])
    if kind in ("NodePort", "LoadBalancer"):
        spec |= some(random, externalTrafficPolicy="Local")
    if kind == "LoadBalancer":
        spec |= some(random, loadBalancerSourceRanges=["203.0.113.0/25"])
        annotations |= some(random, **{services.SOURCE_RANGES_ANNOTATION: "203.0.113.128/25"})
    labels = {services.PROXY_NAME_LABEL: "other"} if random.random() < 0.1 else {}
    status = {"loadBalancer": {"ingress": [{"ip": f"198.51.100.{100 + number}"}]}} if kind == "LoadBalancer" else {}
    return {"metadata": {"name": f"s-{number}", "labels": labels, "annotations": annotations}, "spec": spec}, status


def random_slice(random, number):
    is_ipv6 = number % 3 == 2

    def endpoint():
        addresses = [f"fd00:244::{n + 2}" if is_ipv6 else f"10.244.0.{n + 2}" for n in random.sample(range(6), 2)]
        conditions = some(random, **{name: random.random() < 0.7 for name in ("ready", "serving", "terminating")})
        hints = some(random, forZones=[{"name": random.choice("ab")}], forNodes=[{"name": f"n{random.randrange(2)}"}])
        fields = some(random, nodeName=f"n{random.randrange(2)}", hostname=f"h{random.randrange(3)}", hints=hints)
        return {"addresses": addresses, "conditions": conditions, **fields}

    labels = {services.SERVICE_NAME: f"s-{number % COUNT if random.random() < 0.8 else 0}"}
    if random.random() < 0.15:
        labels |= some(random, **{services.HEADLESS_LABEL: "", services.MANAGED_BY_LABEL: services.DNS_MANAGER})
    annotations = {TRIGGER_TIME: f"2027-01-01T00:00:0{random.randrange(3)}Z"}
    return {
        "metadata": {"name": f"e-{number}", "labels": labels, "annotations": annotations},
        "addressType": "IPv6" if is_ipv6 else "IPv4",
        "ports": [{"name": "web", "port": random.choice((80, 8080))}, {"name": "dns", "port": 53, "protocol": "UDP"}],
        "endpoints": [endpoint() for _ in range(random.randrange(7))],
    }, {}


def random_node(random, number):
    link = json.dumps({"subnet": "192.0.2.0/24", "mtu": 1500, "tunnel": False, "probes": random.random() < 0.5})
    address = f"192.0.2.{number + 1 + (10 * random.randrange(2) if number else 0)}"
    annotations = some(random, **{node_link.ANNOTATION: link, PROVIDED_ADDRESS: f"192.0.2.{number + 1}"})
    addresses = [
        {"type": "Hostname", "address": "x"},
        {"type": random.choice(("InternalIP", "ExternalIP")), "address": address},
    ]
    node = {
        "metadata": {"name": f"n{number}", "annotations": annotations},
        "spec": {"podCIDR": f"10.244.{number}.0/24"},
    }
    return node, {"addresses": addresses}


async def change(admin, random, resource, number):
    """Create, replace or delete one object. This node's own Node stays."""
    build = {SERVICES: random_service, ENDPOINT_SLICES: random_slice, NODES: random_node}[resource]
    item, status = build(random, number)
    name, namespace = item["metadata"]["name"], "" if resource is NODES else "default"
    if number and random.random() < 0.15:
        with suppress(NotFound):
            await admin.delete(resource, name, namespace)
        return
    try:
        item["metadata"]["resourceVersion"] = (await admin.get(resource, name, namespace))["metadata"][
            "resourceVersion"
        ]
    except NotFound:
        await admin.create(resource, item, namespace)
    else:
        await admin.update(resource, name, item, namespace)
    if status:
        await admin.patch(resource, name, {"status": status}, namespace, subresource="status")


@contextmanager
def empty_kernel():
    with netns.inside_new_namespace():
        ip("link", "add", "eth0", "up", "type", "bridge")
        ip("address", "add", "192.0.2.1/24", "dev", "eth0")
        nft = Nft()
        try:
            yield nft
        finally:
            nft.close()


class Node:
    """The parts of an agent that read the three kinds."""

    def __init__(self, client, nft):
        self.proxy = Proxy(
            client, Mock(), "n0", nft, PODS, own_node=lambda: {"metadata": {"labels": {ZONE_LABEL: "a"}}}
        )
        self.routes = PodRoutes(client, Mock(), "n0", PODS, False, self.proxy.set_node, tables=nft, bridge="knarr0")
        self.links = LinkedServices()
        self.proxy.services.handlers.append(self.links.on_change)
        self.peers = {}
        self.routes.nodes.handlers.insert(0, lambda key, _: self.peers.update({key: self.routes._pending[key[1]]}))
        self.watches = {SERVICES: self.proxy.services, ENDPOINT_SLICES: self.proxy.slices, NODES: self.routes.nodes}

    def parsed(self):
        """All that the agent keeps of the objects. DNS, health checks and virtual addresses follow from this."""
        state = self.proxy.state
        slices = {key: replace(each, endpoints=sorted(each.endpoints, key=repr)) for key, each in state.slices.items()}
        variables = service_variables(each for _, each in sorted(self.links.objects.items()))
        return state.services, slices, {key: peer for key, peer in self.peers.items() if peer}, variables

    async def apply(self):
        while True:
            await self.proxy.step(Mock(apply=lambda _ports: asyncio.sleep(0)))
            if not self.proxy.state.dirty:
                break
        await self.routes.step()


def kernel_contents():
    """The elements of the Services' tables, and the routes."""
    listed = json.loads(subprocess.run(["nft", "-j", "list", "ruleset"], check=True, capture_output=True).stdout)
    sets = [each.get("map") or each.get("set") for each in listed["nftables"]]
    elements = {
        (each["family"], each["name"], json.dumps(element, sort_keys=True))
        for each in filter(None, sets)
        if each["table"] == "knarr"
        for element in each.get("elem", ())
    }
    return elements, set(ip("route", "show", "proto", "107").splitlines())


@pytest.mark.parametrize("seed", [1, 2])
def test_the_kernel_has_what_the_whole_objects_say(seed, core_threads):
    random, sizes = Random(seed), []

    async def follow(node):
        return [asyncio.create_task(watch.informer.run()) for watch in node.watches.values()]

    async def change_some():
        await change(admin, random, NODES, 0)
        for _ in range(CHANGES_PER_ROUND):
            resource = random.choice((SERVICES, ENDPOINT_SLICES, ENDPOINT_SLICES, NODES))
            await change(admin, random, resource, random.randrange(COUNT * (2 if resource is ENDPOINT_SLICES else 1)))
            if random.random() < 0.03:
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)
                tasks[:] = await follow(node)
        return {resource: await admin.request("GET", resource.path()) for resource in node.watches}

    def load_whole(nft, lists):
        whole = Node(Mock(), nft)
        for resource, body in lists.items():
            whole.watches[resource].sink.page(body)
        return whole

    with Cluster(controllers=(), ipv6=True) as cluster, empty_kernel() as nft, asyncio.Runner() as runner:
        admin, client = (kind(load_kubeconfig(cluster.kubeconfig)) for kind in (HttpClient, FeedClient))
        node = Node(client, nft)
        tasks = runner.run(follow(node))
        for _ in range(ROUNDS):
            lists = runner.run(change_some())
            expected = load_whole(nft, lists).parsed()
            with suppress(AssertionError, TimeoutError):  # The comparison below shows the difference.
                runner.run(until(lambda expected=expected: node.parsed() == expected))
            assert node.parsed() == expected
            runner.run(node.apply())
            contents = kernel_contents()
            with empty_kernel() as other_nft:
                whole = load_whole(other_nft, lists)
                # An endpoint keeps its number while others come and go, so the numbers depend on the past.
                whole.proxy.state.numbering = copy.deepcopy(node.proxy.state.numbering)
                asyncio.run(whole.apply())
                assert contents == kernel_contents()
            sizes.append(tuple(map(len, contents)))
        assert not any(
            task.done() or watch.informer.failures for task, watch in zip(tasks, node.watches.values(), strict=True)
        )
    assert max(elements for elements, _ in sizes) > 30 and max(routes for _, routes in sizes) > 2
