"""Goal: an agent has two connections to its master, and uses the Lease interval that the master announces.
Method: a master and a hollow node on loopback; the kernel's list of the agent's sockets."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.clusters import Cluster, cluster, eventually
from tests.support.nodes import joined

MASTER, NODE = "127.78.0.64", "127.78.0.65"
CONFIG_MAPS = 260  # more than the streams of a connection
ESTABLISHED = "01"
WATCHES = "apiserver_longrunning_requests{"
IMPERSONATIONS = 'apiserver_impersonation_attempts_total{decision="allowed"'
AS_PROXY = {"Impersonate-User": "system:kube-proxy"}


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster(tmp_path_factory.mktemp("connections"), MASTER, "hollow", "--node-lease-interval", "45") as made:
        yield made


def connections(pid: int, port: int) -> set[str]:
    """The sockets of a process that are connected to this port."""
    own = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            own.add(str(descriptor.readlink()))
    rows = [line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]]
    return own & {f"socket:[{row[9]}]" for row in rows if row[2].endswith(f":{port:04X}") and row[3] == ESTABLISHED}


def metric(master: Cluster, prefix: str) -> int:
    lines = master.http("GET", "/metrics")[1].splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith(prefix))


def test_an_agent_with_many_watches_has_two_connections_and_follows_the_interval(
    master: Cluster, tmp_path: Path
) -> None:
    sources = [{"configMap": {"name": f"c{number}", "optional": True}} for number in range(CONFIG_MAPS)]
    spec = {
        "nodeName": "b",
        "containers": [{"name": "c", "image": "x", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
        "volumes": [{"name": "v", "projected": {"sources": sources}}],
    }
    with joined(master, tmp_path / "b", "b", NODE) as node:
        before = metric(master, WATCHES)
        code, _ = master.http("POST", "/api/v1/namespaces/default/pods", {"metadata": {"name": "p"}, "spec": spec})
        assert code == 201
        eventually(lambda: metric(master, WATCHES) >= before + CONFIG_MAPS)
        eventually(lambda: metric(master, IMPERSONATIONS) >= 4)  # Both agents list and watch the masters as the proxy.
        eventually(lambda: len(connections(node.pid("agent"), master.port)) == 2)
        assert metric(master, "knarr_feeds ") == 2
        lease = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/b"
        eventually(lambda: master.http("GET", lease)[1]["spec"]["leaseDurationSeconds"] == 4 * 45)


@pytest.mark.parametrize(
    ("method", "path", "headers", "code"),
    [
        *(("GET", f"/api/v1/{each}", AS_PROXY, 200) for each in ("namespaces", "nodes", "pods", "services")),
        ("GET", "/api/v1/nodes/other", AS_PROXY, 404),
        ("GET", "/apis/discovery.k8s.io/v1/endpointslices", AS_PROXY, 200),
        ("GET", "/apis/networking.k8s.io/v1/networkpolicies", AS_PROXY, 200),
        ("GET", "/apis/networking.k8s.io/v1/servicecidrs", AS_PROXY, 200),
        ("GET", "/api/v1/pods", {}, 403),
        ("GET", "/api/v1/secrets", AS_PROXY, 403),
        ("POST", "/api/v1/namespaces/default/events", AS_PROXY, 403),
        ("GET", "/api/v1/pods", {"Impersonate-User": "system:kube-scheduler"}, 403),
        ("GET", "/api/v1/pods", AS_PROXY | {"Impersonate-Group": "system:monitoring"}, 403),
    ],
)
def test_a_node_may_impersonate_only_the_proxy_and_only_for_its_reads(
    master: Cluster, method: str, path: str, headers: dict[str, str], code: int
) -> None:
    assert master.http(method, path, user="agent", headers=headers)[0] == code
