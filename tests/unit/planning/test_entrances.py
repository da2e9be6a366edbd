"""Goal: a plan names each entrance that closes, with its cause, and is quiet about the others. Method: the moments of
a change to a small shop, written by hand. Its program listens on port 8000."""

import pytest
from knarr.client.protocol import Resource
from knarr.plan_engine import records
from knarr.plan_engine.addresses import taken_ports
from knarr.plan_engine.course import Course
from knarr.plan_engine.entrance_harms import judge_entrances
from knarr.plan_engine.listening import Sockets, judge_probes
from knarr.plan_engine.records import Node, Ref, State
from knarr.planning.kinds import COPIED, Coverage

NETWORKING = "networking.k8s.io/v1"
SITE = "http://shop.example/"
NODES = {("", "a"): Node(addresses=("192.0.2.1",)), ("", "b"): Node(addresses=("192.0.2.2",))}


def item(kind, name, spec=None, *, version="v1", namespace="n", **fields):
    metadata = {"name": name, "namespace": namespace, "uid": name}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec or {}, **fields}


def pod(name="web-1", *, node="a", is_ready=True, namespace="n", labels=None, **container):
    app = name.partition("-")[0]
    spec = {"nodeName": node, "containers": [{"name": "main", "image": f"{app}:1", **container}]}
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
    made = item("Pod", name, spec, namespace=namespace, status=status)
    owner = {"kind": "StatefulSet", "name": app, "controller": True}
    made["metadata"] |= {"labels": labels or {"app": app}, "ownerReferences": [owner]}
    return made


def service(name="web", *, port=80, target=8000, protocol="TCP", node_port=None, addresses=(), **spec):
    ports = [{"port": port, "targetPort": target, "protocol": protocol, "nodePort": node_port}]
    fields = {"selector": {"app": name}, "clusterIP": "10.0.0.1", "ports": ports}
    fields |= {"type": "LoadBalancer"} if addresses else {}
    status = {"loadBalancer": {"ingress": [{"ip": each} for each in addresses]}}
    return item("Service", name, fields | spec, status=status)


def ingress(name="web", *, host="shop.example", path="/", backend="web", port=80, **spec):
    paths = [{"path": path, "backend": {"service": {"name": backend, "port": {"number": port}}}}]
    fields = {"ingressClassName": "any", "rules": [{"host": host, "http": {"paths": paths}}]}
    return item("Ingress", name, fields | spec, version=NETWORKING)


def policy(app, direction, *rules):
    spec = {"podSelector": {"matchLabels": {"app": app}}, "policyTypes": [direction], direction.lower(): list(rules)}
    return item("NetworkPolicy", "guard", spec, version=NETWORKING)


def state_of(objects, lost=""):
    state = State(
        nodes={key: node._replace(state="Unknown") if key[1] == lost else node for key, node in NODES.items()}
    )
    for each in objects:
        key = each["metadata"]["namespace"], each["metadata"]["name"]
        if each["kind"] == "Pod":
            state.pods[key] = records.pod_record(each)
        else:
            group, _, version = each["apiVersion"].rpartition("/")
            state.routing[Ref(each["kind"], *key)] = records.routing_record(
                Resource(group, version, "", each["kind"], True), each
            )
    return state


def findings(before, *moments, lost="", is_told=True, edited=()):
    states = [state_of(each, lost) for each in moments]
    course = Course(state_of(before))
    for each in states:
        course.observe(each)
    uids = [each.uid for each in course.before.pods.values() if is_told]
    sockets = Sockets(course.before, lambda *_: {uid: [["TCP", "::", 8000, False]] for uid in uids}, edited)
    coverage = Coverage([], [each.group_resource for each in COPIED], unread_custom=["podmonitors.example.com"])
    found = (
        *judge_entrances(course, states[-1], sockets, coverage),
        *judge_probes(course, states[-1], sockets),
        *taken_ports(course, states[-1]),
    )
    return sorted(f"{getattr(each, 'impact', 'unknown')} {each.type} {each.name}: {each.message}" for each in found)


CLASS = item("IngressClass", "any", version=NETWORKING, namespace="")
WEB = [pod(), service()]
SHOP = [*WEB, CLASS, ingress()]
API = [pod("api-1"), service("api")]
TLS = ingress(tls=[{"secretName": "tls"}])
CERTIFICATE = item("Secret", "tls", data={"tls.crt": "x"})
FROM_API = {"from": [{"podSelector": {"matchLabels": {"app": "api"}}}]}
HOST_PORT = [{"containerPort": 8000, "hostPort": 80, "protocol": "TCP"}]
BOTH = ("192.0.2.1", "192.0.2.2")


def probed(name, kind, port, **container):
    return pod(name, **{f"{kind}Probe": {"tcpSocket": {"port": port}}}, **container)


def alias(host):
    return item("Service", "alias", {"type": "ExternalName", "externalName": host})


ALIASED = [*WEB, alias("web.n.svc.cluster.local")]
GUARDS = [policy("web", "Ingress"), policy("web", "Ingress") | {"metadata": {"name": "more", "namespace": "n"}}]
HARMFUL = {
    "mistyped alias": (
        [ALIASED, [*WEB, alias("wbe.n.svc.cluster.local")]],
        "entrance-closed alias: requests to alias.n fail: the Service n/wbe does not exist",
    ),
    "two policies": ([WEB, [*WEB, *GUARDS]], "fail: it (together with more) lets nobody in"),
    "deleted Ingress": ([SHOP, [*WEB, CLASS]], f"lasting entrance-closed web: requests to {SITE} fail: it is deleted"),
    "mistyped host": ([SHOP, [*SHOP, ingress(host="shop.exmaple")]], f"{SITE} fail: it no longer has this host"),
    "narrower path": ([SHOP, [*SHOP, ingress(path="/a")]], f"{SITE} fail: it no longer has this host and path"),
    "mistyped class": ([SHOP, [*SHOP, ingress(ingressClassName="x")]], "no controller has the class 'x'"),
    "deleted class": ([SHOP, [*WEB, ingress()]], "no controller has the class 'any'"),
    "mistyped backend": ([SHOP, [*SHOP, ingress(backend="x")]], "the Service n/x does not exist"),
    "backend's port": ([SHOP, [*SHOP, ingress(port=81)]], f"{SITE} fail: the Service has no port 81"),
    "new path to nowhere": ([SHOP, [*SHOP, ingress("x", path="/a", backend="x")]], f"{SITE}a fail"),
    "deleted certificate": ([[*SHOP, TLS, CERTIFICATE], [*SHOP, TLS]], "https://shop.example/ fail: there is no cert"),
    "target port": (
        [SHOP, [*SHOP, service(target=8001)]],
        f"lasting entrance-closed web: requests to {SITE}, web.n:80 fail: the pods do not listen on port 8001",
    ),
    "protocol": ([WEB, [*WEB, service(protocol="UDP")]], "web.n:80 fail: it no longer has this port"),
    "port before pods": (
        [WEB, [pod(), service(target=81)], [probed("web-2", "readiness", 81, image="web:2", ports=[
            {"containerPort": 81, "protocol": "TCP"}
        ]), service(target=81)]],
        "brief entrance-closed web: requests to web.n:80 fail for a moment",
    ),
    "selector": (
        [SHOP, [*SHOP, service(selector={"a": "b"})]],
        f"lasting no-endpoints web: it has no ready endpoint afterwards, so requests to {SITE}, web.n:80 fail",
    ),
    "port name": ([WEB, [*WEB, service(target="x")]], "no-endpoints web: it has no ready endpoint afterwards"),
    "gap": ([WEB, [service()], [pod("web-2"), service()]], "brief no-endpoints web: it has no ready endpoint for a"),
    "deleted Service": (
        [SHOP, [pod(), CLASS, ingress()]],
        f"address-lost web: it is deleted, with its name and the address 10.0.0.1, so requests to {SITE}",
    ),
    "new address": ([[service()], [service(clusterIP="10.0.0.2")]], "it loses the address 10.0.0.1"),
    "one family": ([[service(clusterIPs=["10.0.0.1", "fd00::1"])], [service()]], "it loses the address fd00::1"),
    "no balancer": ([[pod(), service(addresses=BOTH[:1])], WEB], "it loses its load balancer at 192.0.2.1"),
    "node port": ([[service(node_port=1)], [service(node_port=2)]], "it loses the node port 1"),
    "other application": (
        [[*SHOP, *API], [*SHOP, *API, ingress(backend="api")]],
        f"entrance-misled web: requests to {SITE} reach StatefulSet n/api, where StatefulSet n/web answered",
    ),
    "policy for nobody": ([SHOP, [*SHOP, policy("web", "Ingress")]], f"guard: requests to {SITE}, web.n:80 fail: it"),
    "policy forgets a client": (
        [[*WEB, *API, pod("job-1")], [*WEB, *API, pod("job-1"), policy("web", "Ingress", FROM_API)]],
        "guard: requests from StatefulSet n/job to web.n:80 fail: it lets in only other clients",
    ),
    "egress": ([[*WEB, pod("api-1")], [*WEB, pod("api-1"), policy("api", "Egress")]], "does not let the client out"),
    "client's labels": (
        [[*WEB, policy("web", "Ingress", FROM_API), pod("api-1")],
         [*WEB, policy("web", "Ingress", FROM_API), pod("api-2", labels={"app": "x"})]],
        "requests from StatefulSet n/api to web.n:80 fail",
    ),
    "host port": ([[pod(ports=HOST_PORT)], [pod("web-2")]], "port 80 of the nodes fail: no running pod has this host"),
    "host port moves": ([[pod(ports=HOST_PORT)], [pod("web-2", node="b", ports=HOST_PORT)]], "and a has none"),
    "local traffic": ([WEB, [*WEB, service(internalTrafficPolicy="Local")]], "some requests to web.n:80 fail"),
    "local balancer": (
        [[pod(), service(addresses=BOTH)], [pod(), service(addresses=BOTH, externalTrafficPolicy="Local")]],
        "only nodes with a ready pod answer, and b has none",
    ),
    "taken port": (
        [[service(addresses=BOTH)], [service(addresses=BOTH), pod("api-1", ports=HOST_PORT)]],
        "port-taken api: Service n/web has port 80 of the nodes already",
    ),
    **{
        f"{kind} probe": ([WEB, [probed("web-2", kind, 81), service()]], f"probe web: its {kind} probe goes to port 81")
        for kind in ("readiness", "liveness", "startup")
    },
}  # fmt: skip


@pytest.mark.parametrize("case", HARMFUL)
def test_one_cause_gives_one_harm_with_the_address(case):
    moments, expected = HARMFUL[case]
    [line] = findings(*moments)
    assert expected in line
    assert not line.startswith("unknown")


HARMLESS = {
    "nothing": [SHOP, SHOP],
    "release": [SHOP, [*SHOP, pod("web-2", image="web:2")], [*SHOP[1:], pod("web-2", image="web:2")]],
    "renamed Ingress": [SHOP, [*WEB, CLASS, ingress("site")]],
    "path that another covers": [[*SHOP, ingress("x", path="/a")], SHOP],
    "new path": [[*SHOP, *API], [*SHOP, *API, ingress("x", path="/a", backend="api")]],
    "canary": [WEB, [*WEB, pod("canary-1", image="web:2", labels={"app": "web"})]],
    "broken before": [[*SHOP, ingress(port=81)], [*WEB, CLASS]],
    "had no endpoint": [[service()], [service(target=1)]],
    "unready is published": [
        [each, service(publishNotReadyAddresses=True)] for each in (pod(), pod(is_ready=False))
    ],
    "policy for all clients": [[*WEB, *API], [*WEB, *API, policy("web", "Ingress", FROM_API)]],
    "client stops": [[*WEB, policy("web", "Ingress", FROM_API), *each] for each in ([pod("api-1")], [])],
    "good probe": [WEB, [probed("web-2", "liveness", 8000), service()]],
}  # fmt: skip


@pytest.mark.parametrize("case", HARMLESS)
def test_ordinary_work_gives_no_line(case):
    assert findings(*HARMLESS[case]) == []


@pytest.mark.parametrize("change", [[pod(), service(target=81)], [probed("web-2", "liveness", 81), service()]])
def test_a_new_port_is_unknown_where_nodes_do_not_tell(change):
    [line] = findings(WEB, change, is_told=False)
    assert line.startswith("unknown")
    assert "port 81" in line


@pytest.mark.parametrize("host", ["web.n.svc.cluster.locl", "api.n.svc.cluster.local", "example.com"])
def test_another_external_name_is_unknown(host):
    [line] = findings([*ALIASED, *API], [*WEB, *API, alias(host)])
    assert line.startswith(f"unknown entrance alias: requests to alias.n may fail: it leads to {host} instead of web.n")


def test_a_new_program_that_moves_its_probe_may_leave_the_services_port():
    old, new = (
        probed("web-1", "readiness", 8000),
        probed("web-2", "readiness", 81, args=["81"], ports=[{"containerPort": 81, "protocol": "TCP"}]),
    )
    [line] = findings([old, service()], [new, service()])
    assert line.startswith("unknown entrance web: requests to web.n:80 may fail")


def system_service(namespace, name, **fields):
    made = service(name, selector={"app": "system"}, **fields)
    made["metadata"]["namespace"] = namespace
    return made


def test_the_built_in_controller_takes_its_routes_with_it():
    own_class = CLASS | {"metadata": CLASS["metadata"] | {"labels": {"app.kubernetes.io/managed-by": "knarr-ingress"}}}
    rest = [*SHOP, own_class, system_service("knarr-ingress", "traefik")]
    [line] = findings([*rest, pod("system-1", namespace="knarr-ingress")], rest)
    assert f"no-endpoints traefik: it has no ready endpoint afterwards, so requests to {SITE}" in line


def test_names_need_the_dns_pods_and_a_way_to_them():
    rest = [*WEB, pod("api-1"), system_service("kube-system", "kube-dns", port=53, target=53, protocol="UDP")]
    before = [*rest, pod("system-1", namespace="kube-system")]
    [line] = findings(before, rest)
    assert line.endswith("so pods cannot look up names")
    [line] = findings(before, [*before, policy("api", "Egress", {"to": [{"podSelector": {}}]})])
    assert line.endswith("from StatefulSet n/api to web.n:80 fail: it does not let the client look up names")


def test_sockets_do_not_carry_over_to_an_edited_configuration():
    settings = {"envFrom": [{"configMapRef": {"name": "settings"}}]}
    moments = [pod(**settings), service()], [pod("web-2", **settings), service(target=81)]
    assert [each.split()[0] for each in findings(*moments)] == ["lasting"]
    assert [each.split()[0] for each in findings(*moments, edited={Ref("ConfigMap", "n", "settings")})] == ["unknown"]


def test_a_lost_node_takes_its_address_and_some_requests():
    rest = [pod("web-2", node="b"), service(addresses=BOTH)]
    assert findings([pod(), *rest], [pod(is_ready=False), *rest], lost="a") == [
        "brief entrance-closed a: some requests to port 80 of the nodes, web.n:80 fail until it counts as down",
        "lasting address-lost web: it loses the address 192.0.2.1 with its node, and keeps 192.0.2.2",
    ]


@pytest.mark.parametrize(
    ("namespace", "stays_public", "is_removal"), [("other", False, True), ("n", False, False), ("other", True, False)]
)
def test_other_namespaces_lose_a_port_together_with_the_outside(namespace, stays_public, is_removal):
    common = [*WEB, *API, pod("job-1", namespace=namespace)]
    public = service("public", selector={"app": "web"}, addresses=BOTH)
    course = Course(state_of([*common, public]))
    course.observe(after := state_of([*common, policy("web", "Ingress", FROM_API), *[public] * stays_public]))
    coverage = Coverage([], [each.group_resource for each in COPIED])
    found = judge_entrances(course, after, Sockets(course.before, lambda *_: {}, ()), coverage)
    origin = "other namespaces" if is_removal else f"StatefulSet {namespace}/job"
    assert [each.is_removal for each in found if f"from {origin}" in each.message] == [is_removal]


def test_a_public_port_that_moves_is_no_harm_to_other_namespaces():
    """As in a Compose project, whose policy opens only the public port, and whose names lead to any port."""

    def site(port):
        name = item("Service", "name", {"selector": {"app": "web"}, "clusterIP": "None"})
        guard = policy(
            "web", "Ingress", {"from": [{"podSelector": {}}]}, {"ports": [{"port": port, "protocol": "TCP"}]}
        )
        return [*SHOP, service(target=port), name, guard, pod("job-1", namespace="other")]

    [line] = findings(site(8000), site(8001))
    assert line.endswith(f"requests to {SITE}, web.n:80 fail: the pods do not listen on port 8001")
