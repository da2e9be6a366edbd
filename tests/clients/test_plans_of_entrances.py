"""Goal: a plan's copy holds all that entrances depend on, and follows a command's writes to it. Method: one cluster
with hollow nodes. The comparison itself is tested in tests/unit/planning/test_entrances.py."""

import pytest
from knarr import Cluster

from tests.support import plans
from tests.support.polling import DEADLINE_SECONDS, eventually

GATEWAYS = "gateway.networking.k8s.io"


def definition(kind, plural, scope="Namespaced"):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": GATEWAYS, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": versions}
    made = of_group("apiextensions.k8s.io", "CustomResourceDefinition", f"{plural}.{GATEWAYS}", **spec)
    made["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved, for a test"}
    return made


def of_group(group, kind, name, /, **spec):
    return plans.core(kind, name, spec=spec) | {"apiVersion": f"{group}/v1"}


def route(host):
    rules = [{"backendRefs": [{"name": "web", "port": 80}]}]
    return of_group(GATEWAYS, "HTTPRoute", "web", parentRefs=[{"name": "edge"}], hostnames=[host], rules=rules)


def team(label):
    return plans.core("Namespace", "team") | {"metadata": {"name": "team", "labels": {"access": label}}}


@pytest.fixture(scope="module")
def client():
    with Cluster() as cluster:
        client = cluster.client
        cluster.add_nodes(2, cpu=4)
        kinds = [("GatewayClass", "gatewayclasses", "Cluster"), ("Gateway", "gateways"), ("HTTPRoute", "httproutes")]
        client.apply([definition(*each) for each in kinds])
        listeners = [{"name": "http", "port": 80, "protocol": "HTTP"}]
        peers = [{"namespaceSelector": {"matchLabels": {"access": "db"}}}]
        guard = {"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [{"from": peers}]}
        addresses = {"addressType": "IPv4", "endpoints": [{"addresses": ["192.0.2.9"]}], "ports": [{"port": 80}]}
        by_hand = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", **addresses}
        client.apply(
            [
                *(make(name) for name in ("web", "db") for make in (plans.deployment, plans.service)),
                of_group(GATEWAYS, "GatewayClass", "any", controllerName="example.com/any"),
                of_group(GATEWAYS, "Gateway", "edge", gatewayClassName="any", listeners=listeners),
                route("shop.example"),
                of_group("networking.k8s.io", "NetworkPolicy", "db", **guard),
                team("db"),
                plans.core("Service", "legacy", spec={"ports": [{"port": 80}]}),
                by_hand | {"metadata": {"name": "legacy", "labels": {"kubernetes.io/service-name": "legacy"}}},
            ]
        )
        client.apply(plans.deployment("reader"), namespace="team")
        eventually(lambda: len(client.list("pods", namespace="team")) == 1)
        for name, namespace in (("web", "default"), ("db", "default"), ("reader", "team")):
            client.wait(f"deployment/{name}", namespace=namespace, timeout=DEADLINE_SECONDS)
        yield client


def lines_of(report):
    return [f"{each.title}: {each.message}" for each in (*report.harms, *report.unknowns)]


def test_a_changed_route_and_a_namespaces_label_close_entrances(client):
    assert lines_of(client.plan_apply([route("shop.exmaple"), team("none")])) == [
        "HTTPRoute default/web: requests to http://shop.example/ fail: it no longer has this host and path",
        "NetworkPolicy default/db: requests from Deployment team/reader to db.default:80 fail: "
        "it lets in only other clients",
    ]


def test_a_deleted_gateway_and_a_deleted_slice_close_entrances(client):
    by_hand = client.get("endpointslice/legacy")
    assert lines_of(client.plan_delete([client.get("gateway/edge"), by_hand])) == [
        "HTTPRoute default/web: requests to http://shop.example/ fail: the Gateway edge does not exist",
        "Service default/legacy: requests to legacy.default:80 fail: no ready pod is behind it",
    ]
