"""Three masters with virtual addresses, a web server on each, and a client on a fourth host. Needs root."""

import json
import os
import signal
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

from knarr.agent.daemons.containerd import import_images
from knarr.kits.system.netns import inside_namespace
from knarr.network.linux.addresses import virtual_addresses

from tests.support.clusters import eventually, logs
from tests.support.hosts import HostCluster, hosts, ip, ipv6_of

WEB = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: knarr.dev/busybox:1
        command: [sh, -c, "mkdir /www; echo -n $NODE >/www/index.html; exec httpd -f -p 8080 -h /www"]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        ports: [{containerPort: 8080, hostPort: 81}]
"""
RANGES = ("--cluster-cidr=10.244.0.0/16,fd00:244::/56", "--service-cidr=10.96.0.0/16,fd00:96::/112")


@contextmanager
def on_host(namespace: str) -> Iterator[None]:
    with open(f"/run/netns/{namespace}", "rb") as file, inside_namespace(file.fileno()):
        yield


@dataclass
class Site:
    masters: list[HostCluster]
    client: str  # its network namespace
    is_ipv6: bool = False  # whether its methods use the IPv6 addresses

    @property
    def ipv6(self) -> Site:
        return replace(self, is_ipv6=True)

    def address(self, number: int) -> str:
        """200 is the API's address, and 201 to 203 are the pool."""
        address = f"{self.masters[0].address.rpartition('.')[0]}.{number}"
        return ipv6_of(address) if self.is_ipv6 else address

    def holders(self, number: int) -> list[HostCluster]:
        found = []
        for host in self.masters:
            with on_host(host.namespace):
                found += [host] if self.address(number) in virtual_addresses() else []
        return found

    def fetch(self, number: int, port: int = 80, seconds: float = 5.0) -> str:
        """The body that the client gets, or "". On port 6443 it asks for /readyz, and verifies the certificate."""
        connection, path = HTTPConnection(self.address(number), port, seconds), "/"
        if port == 6443:
            context = ssl.create_default_context(cafile=self.masters[0].data_dir / "pki" / "ca.crt")
            connection, path = HTTPSConnection(self.address(number), port, timeout=seconds, context=context), "/readyz"
        try:
            with on_host(self.client):
                connection.request("GET", path)
            with connection.getresponse() as response:
                return response.read().decode() if response.status == 200 else ""
        except OSError, HTTPException:
            return ""
        finally:
            connection.close()

    def connects(self, number: int, port: int) -> bool:
        with on_host(self.client), socket.socket(socket.AF_INET6 if self.is_ipv6 else socket.AF_INET) as probe:
            probe.settimeout(5)
            return probe.connect_ex((self.address(number), port)) == 0

    def expose(self, name: str, **spec: Any) -> None:
        spec = {"ipFamilyPolicy": "PreferDualStack"} | spec
        spec = {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]} | spec
        body = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
        code, response = self.masters[0].http("POST", "/api/v1/namespaces/default/services", body)
        assert code == 201, response


@contextmanager
def site(directory: Path, images: Path, ipv6: bool = False) -> Iterator[Site]:
    """The Service at 201 has the traffic policy Cluster, and that at 202 has Local."""
    with hosts(4, ipv6) as [*places, (client, _)], ExitStack() as stack:
        made = Site([], client)
        for number, (namespace, address) in enumerate(places, 1):
            host = HostCluster(directory / f"m{number}", address, 6443, "cri", node=f"m{number}", namespace=namespace)
            made.masters.append(host)
            stack.callback(host.down, "--purge")
        first, *others = made.masters
        pool = f"{made.address(201)}-{made.address(203)}"
        first.flags = ("--api-address", made.address(200), "--load-balancer-pool", pool)
        if ipv6:
            first.flags += ("--load-balancer-pool", f"{made.ipv6.address(201)}-{made.ipv6.address(203)}", *RANGES)
        done = first.up()
        assert done.code == 0, done.err + logs(first)
        command = first.knarr("token", "create", "--master", "--print-join-command").out.split()[1:]
        assert f"https://{made.address(200)}:6443" in command
        for host in others:
            done = host.knarr(*command, "--node-name", host.node)
            assert done.code == 0, done.err + logs(host)
        try:
            for host in made.masters:
                import_images(f"unix://{host.socket}", images)
            first.ok("create", "-f", "-", stdin=WEB)
            made.expose("cluster", loadBalancerIP=made.address(201))
            eventually(lambda: {made.fetch(201, seconds=1) for _ in range(10)} == {"m1", "m2", "m3"})
            made.expose("local", externalTrafficPolicy="Local")
            eventually(lambda: made.fetch(202))
            yield made
        except AssertionError as error:
            error.add_note("\n".join(f"{host.node}: {logs(host, 12)}" for host in made.masters))
            raise


@contextmanager
def cut_off(host: HostCluster) -> Iterator[None]:
    """The host's link stays up, but leads nowhere."""
    port = f"v{host.namespace}"
    bridge = json.loads(ip("-j", "link", "show", port))[0]["master"]
    ip("link", "set", port, "nomaster")
    try:
        yield
    finally:
        ip("link", "set", port, "master", bridge)


@contextmanager
def frozen(host: HostCluster, roles: tuple[str, ...] = ("server", "controllers", "agent")) -> Iterator[None]:
    with ExitStack() as stack:
        for pid in map(host.pid, roles):
            os.kill(pid, signal.SIGSTOP)
            stack.callback(os.kill, pid, signal.SIGCONT)
        yield
