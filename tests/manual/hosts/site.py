"""The cluster under test, as the steps observe it. A check that fails raises AssertionError."""

import json
from collections import defaultdict
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from knarr.kits.objects import condition, is_ready, name_of
from knarr.kits.system.netns import inside_namespace
from knarr.network.pod_routes.routes import PROTOCOL, TUNNEL

from tests.support.fleet import STALL_SECONDS, Fleet, some_of, wait_for
from tests.support.hosts import HostCluster, ip

NODES = "/api/v1/nodes"
PODS = "/api/v1/namespaces/default/pods"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
EXECS_AT_ONCE = 32  # Among many hosts, an exec mostly waits for a processor.
# Prints the page of each address, which is the name of its pod, and gives up after three failures.
# With a timeout, the wget of Debian's busybox crashes.
FETCH = r"""for address; do
    printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 5 "$address" 8080 || [ $((failures += 1)) -lt 3 ] || break
done"""

Object = dict[str, Any]


class Pair(NamedTuple):
    """A connection between the pods of two hosts."""

    source: str
    target: str

    def __str__(self) -> str:
        return f"{self.source} to {self.target}"


def subnet_of(host: HostCluster) -> str:
    return host.address.rpartition(".")[0]


class Site:
    """master: the one that gets the requests. pods: the pod of each host, once they run."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.master = fleet.masters[0]
        self.pods: dict[str, Object] = {}

    def request(self, method: str, path: str, body: Object | None = None) -> Any:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        code, response = self.master.http(method, path, body, content_type=content_type)
        assert code < 300, f"{method} {path}: {code} {str(response)[:300]}"
        return response

    def by_name(self, path: str) -> dict[str, Object]:
        return {name_of(each): each for each in self.request("GET", path)["items"]}

    def ready_pods(self) -> dict[str, Object]:
        """By the name of their node."""
        return {pod["spec"]["nodeName"]: pod for pod in self.by_name(PODS).values() if is_ready(pod)}

    def names(self) -> set[str]:
        return {host.node for host in self.fleet.hosts}

    def ready_since(self) -> dict[str, str]:
        """When each Ready node became so."""
        nodes = self.by_name(NODES).items()
        return {name: condition(node, "Ready")["lastTransitionTime"] for name, node in nodes if is_ready(node)}

    def check_stayed_ready(self, before: dict[str, str], names: Collection[str]) -> None:
        now = self.ready_since()
        changed = [name for name in names if name not in now or now[name] != before.get(name)]
        assert not changed, f"{len(changed)} nodes were NotReady: {some_of(changed)}"

    def check_same_containers(self) -> None:
        def container(pod: Object) -> str:
            return str(pod["status"]["containerStatuses"][0]["containerID"])

        wait_for("Ready pods", lambda: self.names() - self.ready_pods().keys())
        now = self.ready_pods()
        changed = [name for name in self.names() if container(now[name]) != container(self.pods[name])]
        assert not changed, f"the containers of {len(changed)} hosts were replaced: {some_of(changed)}"

    def await_renewals(self, names: Collection[str]) -> None:
        """Wait until each of these nodes has renewed its Lease, and so has reached a master."""

        def renewals() -> dict[str, str]:
            return {name: lease["spec"]["renewTime"] for name, lease in self.by_name(LEASES).items()}

        before = renewals()
        wait_for(
            "renewed Leases", lambda: [name for name, at in renewals().items() if name in names and at == before[name]]
        )

    def await_deliveries(self, names: Collection[str]) -> None:
        """Wait until each of these nodes has reported on a new pod, and so has a watch that works."""
        path = "/api/v1/namespaces/kube-public/pods"
        container = {"name": "never", "image": "absent", "imagePullPolicy": "Never"}
        for name in names:
            spec = {"nodeName": name, "containers": [container], "automountServiceAccountToken": False}
            self.request("POST", path, {"metadata": {"name": name}, "spec": spec})
        wait_for(
            "new pods", lambda: [name for name, pod in self.by_name(path).items() if "startTime" not in pod["status"]]
        )
        self.request("DELETE", f"{path}?gracePeriodSeconds=0")

    def await_routes(self) -> None:
        """Wait until each host has exactly one route for each other: direct on its own subnet, else by the tunnel."""
        ranges = {name: node["spec"]["podCIDR"] for name, node in self.by_name(NODES).items()}

        def has_its_routes(host: HostCluster) -> bool:
            # `ip -n` would copy the table of mounts, which has those of all hosts.
            with open(f"/run/netns/{host.namespace}", "rb") as namespace, inside_namespace(namespace.fileno()):
                routes = json.loads(ip("-json", "route", "show", "proto", str(PROTOCOL)))
            return {route["dst"]: route["dev"] for route in routes} == {
                ranges[other.node]: "eth0" if subnet_of(other) == subnet_of(host) else TUNNEL
                for other in self.fleet.hosts
                if other is not host
            }

        wait_for("the hosts' routes", lambda: [host.node for host in self.fleet.hosts if not has_its_routes(host)])

    def all_pairs(self) -> set[Pair]:
        names = self.names()
        return {Pair(source, target) for source in names for target in names if source != target}

    def some_pairs(self) -> set[Pair]:
        """From each host to one on each subnet, so that all hosts take part in both kinds of path."""
        subnets = defaultdict(list)
        for host in self.fleet.hosts:
            subnets[subnet_of(host)].append(host.node)
        pairs = {
            Pair(source, targets[(number + 1) % len(targets)])
            for sources in subnets.values()
            for number, source in enumerate(sources)
            for targets in subnets.values()
        }
        return {pair for pair in pairs if pair.source != pair.target}

    def connected(self, pairs: Collection[Pair]) -> set[Pair]:
        """The pairs whose source gets the page of its target."""
        targets = defaultdict(list)
        for pair in pairs:
            targets[pair.source].append(pair.target)
        with ThreadPoolExecutor(EXECS_AT_ONCE) as pool:
            return set().union(*pool.map(self._fetch_pages, targets.keys(), targets.values()))

    def _fetch_pages(self, source: str, targets: list[str]) -> set[Pair]:
        addresses = [self.pods[each]["status"]["podIP"] for each in targets]
        command = ("exec", name_of(self.pods[source]), "--", "sh", "-c", FETCH, "sh", *addresses)
        pages = self.master.ok(*command, timeout=STALL_SECONDS).split()
        return {Pair(source, each) for each in targets if name_of(self.pods[each]) in pages}

    def check_traffic(self, pairs: set[Pair]) -> None:
        failed = pairs - self.connected(pairs)
        assert not failed, f"{len(failed)} of {len(pairs)} connections failed: {some_of(failed)}"

    def await_traffic(self, what: str, pairs: set[Pair], *, is_allowed: bool) -> None:
        """Wait until each pair has once been connected, or once been blocked."""
        rest = set(pairs)

        def missing() -> set[Pair]:
            connected = self.connected(rest)
            rest.difference_update(connected if is_allowed else rest - connected)
            return rest

        wait_for(what, missing)
