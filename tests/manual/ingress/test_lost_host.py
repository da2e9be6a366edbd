"""An HTTPS name with a certificate from ACME survives an update of Traefik, a lost host, and disable and enable.

Method: three masters with real containers, Traefik and a virtual address. pebble checks the challenges at that address,
and clients verify the certificates against pebble's CA. The tests build on each other.
"""

import os
import socket
import ssl
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

import pytest
from knarr.agent.daemons.containerd import import_images

from tests.support.clusters import logs, run
from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster, ip
from tests.support.ingress import Pebble, module_proxy, pebble, traefik_image
from tests.support.polling import eventually

APPLICATION = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: web, image: "knarr.dev/busybox:1", command: [sh, -c, "echo hello >/www/index.html; httpd -fh /www"]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
"""
ROUTES = Path(__file__).parents[3].joinpath("docs/guides/ingress.md").read_text().split("```yaml\n")[1:]
INGRESS_HOST, GATEWAY_HOST = "shop.example.com", "blog.example.com"


@dataclass
class Site:
    hosts: list[HostCluster]
    address: str
    acme: Pebble

    def get(self, name: str, address: str = "", seconds: float = 10) -> bytes:
        """Request the page, and return the verified certificate."""
        context = ssl.create_default_context(cafile=self.acme.root)
        try:
            with (
                socket.create_connection((address or self.address, 443), seconds) as plain,
                context.wrap_socket(plain, server_hostname=name) as tls,
                tls.makefile("rb") as response,
            ):
                tls.settimeout(10)
                tls.sendall(f"GET / HTTP/1.0\r\nHost: {name}\r\n\r\n".encode())
                certificate, page = tls.getpeercert(binary_form=True), response.read()
        except OSError as error:
            raise AssertionError(f"{name}: {error}") from None
        assert certificate and page.endswith(b"hello\n"), page
        return certificate

    def enable(self, *flags: str) -> None:
        done = self.hosts[0].knarr("ingress", "enable", "--timeout=120", *flags)
        assert done.code == 0, done.err + self.hosts[0].kubectl("logs", "-n", "knarr-ingress", "daemonset/traefik").out


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("ingress")
    with cluster_of(folder, images, masters=3, nodes=0) as hosts, patch.dict(os.environ, GOPROXY=module_proxy()):
        first, subnet = hosts[0], hosts[0].address.rpartition(".")[0]
        first.flags = (f"--load-balancer-pool={subnet}.100-{subnet}.101",)
        assert first.down().code == 0
        assert (done := first.up()).code == 0, done.err
        for host in hosts:
            import_images(f"unix://{host.socket}", traefik_image())
        with pebble(folder, f"{subnet}.1", resolve_to=f"{subnet}.101") as acme:
            made = Site(hosts, f"{subnet}.101", acme)
            first.ok("apply", "-f", "-", stdin=APPLICATION)
            made.enable(*acme.flags, f"--address={made.address}")
            yield made
            print(first.kubectl("get", "events").out, *(logs(host, 10) for host in hosts))


@contextmanager
def cut_off(host: HostCluster) -> Iterator[None]:
    ip("link", "set", f"v{host.namespace}", "down")
    try:
        yield
    finally:
        ip("link", "set", f"v{host.namespace}", "up")


def test_the_manuals_routes_are_served_with_one_certificate_at_every_address(site: Site) -> None:
    site.hosts[0].ok("apply", "-f", "-", stdin="---\n".join(each.partition("```")[0] for each in ROUTES))
    for name in (INGRESS_HOST, GATEWAY_HOST):
        eventually(lambda name=name: {site.get(name, host.address) for host in site.hosts} == {site.get(name)}, step=1)
    redirect = run("curl", "-si", "--noproxy", "*", f"-HHost: {INGRESS_HOST}", f"http://{site.address}/cart").out
    assert f"Location: https://{INGRESS_HOST}/cart" in redirect
    assert f"ports 80 and 443 at {site.address}, " in site.hosts[1].knarr("status").out


def test_a_route_with_the_highest_priority_gets_neither_probes_nor_challenges(site: Site) -> None:
    host, router = site.hosts[0], "--annotation=traefik.ingress.kubernetes.io/router"
    options = (f"{router}.entrypoints=health,web", f"{router}.priority={2**63 - 1001}")
    pods = [each["status"]["podIP"] for each in host.json("get", "pods", "-n", "knarr-ingress")["items"]]

    def codes(port: int, path: str) -> set[str]:
        curl = (*host.prefix, "curl", "-so/dev/null", "--noproxy", "*", "-w%{http_code}")
        return {run(*curl, f"http://{pod}:{port}{path}").out for pod in pods}

    host.ok("create", "service", "clusterip", "empty", "--tcp=80")
    host.ok("create", "ingress", "greedy", "--rule=/*=empty:80", *options)
    eventually(lambda: codes(80, "/") == {"503"}, step=1)
    assert codes(8082, "/started") == codes(80, "/.well-known/acme-challenge/token") == {"200"}
    host.ok("delete", "ingress", "greedy")


def test_no_request_fails_while_traefik_is_replaced(site: Site) -> None:
    def pods() -> set[str]:
        return set(site.hosts[0].ok("get", "pods", "-n", "knarr-ingress", "-o", "name").split())

    def replace() -> None:
        old = pods()
        site.enable("--node-selector=kubernetes.io/os=linux")
        eventually(lambda: not old & pods(), step=2)

    before = {name: site.get(name) for name in (INGRESS_HOST, GATEWAY_HOST)}
    with ThreadPoolExecutor() as pool:
        update = pool.submit(replace)
        while not update.done():
            assert {name: site.get(name) for name in before} == before
            time.sleep(0.1)
        update.result()


def test_routes_and_certificates_outlast_disable(site: Site) -> None:
    before = {name: site.get(name) for name in (INGRESS_HOST, GATEWAY_HOST)}
    assert site.hosts[2].knarr("ingress", "disable").code == 0
    eventually(lambda: not site.hosts[0].ok("get", "pods", "-n", "knarr-ingress", "-o", "name"), step=2)
    assert not site.hosts[0].json("get", "ingress/shop")["status"]["loadBalancer"]
    site.enable()
    eventually(lambda: {name: site.get(name) for name in before} == before)


def test_the_name_survives_the_loss_of_the_host_with_its_address(site: Site) -> None:
    before = site.get(INGRESS_HOST)
    (holder,) = (host for host in site.hosts if f" {site.address}/" in ip("-n", host.namespace, "address"))
    with cut_off(holder):
        began = time.monotonic()
        eventually(lambda: site.get(INGRESS_HOST, seconds=0.3))
        print(f"served again after {time.monotonic() - began:.1f} s")
        assert {site.get(INGRESS_HOST) for _ in range(6)} == {before}, "a third of the endpoints are on the lost host"


def test_another_master_gets_certificates_when_the_leader_is_lost(site: Site) -> None:
    eventually(lambda: all(host.knarr("status").code == 0 for host in site.hosts), step=3)
    (leader,) = (each["name"] for each in site.hosts[0].status()["members"] if each["leads"])
    lost, survivor, _ = sorted(site.hosts, key=lambda host: host.node != leader)
    with cut_off(lost):
        eventually(lambda: survivor.ok("get", "namespaces"), step=1)
        eventually(lambda: site.get(INGRESS_HOST, seconds=1))
        rule, annotation = "--rule=new.example.com/*=web:80,tls=new", "--annotation=kubernetes.io/tls-acme=true"
        survivor.ok("create", "ingress", "new", rule, annotation)
        began = time.monotonic()
        eventually(lambda: site.get("new.example.com"), step=1)
        print(f"a new name is served after {time.monotonic() - began:.1f} s")
