"""Goal: node ports stay available to other namespaces, and the store's refusals reach the client.
Method: a server in this process without controllers, and requests from several threads."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from knarr.apiserver.local import Local
from knarr.errors import StatusError
from knarr.testing.cluster import Cluster

SERVICES = ("", "v1", "services", "default")
PODS = ("", "v1", "pods", "default")
MERGE = "application/merge-patch+json"
Send = Callable[..., Any]


@pytest.fixture
def send() -> Iterator[Send]:
    with Cluster(controllers=()) as cluster:
        assert cluster._server is not None
        yield Local(cluster._server.machinery.handle, cluster._server.plurals, "user", ["system:masters"]).request


def service(first_port: int, count: int, **metadata: Any) -> dict[str, Any]:
    ports = [{"name": f"p{port}", "port": port, "nodePort": port} for port in range(first_port, first_port + count)]
    return {"metadata": {"name": f"s{first_port}", **metadata}, "spec": {"type": "NodePort", "ports": ports}}


@pytest.mark.parametrize("verb", ["create", "update"])
def test_concurrent_services_get_exactly_their_share_of_node_ports(send: Send, verb: str) -> None:
    count = 173  # A 16th of the range. The share is 16/17 of it, so 15 Services fit.
    first_ports = range(30000, 32768, count)
    if verb == "update":
        for port in first_ports:
            send("create", *SERVICES, body=service(port, 1))
    with ThreadPoolExecutor(len(first_ports)) as pool:
        writes = [
            pool.submit(send, verb, *SERVICES, f"s{port}" if verb == "update" else "", body=service(port, count))
            for port in first_ports
        ]
    refusals = [str(write.exception()) for write in writes if write.exception()]
    assert len(refusals) == 1 and "range is full for the namespace default" in refusals[0]


def test_an_update_that_completes_a_deletion_releases_the_stored_node_ports(send: Send) -> None:
    send("create", *SERVICES, body=service(30000, 1, finalizers=["example.com/hold"]))
    send("delete", *SERVICES, "s30000")
    moved = service(30001, 1, name="s30000", finalizers=None)
    send("patch", *SERVICES, "s30000", body=moved, content_type=MERGE)
    assert send("create", *SERVICES, body=service(30000, 1))["spec"]["ports"][0]["nodePort"] == 30000


def test_a_binding_that_makes_its_pod_too_large_is_not_reported_as_a_conflict(send: Send) -> None:
    send("create", "", "v1", "serviceaccounts", "default", body={"metadata": {"name": "a"}})
    containers = [{"name": "c", "image": "i", "args": ["x" * 1_450_000]}]
    spec = {"schedulerName": "none", "serviceAccountName": "a", "containers": containers}
    send("create", *PODS, body={"metadata": {"name": "p"}, "spec": spec})
    binding = {"metadata": {"name": "p", "annotations": {"a": "x" * 200_000}}, "target": {"name": "n"}}
    with pytest.raises(StatusError, match="request is too large"):
        send("create", *PODS, "p", "binding", body=binding)
