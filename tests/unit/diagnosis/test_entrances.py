"""Goal: the table has a row for each address, which says how many pods answer or where the way ends. Method: a working
application, with one thing changed. test_entrance_policies.py has the policies."""

import pytest
from knarr.diagnosis import labels
from knarr.diagnosis.pod_facts import Listener

from tests.unit.diagnosis.entrance_objects import (
    app,
    built_in_ingress,
    endpoint_slice,
    gateway,
    ingress,
    made,
    outcomes,
    pod,
    policy,
    route,
    row,
    service,
    table,
)

WEB, URL, SECURE_URL = "web.team:80", "http://shop.example/api", "https://shop.example/api"
SITE = [*built_in_ingress(), service(), pod()]
TLS = [{"hosts": ["shop.example"], "secretName": "key"}]


def with_metadata(item, **metadata):
    return item | {"metadata": item["metadata"] | metadata}


@pytest.mark.parametrize(
    ("items", "expected"),
    [
        ([service(), pod(), pod("web-2"), pod("web-3", ready=False), pod("db")], "2"),
        ([service(), pod(namespace="other")], "0 NoEndpoints"),
        ([service(), pod() | {"status": {"phase": "Failed"}}], "0 NoEndpoints"),
        ([service(), pod(ready=False)], "0 NoReadyPod"),
        ([service(), with_metadata(pod(), deletionTimestamp="2020-01-01T00:00:00Z")], "0 NoReadyPod"),
        ([service(clusterIP="None"), pod()], "1"),
        ([service(ipFamilies=["IPv6"]), pod()], "0 NoIPv6Address"),
        ([service(ports=[{"targetPort": "http"}]), pod(), pod("web-2", ports=[])], "1"),
        ([service(ports=[{"targetPort": "https"}]), pod()], "0 PortMismatch"),
        ([service(ports=[{"targetPort": 8081}]), pod()], "1 ?PortMismatch"),
        ([service(ports=[{"targetPort": 8081}]), pod(ports=[])], "1"),
        ([service(selector=None), endpoint_slice("www", True, None, False)], "2"),
        ([service(selector=None), endpoint_slice("other", True)], "0 NoEndpoints"),
        ([service(type="ExternalName", externalName="db.example")], "0 ?ExternalName"),
        ([service(type="ExternalName", externalName="db.team.svc.cluster.local"), service("db"), pod("db")], "1"),
        ([service(type="ExternalName", externalName="db.team.svc.cluster.local")], "0 MissingService"),
        ([service(type="ExternalName", externalName="web.team.svc")], "0 NoEndpoints"),
    ],
)
def test_a_port_of_a_service_leads_to_its_ready_pods(items, expected):
    assert outcomes(*items)[WEB] == expected


def test_each_protocol_has_a_row_and_a_service_without_ports_has_its_name():
    ports = [{"targetPort": "http"}, {"name": "u", "protocol": "UDP", "targetPort": "http"}]
    found = outcomes(service(ports=ports), service("db", ports=[], clusterIP="None"), pod(), pod("db"))
    assert found == {WEB: "1", f"{WEB}/UDP": "0 PortMismatch", "db.team": "1", "db.team:8080": "1"}


def test_a_service_without_ports_has_a_row_for_each_port_on_which_its_pods_listen():
    sockets = [Listener("TCP", "::", 5432, False), Listener("TCP", "::1", 1, True), Listener("UDP", "::", 2, False)]
    items = [service("db", ports=[], clusterIP="None"), pod("db", ports=[]), policy(app="db", ingress=[])]
    assert outcomes(*items, listeners=lambda _: sockets) == {"db.team": "1", "db.team:5432": "0 Isolated"}


@pytest.mark.parametrize(
    ("sockets", "expected"),
    [
        ([Listener("TCP", "0.0.0.0", 8080, False)], "2"),
        (None, "2"),
        ([Listener("TCP", "127.0.0.1", 8080, True)], "1 LoopbackOnly"),
        ([Listener("UDP", "0.0.0.0", 8080, False), Listener("TCP", "::", 80, False)], "1 NotListening"),
    ],
)
def test_a_pod_that_does_not_listen_fails_its_part_of_the_requests(sockets, expected):
    assert (
        outcomes(service(), pod(), pod("web-2"), listeners=lambda each: {"web": sockets}.get(each.name))[WEB]
        == expected
    )


def test_published_ports_are_named_by_what_a_client_types():
    node = made("Node", "n", status={"addresses": [{"address": "192.0.2.1"}]})
    spec = {"type": "LoadBalancer", "externalIPs": ["fd00::7"], "addresses": ["192.0.2.1", "192.0.2.9"]}
    ports = [{"containerPort": 8080, "hostPort": 81}, {"containerPort": 8080, "hostPort": 82, "hostIP": "127.0.0.1"}]
    found = outcomes(node, service(ports=[{"nodePort": 30080}], **spec), pod(ports=ports))
    of_nodes = [f"port {each} of the nodes" for each in (80, 81, 30080)]
    assert found == dict.fromkeys([WEB, *of_nodes, "192.0.2.9:80", "[fd00::7]:80", "127.0.0.1:82"], "1")


def test_a_load_balancer_without_an_address_is_closed():
    assert outcomes(service(type="LoadBalancer"), pod())["port 80 of load balancer web.team"] == "0 NoLoadBalancer"


def test_a_local_traffic_policy_names_the_nodes_that_answer():
    local = service(type="NodePort", ports=[{"nodePort": 30080}], externalTrafficPolicy="Local")
    entrances = table(local, pod(nodeName="a"), pod("web-2", nodeName="b", ready=False))
    published = row(entrances, "port 30080 of the nodes")
    assert (published.is_local, published.way.nodes) == (True, {"a"})
    assert not row(entrances, WEB).is_local


@pytest.mark.parametrize(
    ("items", "expected"),
    [
        ([ingress()], {URL: "1"}),
        ([ingress(port="www", path="/api/")], {URL: "1"}),
        ([ingress(path_type="Exact")], {f"{URL} (exact)": "1"}),
        ([ingress(backend="wbe")], {URL: "0 MissingService"}),
        ([ingress(port=8080)], {URL: "0 MissingPort"}),
        ([ingress(tls=TLS), made("Secret", "key")], {URL: "1", SECURE_URL: "1"}),
        ([ingress(tls=TLS)], {URL: "1", SECURE_URL: "0 MissingSecret"}),
        ([ingress(tls=[{"hosts": ["*.example"]}])], {URL: "1", SECURE_URL: "1"}),
        ([ingress(tls=[{"hosts": ["shpo.example"]}])], {URL: "1"}),
        (
            [ingress(tls=TLS, metadata={"annotations": {"kubernetes.io/tls-acme": "true"}})],
            {URL: "1", SECURE_URL: "1 ?CertificatePending"},
        ),
        ([ingress(ingressClassName="other") | {"status": {}}], {URL: "0 UnknownClass"}),
        ([ingress(ingressClassName="other")], {URL: "1 ?UnknownClass"}),
        ([ingress(ingressClassName="other"), made("IngressClass", "other")], {URL: "1"}),
        (
            [ingress(rules=[], defaultBackend={"service": {"name": "web", "port": {"number": 80}}})],
            {"http://*/ (default)": "1"},
        ),
        ([ingress(), ingress("second")], {URL: "1"}),
        ([ingress(), ingress("the-rival", backend="db")], {URL: "1 ?HostConflict"}),
    ],
)
def test_an_ingress_has_a_row_for_each_url(items, expected):
    assert outcomes(*SITE, *items) == {WEB: "1", **expected}


def test_routes_are_closed_while_the_built_in_ingress_has_no_ready_pod():
    assert outcomes(*built_in_ingress(ready=False), service(), pod(), ingress())[URL] == "0 ControllerDown"


def grant(user="HTTPRoute", **target):
    users = [{"group": "gateway.networking.k8s.io", "kind": user, "namespace": "team"}]
    return made(
        "ReferenceGrant", "g", {"from": users, "to": [{"group": "", "kind": "Service"} | target]}, namespace="far"
    )


FAR = [gateway(), route({"namespace": "far"}), service(namespace="far"), pod(namespace="far")]
HTTPS = {"protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"name": "key"}]}}
SHARED = route(parent={"namespace": "edge"})
BY_LABEL = {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"public": "yes"}}}}


@pytest.mark.parametrize(
    ("items", "name", "expected"),
    [
        ([gateway(), route()], URL, "1"),
        ([route()], URL, "0 MissingGateway"),
        ([gateway(), route(parent={"sectionName": "other"})], URL, "0 NoListener"),
        ([gateway(hostname="other.example"), route()], URL, "0 NoListener"),
        ([gateway(protocol="TCP"), route()], URL, "0 NoListener"),
        ([gateway(hostname="*.example"), route()], URL, "1"),
        ([gateway(hostname="shop.example"), route(hostnames=["*.example"])], URL, "1"),
        ([gateway(hostname="shop.example"), route(hostnames=[])], URL, "1"),
        ([gateway("edge"), SHARED], URL, "0 NoListener"),
        ([gateway("edge", allowedRoutes={"namespaces": {"from": "All"}}), SHARED], URL, "1"),
        ([gateway("edge", allowedRoutes=BY_LABEL), SHARED, made("Namespace", "team")], URL, "0 NoListener"),
        ([gateway(port=8000), route()], "http://shop.example:8000/api", "0 ControllerDown"),
        ([gateway(**HTTPS), route()], SECURE_URL, "0 MissingSecret"),
        ([gateway(**HTTPS), route(), made("Secret", "key")], SECURE_URL, "1"),
        (FAR, URL, "0 RefNotPermitted"),
        ([*FAR, grant()], URL, "1"),
        ([*FAR, grant(name="db")], URL, "0 RefNotPermitted"),
        ([*FAR, grant("GRPCRoute")], URL, "0 RefNotPermitted"),
        ([gateway(), route({}, {"name": "canary"})], URL, "1 MissingService"),
        ([gateway(), route({}, {"name": "canary", "weight": 0})], URL, "1"),
        ([gateway(), route({"kind": "Bucket"})], URL, "0 ?NotJudged"),
        ([gateway(), route(backendRefs=[])], URL, "0 NoBackend"),
        ([gateway(), route(backendRefs=[], filters=[{"type": "RequestRedirect"}])], URL, "0"),
        ([gateway(), route(matches=[{"method": "GET"}])], 'http://shop.example/ ({"method": "GET"})', "1"),
        ([gateway(protocol="TCP"), route(kind="TCPRoute", hostnames=[], matches=[])], "tcp://*:80", "1"),
        ([gateway(), route(filters=[{"type": []}])], "HTTPRoute team/shop", "0 ?NotJudged"),
    ],
)
def test_a_route_leads_through_its_gateway(items, name, expected):
    assert outcomes(*SITE, *items)[name] == expected


def test_an_address_keeps_its_key_when_another_kind_provides_it():
    assert table(*SITE, ingress()).rows().keys() == table(*SITE, gateway(), route()).rows().keys()


@pytest.mark.parametrize("kind", ["Service", "Pod", "Secret", "IngressClass", "NetworkPolicy"])
def test_a_kind_that_was_not_read_neither_opens_nor_closes_a_way(kind):
    items = [each for each in (*SITE, ingress(tls=TLS), made("Secret", "key")) if each["kind"] != kind]
    assert row(table(*items, unread=[kind]), SECURE_URL).way.state == "unknown"


def test_ten_times_the_applications_take_ten_times_the_comparisons(monkeypatch):
    comparisons = []
    selects = labels.selects
    monkeypatch.setattr(labels, "selects", lambda *arguments: comparisons.append(1) or selects(*arguments))

    def count(size):
        comparisons.clear()
        names = [f"a{number}" for number in range(size)]
        items = [
            item
            for name in names
            for item in (service(name), pod(name), policy(name, name, ingress=[{"from": [app(name)]}]))
        ]
        assert set(outcomes(*items).values()) == {"1"}
        return len(comparisons)

    assert count(200) == 10 * count(20)
