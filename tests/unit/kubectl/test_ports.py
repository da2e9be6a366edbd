"""Goal: port-forward reads its ports like kubectl. Method: a Service in front of a pod with named ports."""

import pytest
from knarr.client.errors import InputError
from knarr.kubectl.errors import CommandError
from knarr.kubectl.remote.ports import PortMapping, parse_listen_addresses, parse_ports

POD = {
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {
        "containers": [
            {"name": "c", "ports": [{"name": "http", "containerPort": 8080}, {"containerPort": 53, "protocol": "UDP"}]}
        ]
    },
}
SERVICE = {
    "kind": "Service",
    "metadata": {"name": "web"},
    "spec": {
        "clusterIP": "10.96.0.7",
        "ports": [{"name": "front", "port": 80, "targetPort": "http"}, {"name": "same", "port": 90, "targetPort": 90}],
    },
}


@pytest.mark.parametrize(
    ("word", "port"),
    [
        ("8080", PortMapping(8080, 8080)),
        ("8888:5000", PortMapping(8888, 5000)),
        (":5000", PortMapping(0, 5000)),
        ("http", PortMapping(8080, 8080)),
        ("8888:http", PortMapping(8888, 8080)),
        (":http", PortMapping(0, 8080)),
    ],
)
def test_ports_of_a_pod(word: str, port: PortMapping) -> None:
    assert parse_ports([word], POD, POD) == [port]


@pytest.mark.parametrize(
    ("word", "port"),
    [
        ("80", PortMapping(80, 8080)),
        ("front", PortMapping(80, 8080)),
        (":front", PortMapping(0, 8080)),
        ("8888:90", PortMapping(8888, 90)),
    ],
)
def test_ports_of_a_service_mean_those_behind_it(word: str, port: PortMapping) -> None:
    assert parse_ports([word], SERVICE, POD) == [port]


@pytest.mark.parametrize(
    ("word", "item", "why"),
    [
        ("8080:", POD, "remote port cannot be empty"),
        ("1:2:3", POD, "invalid port format '1:2:3'"),
        ("x:80", POD, "error parsing local port 'x'"),
        ("70000", POD, "value out of range"),
        ("0", POD, "remote port must be > 0"),
        ("53", POD, "UDP protocol is not supported for 53"),
        ("nope", POD, "Pod 'web' does not have a named port 'nope'"),
        ("nope", SERVICE, "Service 'web' does not have a named port 'nope'"),
        ("81", SERVICE, "Service web does not have a service port 81"),
    ],
)
def test_wrong_ports(word: str, item: dict[str, object], why: str) -> None:
    with pytest.raises((CommandError, InputError), match=why):
        parse_ports([word], item, POD)


def test_addresses_and_which_of_them_must_work() -> None:
    assert parse_listen_addresses(["localhost"]) == {"127.0.0.1": False, "::1": False}
    assert parse_listen_addresses(["localhost", "10.0.0.1"]) == {"10.0.0.1": True, "127.0.0.1": False, "::1": False}
    with pytest.raises(CommandError, match=r"example\.com is not a valid IP"):
        parse_listen_addresses(["example.com"])
