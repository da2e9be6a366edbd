"""Goal: `why` names an entrance that a policy closes by mistake, or behind which a server hangs, and lets deliberate
isolation pass. Method: objects from memory."""

import pytest
from knarr.client.resources import INGRESSES, SERVICES
from knarr.diagnosis.route_faults import GATEWAY_GROUP

from tests.unit.diagnosis.entrance_objects import (
    app,
    built_in_ingress,
    endpoint_slice,
    gateway,
    in_namespace,
    ingress,
    pod,
    policy,
    route,
    service,
)
from tests.unit.diagnosis.fake_api import FakeApi, ago, api_group, verdicts
from tests.unit.diagnosis.test_restarts import Cluster, running

BLOCKED, MISMATCH, WARNING = ["error BlockedByPolicy"], ["error PolicyPortMismatch"], ["warning BlockedByPolicy"]
PORTS = [{"containerPort": 8080}, {"containerPort": 9100}]
METRICS = {"name": "metrics", "port": 9100, "targetPort": 9100}
NODE_PORT = {"type": "NodePort", "ports": [{"nodePort": 30080}]}


def allow(port=None, *peers):
    return policy(ingress=[{"ports": [{"port": port}] if port else [], "from": list(peers)}])


def why(*items, subject=(), env=(), **spec):
    return FakeApi(
        [service(**spec), endpoint_slice("www", True), pod(ports=PORTS), pod("shop", env=list(env)), *items]
    ).why(*subject)


@pytest.mark.parametrize("subject", [(), (SERVICES, "web")])
@pytest.mark.parametrize(
    ("policies", "spec", "expected"),
    [
        ([allow(80)], {}, MISMATCH),
        ([allow(30080)], NODE_PORT, MISMATCH),
        ([policy("out", "shop", egress=[{"to": [app("web")], "ports": [{"port": 80}]}])], {}, MISMATCH),
        ([allow(8081)], {}, WARNING),
        ([allow(9090, in_namespace("monitoring"))], {}, WARNING),
        ([allow(8081)], {"env": [{"name": "API_URL", "value": "http://web:80/"}]}, BLOCKED),
        ([policy(ingress=[])], NODE_PORT, BLOCKED),
        ([allow(8080, app("shop"))], {"type": "LoadBalancer", "addresses": ["192.0.2.9"]}, BLOCKED),
        ([allow(8080, app("shop")), policy("out", "shop", egress=[])], {}, BLOCKED),
        ([policy(ingress=[])], {"env": [{"name": "API_URL", "value": "http://web:80/"}]}, BLOCKED),
        ([policy(ingress=[])], {}, WARNING),
        ([allow(8080, app("nightly"))], {}, WARNING),
        ([allow(8080)], {"ports": [METRICS]}, WARNING),
        ([allow(8080, app("shop"))], NODE_PORT, WARNING),
        ([allow(8080, app("shop")), policy("default", "", ingress=[])], {}, []),
        ([allow(8080)], {"ports": [{}, METRICS]}, []),
        ([allow(8080)], {"ports": [{}, METRICS | {"port": 8080}]}, []),
        ([policy("out", "shop", egress=[{"ports": [{"port": 80}]}])], {}, []),
        ([policy(ingress=[])], {"ports": [], "clusterIP": "None"}, []),
        ([policy("quarantine", "shop", ingress=[], egress=[])], {}, []),
    ],
)
def test_only_a_policy_that_contradicts_a_service_is_an_error(policies, spec, expected, subject):
    assert verdicts(why(*policies, subject=subject, **spec)) == expected


def test_a_policy_that_closes_only_some_pods_of_a_service_is_an_error():
    guard = policy(ingress=[])
    guard["spec"]["podSelector"] = {"matchLabels": {"track": "canary"}}
    assert verdicts(why(guard, pod("web-2", labels={"app": "web", "track": "canary"}))) == BLOCKED


def test_a_server_that_advertises_its_own_service_is_no_client():
    server = pod("web-2", labels={"app": "web"}, env=[{"name": "ADVERTISED_URL", "value": "http://web:80/"}])
    assert verdicts(why(policy(ingress=[]), server)) == WARNING


def test_the_hint_names_the_port_of_the_pods():
    (finding,) = why(allow(80)).findings
    assert finding.hint == "add port 8080 to the rule that has port 80: knarr edit networkpolicy/guard -n team"


@pytest.mark.parametrize("subject", [(), (INGRESSES, "shop")])
@pytest.mark.parametrize(
    ("guard", "expected"),
    [(allow(8080, app("shop")), BLOCKED), (allow(80), MISMATCH), (allow(8080, in_namespace("knarr-ingress")), [])],
)
def test_a_route_needs_a_rule_for_the_ingress_controller(guard, expected, subject):
    found = verdicts(why(guard, ingress(), *built_in_ingress(), subject=subject))
    assert [each for each in found if "Policy" in each] == expected


@pytest.mark.parametrize(("peer", "expected"), [(app("shop"), BLOCKED), (in_namespace("knarr-ingress"), [])])
def test_a_route_of_a_gateway_needs_one_too(peer, expected):
    items = [service(), pod(), pod("shop"), allow(8080, peer), gateway(), route(), *built_in_ingress()]
    api = FakeApi(items)
    api.groups = [api_group(GATEWAY_GROUP, "HTTPRoute")]
    for kind in ("Gateway", "GatewayClass"):
        api.groups[0]["versions"][0]["resources"] += api_group(GATEWAY_GROUP, kind)["versions"][0]["resources"]
    assert [each for each in verdicts(api.why()) if "Policy" in each] == expected


def test_a_pod_that_its_node_reports_late_is_unchecked_and_its_ports_are_not_suspected():
    report = Cluster([service(), endpoint_slice("www", True), running()], late=True).why(SERVICES, "web")
    assert (verdicts(report), report.status) == ([], "unknown")


def test_policies_that_cannot_be_read_are_no_all_clear():
    assert Cluster([service(), pod()], forbidden=["networkpolicies"]).why(SERVICES, "web").status == "unknown"


@pytest.mark.parametrize(
    ("port", "age", "expected"),
    [(8080, 600, ["error NotResponding"]), (8080, 60, ["progressing NotResponding"]), (9, 600, [])],
)
def test_a_server_that_leaves_connections_waiting_is_named(port, age, expected):
    server = running()
    server["status"]["containerStatuses"][0]["state"] = {"running": {"startedAt": ago(age)}}
    facts = {"listeners": [["TCP", "0.0.0.0", 8080]], "stalledPorts": [[port, 2, 45]]}
    assert verdicts(Cluster([service(), endpoint_slice("www", True), server], **facts).why(SERVICES, "web")) == expected
