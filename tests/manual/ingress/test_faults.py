"""`knarr status` and `knarr why` agree with the real Traefik on which routes work, also for a namespace's own user.

Method: one master with real containers. The Services have no endpoints, so a route that Traefik has loaded gives 503 or
a redirect, and any other gives 404. The tests build on each other.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest
from knarr.agent.daemons.containerd import import_images

from tests.support.clusters import KNARR, logs, run
from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster
from tests.support.ingress import module_proxy, pebble, traefik_image
from tests.support.polling import eventually
from tests.support.routes import CASES, SERVICES, ingress

GATEWAYS = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: traefik
  listeners:
    - {name: http, port: 80, protocol: HTTP}
    - {name: blog, port: 80, protocol: HTTP, hostname: a-long-name.test}
    - {name: other, port: 81, protocol: HTTP}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: lost}
spec: {parentRefs: [{name: web}], hostnames: [lost.test], rules: [{backendRefs: [{name: none, port: 80}]}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: moved}
spec:
  parentRefs: [{name: web}]
  hostnames: [moved.test]
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]
"""


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[HostCluster]:
    folder = tmp_path_factory.mktemp("faults")
    with cluster_of(folder, images, masters=1, nodes=0) as (made,), patch.dict(os.environ, GOPROXY=module_proxy()):
        import_images(f"unix://{made.socket}", traefik_image())
        with pebble(folder, f"{made.address.rpartition('.')[0]}.1", resolve_to=made.address) as acme:
            done = made.knarr("ingress", "enable", *acme.flags)
            assert done.code == 0, done.err
            made.ok("create", "namespace", "a")
            made.ok("create", "rolebinding", "user", "--clusterrole=view", "--user=user", "-n", "a")
            yield made
            print(logs(made, 10))


def apply(host: HostCluster, namespace: str, *objects: object) -> None:
    host.ok("apply", "-n", namespace, "-f", "-", stdin="\n".join(map(json.dumps, objects)))


def why(host: HostCluster, *arguments: str) -> set[tuple[str, str]]:
    """The name of each finding's object, and its reason."""
    done = run(*host.prefix, KNARR, "why", "-n", "a", "-o", "json", *arguments, KUBECONFIG=str(host.kubeconfig))
    return {(each["object"]["name"], each["reason"]) for each in json.loads(done.out)["findings"]}


def is_served(host: HostCluster, name: str) -> bool:
    curl = ("curl", "-so/dev/null", "--noproxy", "*", "-m10", "-w%{http_code}", f"-HHost: {name}.test")
    return run(*curl, f"http://{host.address}/").out in ("301", "302", "503")


def test_traefik_drops_exactly_the_expected_ingresses(host: HostCluster) -> None:
    apply(host, "a", *SERVICES, *(ingress(name, **case.fields) for name, case in CASES.items()), ingress("last"))
    eventually(lambda: is_served(host, "last"), step=1)
    assert {name for name in CASES if is_served(host, name)} == {name for name in CASES if CASES[name].is_served}
    expected = {(name, case.reason) for name, case in CASES.items() if case.reason[:7] not in ("", "Missing")}
    eventually(lambda: why(host, "--as=user") >= expected, step=1)
    assert "warning     Ingress a/alias: requests for Service alias get 404" in host.knarr("status").out
    host.ok("delete", "ingresses", "--all", "-n", "a")


def test_the_conditions_of_gateways_and_routes_are_named(host: HostCluster) -> None:
    host.ok("apply", "-n", "a", "-f", "-", stdin=GATEWAYS)
    eventually(lambda: why(host, "gateway/web") == {("web", "Condition")}, step=1)
    eventually(lambda: why(host, "httproute/lost") == {("lost", "Condition")}, step=1)
    eventually(lambda: not why(host, "httproute/moved"), step=1)
    eventually(lambda: len(host.status()["ingress"]["routeFaults"]) == 2, step=1)
    apply(host, "a", ingress("x"), ingress("y", router={"priority": "10000"}))
    eventually(lambda: is_served(host, "y") and ("x", "TakenByListener") in why(host, "ingress/x"), step=1)
    assert not is_served(host, "x")
    host.ok("delete", "ingresses", "--all", "-n", "a")
    apply(host, "default", ingress("moved", "default"))
    eventually(lambda: why(host, "httproute/moved") == {("moved", "HostConflict")}, step=1)


def test_a_certificate_is_ordered_when_traefik_returns(host: HostCluster) -> None:
    host.ok("delete", "gateways,httproutes", "--all", "-n", "a")
    assert host.knarr("ingress", "enable", "--image=knarr.dev/busybox:1", "--timeout=0").code == 0
    host.ok("delete", "pods", "--all", "-n", "knarr-ingress")
    rule, annotation = "--rule=shop.test/*=web:80,tls=shop", "--annotation=kubernetes.io/tls-acme=true"
    host.ok("create", "ingress", "shop", "-n", "a", rule, annotation)
    eventually(lambda: ("traefik", "TraefikDown") in why(host, "ingress/shop", "--as=user"), step=1)
    eventually(
        lambda: {each for name, each in why(host, "ingress/shop") if name == "traefik"} > {"TraefikDown"}, step=1
    )
    assert not host.status()["ingress"]["warnings"], "no order has failed"
    assert host.knarr("ingress", "enable", "--image=none").code == 0
    eventually(lambda: host.ok("get", "secret/shop", "-n", "a"), step=1)
    eventually(lambda: why(host, "ingress/shop") == {("web", "NoEndpoints")}, step=1)
