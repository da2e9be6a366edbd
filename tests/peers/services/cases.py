"""The Services of the comparison, with their EndpointSlices: written ones, and generated ones from a fixed seed."""

import json
import random
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from knarr.network.family import IPV4, Family

from tests.peers.services.hosts import NODE, OTHER_NODE, OUTSIDE_IP, PODS, ZONE, in_family

NAMESPACE, PORT, TARGET_PORTS = "cases", 80, (8080, 8081)
GENERATED = 120
READY = {"ready": True, "serving": True, "terminating": False}
STARTING = {"ready": False, "serving": False, "terminating": False}
ENDING = {"ready": False, "serving": True, "terminating": True}
ENDED = {"ready": False, "serving": False, "terminating": True}
Object = dict[str, Any]


@dataclass
class Case:
    """spec: what differs from a ClusterIP Service with one port. later: the endpoints after a change, while UDP flows
    are open. ip_mode: of a load balancer's address. external: whether it has an external IP. Addresses are written
    in IPv4, and translated to `family`."""

    name: str
    endpoints: list[Object]
    spec: Object = field(default_factory=dict)
    protocol: str = "TCP"
    labels: dict[str, str] = field(default_factory=dict)
    ip_mode: str = "VIP"
    external: bool = False
    port_name: str = "main"
    later: list[Object] | None = None
    later_port: int = TARGET_PORTS[0]
    number: int = 0
    family: Family = IPV4

    @property
    def families(self) -> list[Family]:
        """With IPv6, two of three Services have IPv4 as well."""
        return [self.family, IPV4] if self.family is not IPV4 and self.number % 3 else [self.family]

    def service(self) -> Object:
        service: Object = _translate(self._ipv4_service(), self.family)
        spec = service["spec"]
        if self.family is not IPV4 and "clusterIP" in spec:
            spec["ipFamilies"] = [family.name for family in self.families]
            spec["ipFamilyPolicy"] = "RequireDualStack" if IPV4 in self.families else "SingleStack"
            if spec["clusterIP"] != "None":
                spec["clusterIPs"] = [in_family(f"10.96.1.{self.number}", family) for family in self.families]
        return service

    def _ipv4_service(self) -> Object:
        kind, port = self.spec.get("type"), {"name": self.port_name, "protocol": self.protocol, "port": PORT}
        spec: Object = {"ports": [port]}
        if kind != "ExternalName":
            spec["clusterIP"] = f"10.96.1.{self.number}"
        if kind in ("NodePort", "LoadBalancer"):
            port["nodePort"] = 30000 + self.number
        if self.external:
            spec["externalIPs"] = [f"198.51.100.{self.number}"]
        if kind == "LoadBalancer":
            spec["loadBalancerClass"] = "example.com/external"
            if self.spec.get("externalTrafficPolicy") == "Local":
                spec["healthCheckNodePort"] = 31000 + self.number
        metadata = {"name": self.name, "namespace": NAMESPACE, "labels": self.labels}
        return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec | self.spec}

    def load_balancer(self) -> Object | None:
        is_balanced = self.spec.get("type") == "LoadBalancer"
        return (
            {"ip": in_family(f"203.0.113.{self.number}", self.family), "ipMode": self.ip_mode} if is_balanced else None
        )

    def slices(self, changed: bool = False) -> list[Object]:
        return [self._slice(family, changed) for family in self.families]

    def _slice(self, family: Family, changed: bool) -> Object:
        labels = {"kubernetes.io/service-name": self.name, **self.labels}
        if self.spec.get("clusterIP") == "None":
            labels["service.kubernetes.io/headless"] = ""
        port = self.later_port if changed else TARGET_PORTS[0]
        return {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": f"{self.name}-{family.version}", "namespace": NAMESPACE, "labels": labels},
            "addressType": family.name,
            "ports": [{"name": self.port_name, "protocol": self.protocol, "port": port}],
            "endpoints": _translate(self.later if changed else self.endpoints, family),
        }


def _translate(content: Any, family: Family) -> Any:
    """A copy with addresses of this family. An ExternalName that looks like an address stays a name."""
    if isinstance(content, dict) and "externalName" in content.get("spec", ()):
        return content
    return json.loads(in_family(json.dumps(content), family))


def endpoint(pod: str, conditions: Object = READY, **more: Any) -> Object:
    node = NODE if pod.startswith("near") else OTHER_NODE
    return {"addresses": [PODS[pod]], "conditions": conditions, "nodeName": node, **more}


def hints(zone: str = "", node: str = "") -> Object:
    return ({"forZones": [{"name": zone}]} if zone else {}) | ({"forNodes": [{"name": node}]} if node else {})


def written() -> list[Case]:
    near, far = endpoint("near-1"), endpoint("far-1")
    balancer = {"type": "LoadBalancer"}
    local, internal = {**balancer, "externalTrafficPolicy": "Local"}, {"internalTrafficPolicy": "Local"}
    here, there = hints(ZONE), hints("zone-b")
    headless = {"clusterIP": "None"}
    crowd = [{"addresses": [f"10.244.3.{n}"], "conditions": READY, "hostname": f"member-{n}"} for n in range(1, 101)]
    changes = {
        "replaced": ([near], [far]),
        "removed": ([near], []),
        "added": ([], [far]),
        "ending": ([near], [endpoint("near-1", ENDING), far]),
        "ended": ([near], [endpoint("near-1", ENDED), far]),
        "not-ready": ([near], [endpoint("near-1", STARTING), far]),
    }
    return [
        Case("all-addresses", [near, far], balancer, external=True),
        Case("all-addresses-udp", [near, far], balancer, "UDP", external=True),
        Case("no-endpoints", [], balancer, external=True),
        Case("no-endpoints-udp", [], balancer, "UDP", external=True),
        Case("no-conditions", [endpoint("near-2", {}), endpoint("far-1", STARTING)]),
        Case("only-ending", [endpoint("near-2", ENDING), endpoint("far-1", ENDED)], balancer),
        Case("local", [near, endpoint("near-2"), far], local, external=True),
        Case("local-none-here", [far], local, external=True),
        Case("local-ending-here", [endpoint("near-2", ENDING), far], local),
        Case("internal", [near, far], balancer | internal),
        Case("internal-none-here", [far], balancer | internal),
        Case("both-local-none-here", [far], local | internal),
        Case("proxy-mode", [near], balancer, ip_mode="Proxy"),
        Case("sources-allowed", [far], balancer | {"loadBalancerSourceRanges": [f"{OUTSIDE_IP}/32"]}),
        Case("sources-node", [far], balancer | {"loadBalancerSourceRanges": ["192.0.2.0/24"]}),
        Case("sources-others", [far], balancer | {"loadBalancerSourceRanges": ["198.18.0.0/15"]}, external=True),
        Case("affinity", [endpoint("near-2"), far, endpoint("far-2")], balancer | {"sessionAffinity": "ClientIP"}),
        Case("zone", [endpoint("near-2", hints=there), endpoint("far-1", hints=here)], balancer),
        Case("zone-unserved", [endpoint("near-2", hints=there), endpoint("far-1", hints=there)]),
        Case("zone-incomplete", [endpoint("near-2", hints=here), far]),
        Case("node", [endpoint("near-2", hints=hints(ZONE, NODE)), endpoint("far-1", hints=hints(ZONE, OTHER_NODE))]),
        Case("other-proxy", [near], balancer, labels={"service.kubernetes.io/service-proxy-name": "other"}),
        *(Case(f"flow-{name}", old, balancer, "UDP", later=new) for name, (old, new) in changes.items()),
        Case("flow-other-port", [near], balancer, "UDP", later=[near], later_port=TARGET_PORTS[1]),
        Case("unnamed-port", [near], port_name=""),
        Case("headless", [endpoint("near-1", hostname="first"), far, endpoint("far-2", STARTING)], headless),
        Case("headless-empty", [], headless),
        Case("headless-shared-name", [endpoint(pod, hostname="first") for pod in ("near-1", "far-1")], headless),
        Case("headless-published", [endpoint("far-2", STARTING)], headless | {"publishNotReadyAddresses": True}),
        Case("headless-large", crowd, headless),
        *(
            Case(f"alias-{name}", [], {"type": "ExternalName", "externalName": target})
            for name, target in {
                "outside": "www.example.com",
                "stub": "db.corp.example.",
                "inside": f"local.{NAMESPACE}.svc.cluster.local",
                "missing": f"missing.{NAMESPACE}.svc.cluster.local",
                "address": "192.0.2.77",
            }.items()
        ),
        Case("labelled-headless", [near], balancer, labels={"service.kubernetes.io/headless": ""}),
        Case("address-reused", [near, endpoint("near-1", ENDED)], local),
        Case("address-reused-far", [endpoint("far-1", ENDED), far], balancer),
    ]


def generated(number: int) -> Case:
    chance = random.Random(number)
    kind = chance.choice(("ClusterIP", "NodePort", "LoadBalancer", "LoadBalancer"))
    external = chance.random() < 0.4
    spec: Object = {"type": kind, "internalTrafficPolicy": chance.choice(("Cluster", "Cluster", "Local"))}
    if kind != "ClusterIP" or external:
        spec["externalTrafficPolicy"] = chance.choice(("Cluster", "Local"))
    if kind == "LoadBalancer" and chance.random() < 0.3:
        spec["loadBalancerSourceRanges"] = chance.sample([f"{OUTSIDE_IP}/32", "10.244.4.0/24", "192.0.2.0/24"], 1)
    if chance.random() < 0.1:
        spec["sessionAffinity"] = "ClientIP"
    zones, nodes = chance.random() < 0.4, chance.random() < 0.25
    endpoints = []
    for pod in chance.sample(sorted(PODS), chance.choice((0, 1, 2, 2, 3, 3, 3))):
        zone = chance.choice((ZONE, ZONE, "zone-b", "zone-b", "")) if zones else ""
        node = chance.choice((NODE, NODE, OTHER_NODE, OTHER_NODE, "")) if nodes else ""
        conditions = chance.choice((READY, READY, READY, STARTING, ENDING, ENDING, ENDED))
        endpoints.append(endpoint(pod, conditions, hints=hints(zone, node)))
    protocol, ip_mode = chance.choice(("TCP", "TCP", "UDP")), chance.choice(("VIP", "VIP", "VIP", "Proxy"))
    return Case(f"generated-{number}", endpoints, spec, protocol, ip_mode=ip_mode, external=external)


@cache
def all_cases(family: Family = IPV4) -> dict[str, Case]:
    cases = [*map(generated, range(GENERATED)), *written()]
    for number, case in enumerate(cases, 1):
        case.number = number
        case.family = family
    return {case.name: case for case in cases}
