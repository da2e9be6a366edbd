"""Goal: every route that Traefik would drop or confuse is named, and no other. Method: the pure checks, with the
options of the real DaemonSet. tests/manual/ingress/test_faults.py compares the same Ingresses with the real Traefik."""

import base64
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ed448, ed25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from knarr.diagnosis.route_faults import is_route_reason
from knarr.ingress.key_pairs import key_pair_problem
from knarr.ingress.monitor import status_lines
from knarr.ingress.objects import Scope, traefik_objects
from knarr.ingress.route_checks import Facts, find_faults
from knarr.ingress.settings import IngressSettings
from knarr.ingress.traefik_options import TraefikOptions

from tests.support.clusters import run
from tests.support.routes import CASES, SERVICES, gateway_object, ingress
from tests.support.work import count_lines


def options(*arguments: str, is_default_class: bool = True) -> TraefikOptions:
    made = traefik_objects(IngressSettings(), Scope(is_default_class), "thumbprint")
    found = {each["kind"]: each for each in made if each["metadata"]["name"] == "traefik"}
    found["DaemonSet"]["spec"]["template"]["spec"]["containers"][0]["args"] += arguments
    return TraefikOptions(found["DaemonSet"], found["ConfigMap"])


def facts(*routes: Any, **changes: Any) -> Facts:
    namespaces = {each["metadata"]["namespace"] for each in routes}
    defaults = {
        "options": changes.get("options") or options(),
        "addresses": frozenset({"192.0.2.1"}),
        "services": {(namespace, each["metadata"]["name"]): each for namespace in namespaces for each in SERVICES},
        "secrets": {("a", "good"): "", ("a", "b-good"): "", ("a-b", "good"): "", ("a", "bad"): "it has no tls.key"},
        "ingress_classes": {"traefik": "traefik.io/ingress-controller", "nginx": "k8s.io/ingress-nginx"},
        "gateway_classes": {"traefik": "traefik.io/gateway-controller", "other": "example.com/other"},
    }
    return Facts(list(routes), **(defaults | changes))


def reasons(*routes: Any, **changes: Any) -> list[str]:
    return [fault.reason for _, faults in find_faults(facts(*routes, **changes)) for fault in faults]


@pytest.mark.parametrize("name", CASES)
def test_an_ingress_gets_the_reason_for_which_traefik_drops_it(name: str) -> None:
    reason, _, fields = CASES[name]
    assert reasons(ingress(name, **fields)) == reason.split()
    assert all(map(is_route_reason, reason.split()))
    assert not reasons(ingress(name, **fields, chosen="nginx"))


def test_further_arguments_of_traefik_count() -> None:
    extended = options(
        "--entryPoints.Internal.address=:81",
        "--providers.kubernetescrd",
        "--providers.kubernetesIngress.allowExternalNameServices=true",
    )
    router = {"entrypoints": "internal", "middlewares": "a-auth@kubernetescrd"}
    assert not reasons(ingress("web", router=router, backend="alias"), options=extended)


@pytest.mark.parametrize(
    ("tls", "reason"),
    [
        ({"hosts": ["web.test"], "secretName": "good"}, ""),
        ({"hosts": ["*.test", "more.example"], "secretName": "good"}, ""),
        ({"secretName": "good"}, ""),
        ({"hosts": ["wbe.test"], "secretName": "good"}, "TlsHostMismatch"),
        ({"hosts": ["web.test"], "secretName": "bad"}, "InvalidCertificate"),
        ({"hosts": ["web.test"], "secretName": "none"}, "MissingSecret"),
    ],
)
def test_the_tls_section_must_fit(tls: Any, reason: str) -> None:
    assert reasons(ingress("web", tls=[tls])) == reason.split()


def test_a_class_that_nobody_serves_is_named_despite_an_old_address() -> None:
    def served_at(address: str, chosen: str | None) -> Any:
        return ingress("web", chosen=chosen) | {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}

    assert reasons(ingress("web", chosen="typo")) == reasons(served_at("192.0.2.1", "typo")) == ["UnknownClass"]
    assert not reasons(served_at("192.0.2.2", "typo")) and not reasons(ingress("web", chosen=None))
    assert reasons(ingress("web", chosen=None), options=options(is_default_class=False)) == ["UnknownClass"]


@pytest.mark.parametrize(
    ("first", "second", "reason"),
    [
        (ingress("x", backend="b-web"), ingress("y", "a-b"), "NameCollision"),
        (ingress("b-x", host="y.test"), ingress("x", "a-b", host="y-test"), "NameCollision"),
        (ingress("x", host="y.z.test"), ingress("x-y", host="z.test"), "NameCollision"),
        (
            ingress("x", tls=[{"secretName": "b-good"}]),
            ingress("y", "a-b", tls=[{"secretName": "good"}]),
            "NameCollision",
        ),
        (ingress("x", path="/v1"), ingress("x", "b", path="/v1/"), "HostConflict"),
        (ingress("x", is_default=True), ingress("y", is_default=True), "HostConflict"),
        (ingress("x", path="/v1"), ingress("x", "b", path="/v2"), ""),
        (ingress("x", router={"entrypoints": "web"}), ingress("x", "b", router={"entrypoints": "websecure"}), ""),
        (ingress("x"), ingress("x", "b", chosen="nginx"), ""),
    ],
)
def test_both_routes_of_a_conflict_are_named(first: Any, second: Any, reason: str) -> None:
    assert reasons(first, second) == reason.split() * 2


def gateway(chosen: str = "traefik", **status: Any) -> Any:
    listeners = [{"name": "http", "port": 80, "hostname": "x.test"}]
    return gateway_object("Gateway", {"gatewayClassName": chosen, "listeners": listeners}, status)


def http_route(*conditions: Any, **spec: Any) -> Any:
    rules = [{"matches": [{"path": {"type": "PathPrefix", "value": "/"}}]}]
    accepted = {"type": "Accepted", "status": "True"}
    parent = {"controllerName": "traefik.io/gateway-controller", "conditions": [accepted, *conditions]}
    return gateway_object("HTTPRoute", {"parentRefs": [{"name": "web"}], "rules": rules} | spec, {"parents": [parent]})


def test_gateways_and_their_routes_are_checked() -> None:
    unresolved = {"type": "ResolvedRefs", "status": "False", "observedGeneration": 2}
    assert not reasons(gateway(), http_route(unresolved | {"observedGeneration": 1}))
    assert reasons(gateway(), http_route(unresolved)) == ["Condition"]
    assert reasons(gateway(listeners=[{"conditions": [{"type": "Conflicted", "status": "True"}]}])) == ["Condition"]
    assert not reasons(gateway("other"), http_route(unresolved))
    assert reasons(gateway("typo")) == ["UnknownClass"] and reasons(http_route()) == ["MissingGateway"]
    assert reasons(gateway(), http_route(), ingress("x", "b")) == ["HostConflict"] * 2
    assert reasons(gateway(), http_route(), ingress("y"), is_traefik_ready=False) == ["TraefikDown"] * 3


def test_a_wildcard_listener_with_many_exceptions_takes_the_requests_of_an_ingress() -> None:
    def wide(*hosts: str, routes: int = 1) -> Any:
        item = gateway(listeners=[{"name": "0", "attachedRoutes": routes}])
        listeners = ({"name": str(number), "hostname": host} for number, host in enumerate(("*.test", *hosts)))
        item["spec"]["listeners"] = [each | {"port": 80, "protocol": "HTTP"} for each in listeners]
        return item

    assert reasons(wide("blog.test"), ingress("x")) == ["TakenByListener"]
    assert not reasons(wide(), ingress("x")) and not reasons(wide("blog.test", routes=0), ingress("x"))
    assert not reasons(wide("blog.test", "x.test"), ingress("x"), ingress("y", router={"priority": "10000"}))


def test_a_route_of_another_shape_costs_only_itself() -> None:
    assert reasons(gateway(), http_route(hostnames=7), ingress("x", backend="none")) == ["MissingService"]


def test_the_work_grows_with_the_input_and_the_status_does_not() -> None:
    def lines(count: int) -> int:
        given, found = facts(*(ingress("x", f"n{number}") for number in range(count))), []
        executed = count_lines(lambda: found.extend(find_faults(given)))
        assert len(found) == count and len(status_lines(found)) == 21
        return executed

    assert lines(400) < 4.5 * lines(100)


def test_a_secret_must_hold_a_certificate_and_its_key(tmp_path: Any) -> None:
    def problem(certificate: bytes, key: bytes) -> str:
        return key_pair_problem({"data": {"tls.crt": base64.b64encode(certificate), "tls.key": base64.b64encode(key)}})

    def pem_of(key: Any) -> bytes:
        return bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))

    for kind in (["rsa:2048"], ["ed25519"], ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"]):
        arguments = ("-nodes", "-subj", "/CN=a", "-keyout", tmp_path / "key", "-newkey", *kind)
        certificate, key = run("openssl", "req", "-x509", *arguments).out.encode(), (tmp_path / "key").read_bytes()
        assert problem(certificate, key) == problem(key + certificate, certificate + key) == ""
    assert problem(certificate, run("openssl", "ec", "-in", tmp_path / "key").out.encode()) == ""
    assert "does not belong" in problem(certificate, pem_of(ed25519.Ed25519PrivateKey.generate()))
    assert "tls.key is not" in problem(certificate, pem_of(ed448.Ed448PrivateKey.generate()))
    assert "tls.crt is not" in problem(key, certificate) and problem(certificate, b"") == "it has no tls.key"
