"""Valid and invalid network policies, which extend the table in `cases`."""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Make = Callable[..., Object]

POLICY: Object = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "n", "namespace": "default"},
    "spec": {"podSelector": {"matchLabels": {"a": "b"}}},
}
_BAD = {"matchExpressions": [{"key": "a", "operator": "Some"}]}


def _from(*peers: Object) -> Object:
    return {"spec__ingress": [{"from": list(peers)}]}


def _block(cidr: str, *excepted: str) -> Object:
    return _from({"ipBlock": {"cidr": cidr, "except": list(excepted)}})


def _ports(*ports: Object) -> Object:
    return {"spec__egress": [{"ports": list(ports)}]}


POLICIES: dict[str, Object] = {
    "plain": {},
    "nothing": {"spec": {}},
    "egress": {"spec__egress": [{}]},
    "types": {"spec__policyTypes": ["Egress", "Some"]},
    "three types": {"spec__policyTypes": ["Egress", "Ingress", "Ingress"]},
    "selector": {"spec__podSelector": _BAD},
    "no peer": _from({}),
    "peers": _from({"podSelector": {}, "namespaceSelector": {"matchLabels": {"a": "b"}}}, {"podSelector": {}}),
    "bad peers": _from({"podSelector": _BAD, "namespaceSelector": _BAD}),
    "block and pods": _from({"podSelector": {}, "ipBlock": {"cidr": "10.0.0.0/8"}}),
    "block": _block("10.0.0.0/8", "10.1.0.0/16"),
    "no network": _block(""),
    "no numbers": _block("ten", "10.1.0.0/16"),
    "excepted": _block("10.0.0.0/8", "10.0.0.0/8", "11.0.0.0/16", "x", "fd00::/64"),
    "everything": _block("0.0.0.0/0", "0.0.0.0/1"),
    "a host's network": _block("10.1.2.3/8", "10.1.2.3/16"),
    "leading zeros": _block("010.0.0.0/8"),
    "IPv6": _block("FD00::/64", "fd00::1/128"),
    "ports": _ports({"port": 80}, {"port": "http", "protocol": "UDP"}, {"protocol": "SCTP"}, {}),
    "range": _ports({"port": 80, "endPort": 90}, {"port": 80, "endPort": 80}),
    "bad ports": _ports({"port": 0}, {"port": "no_name"}, {"port": 80, "protocol": "ICMP"}),
    "bad ranges": _ports({"port": 80, "endPort": 79}, {"port": 80, "endPort": 65536}, {"port": 70000, "endPort": 2}),
    "ranges of nothing": _ports({"endPort": 79}, {"port": "http", "endPort": 79}, {"port": "no_name", "endPort": 9}),
}


def policies(change: Make) -> Iterator[tuple[str, Object]]:
    for name, places in POLICIES.items():
        yield name, change(POLICY, **places)
