"""The worst that the administrator of one namespace is known to be able to do to a node, all at once."""

import itertools
import os
import resource
import socket
import ssl
import struct
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import cached_property
from multiprocessing.synchronize import Event
from typing import Any
from urllib.parse import quote

from knarr.kits.system import netns

from bench.limits.api import Object, Request, Session, User, encode, post, tls_context

NAMESPACE = "noisy"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
POLICIES = f"/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/networkpolicies"
IMAGE = "knarr.dev/busybox:1"
HEALTH_PORT = 10256
PAUSE_SECONDS = 1.0
LONG_LINES = r'for i in 1 2 3; do head -c 1000000 /dev/urandom | tr -c "\0-\177" b | tr -c b a; echo; done'


def pod_spec(script: str, **container: Any) -> Object:
    containers = [{"name": "c", "image": IMAGE, "command": ["sh", "-c", script], **container}]
    return {"terminationGracePeriodSeconds": 0, "containers": containers}


def dns_query(name: str) -> bytes:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + labels + struct.pack("!B2H", 0, 1, 1)


def _patch(path: str, body: Object) -> Request:
    return Request("PATCH", path, encode(body), "application/merge-patch+json")


def objects() -> Iterator[Request]:
    """Some are beyond the node's limits, and some just within them."""
    labels = {f"l{number:x}": "v" for number in range(40_000)}
    chatty = pod_spec(f"{LONG_LINES}; while echo line; do usleep 100000; done")
    yield post(f"{CORE}/pods", "labels", {"labels": labels}, spec=chatty)
    for count in (500, 20_000):
        references = [{"configMapRef": {"name": f"c{number}", "optional": True}} for number in range(count)]
        yield post(f"{CORE}/pods", f"references-{count}", spec=pod_spec("sleep 3600", envFrom=references))
    large = pod_spec("true", envFrom=[{"secretRef": {"name": "a"}}] * 40_000) | {"schedulerName": "none"}
    for number in range(10):
        yield post(f"{CORE}/pods", f"large-{number}", spec=large)
    ports = [{"name": f"p{number}", "port": number + 1} for number in range(1000)]
    for block, count in ((18, 9), (19, 999)):
        addresses = [f"198.{block}.{number // 250}.{number % 250 + 1}" for number in range(count)]
        yield post(f"{CORE}/services", f"wide-{count}", spec={"ports": ports, "externalIPs": addresses})
    terms = [{"key": f"k{number}", "operator": "In", "values": ["a"] * 480} for number in range(64)]
    peers = [{"podSelector": {"matchExpressions": [term]}} for term in terms]
    yield post(POLICIES, "peers", spec={"podSelector": {}, "ingress": [{"from": peers}]})
    yield post(f"{CORE}/configmaps", "watched")
    balancer = {"type": "LoadBalancer", "ports": [{"port": 8080}]}
    yield post(f"{CORE}/services", "balancer", {"finalizers": ["example.com/keep"]}, spec=balancer)


def take_api_port(session: Session) -> None:
    """By editing a load balancer that is being deleted."""
    path = f"{CORE}/services/balancer"
    session.require(Request("DELETE", path))
    session.require(_patch(path, {"spec": {"ports": [{"port": session.user.port}]}}))


def _lower_priority() -> None:
    """With autogroups, the kernel divides the CPU among sessions first, and a nice value counts only within one."""
    os.nice(19)
    os.setsid()
    with suppress(FileNotFoundError), open("/proc/self/autogroup", "w") as group:
        group.write("19")


class Load:
    """What the tenant keeps doing. pod_network: the file of its pod's network namespace."""

    def __init__(self, user: User, pod_network: str, dns_address: str, stop: Event) -> None:
        self._user, self._pod_network, self._dns_address, self._stop = user, pod_network, dns_address, stop

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        return tls_context(self._user)

    def run(self, started: Event) -> None:
        """In a process of its own, with a low priority, because a real client has its own processors."""
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        cases = (self._change, self._search, self._read_metrics, self._hold_connections, self._resolve)
        with ExitStack() as watches, ThreadPoolExecutor(len(cases)) as threads:
            for number in range(2000):
                segments = 30_000 if number % 10 == 0 else 6
                self._begin(watches, f"{CORE}/configmaps?watch=1&changedFields={'a.' * segments}f{number}")
            _lower_priority()
            started.set()
            list(threads.map(self._repeat, cases))

    def _repeat(self, case: Callable[[int], None]) -> None:
        for number in itertools.count():
            case(number)
            if self._stop.wait(PAUSE_SECONDS):
                return

    def _begin(self, stack: ExitStack, path: str) -> None:
        """Send a request, and never read its response."""
        session = stack.enter_context(closing(Session(self._user, self._tls)))
        with suppress(OSError):  # the server may turn it away
            session.connection.request("GET", path, headers={"Authorization": f"Bearer {self._user.token}"})

    def _hang_up(self, paths: list[str]) -> None:
        with ExitStack() as stack:
            for path in paths:
                self._begin(stack, path)
            self._stop.wait(3)

    def _change(self, number: int) -> None:
        with closing(Session(self._user, self._tls)) as session:
            for name in ("pods/labels", "configmaps/watched", "services/wide-9", "services/wide-999"):
                session.send(_patch(f"{CORE}/{name}", {"metadata": {"labels": {"n": str(number)}}}))

    def _search(self, _number: int) -> None:
        patterns = [f"a{middle}[cd]" for middle in ("[ab]{1000}" * 20, "[ab]{1000}", "[ab]{100}", "[ab]{30}")]
        self._hang_up([f"/knarr/v1/logs?namespace={NAMESPACE}&grep={quote(pattern)}" for pattern in patterns])

    def _read_metrics(self, _number: int) -> None:
        self._hang_up([f"/apis/metrics.k8s.io/v1beta1/namespaces/{NAMESPACE}/pods"] * 200)

    def _hold_connections(self, _number: int) -> None:
        targets = [(self._user.address, HEALTH_PORT)] * 3000 + [(self._dns_address, 53)] * 500
        with open(self._pod_network) as network, netns.inside_namespace(network.fileno()), ExitStack() as stack:
            for target in itertools.takewhile(lambda _: not self._stop.is_set(), targets):
                with suppress(OSError):
                    stack.enter_context(socket.create_connection(target, 1)).send(b"\xff" * 60_000)
            self._stop.wait(10)

    def _resolve(self, number: int) -> None:
        """The network has no way out, so these wait for the upstream server."""
        with (
            open(self._pod_network) as network,
            netns.inside_namespace(network.fileno()),
            socket.socket(type=socket.SOCK_DGRAM) as client,
        ):
            for query in range(1000):
                client.sendto(dns_query(f"q{query}.r{number}.invalid"), (self._dns_address, 53))
                time.sleep(0.0002)
