"""Goal: `why` names the faults of Ingresses, Gateways and routes, and takes no hint from an Event. Method: a reader
with fixed objects. tests/unit/ingress/test_route_checks.py has the faults that the leading master finds."""

from unittest.mock import AsyncMock, Mock

import pytest
from knarr.conventions.faults import ref_of
from knarr.diagnosis import run
from knarr.diagnosis.inquiry import Inquiry, Verdict
from knarr.diagnosis.reader import MISSING, Event, Reader, _summarize_event
from knarr.diagnosis.route_faults import Fault
from knarr.ingress.fault_events import _event

from tests.support.routes import gateway_object, ingress

CREATED = "2001-01-01T00:00:00Z"
TLS = [{"hosts": ["web.test"], "secretName": "web"}]


async def findings(item, *events, others=()):
    """events: reason and detail. others: the objects that may be read; MISSING ones are given by their kinds."""

    async def get(resource, *_, **__):
        if resource.kind in others:
            return MISSING
        return next((each for each in others if not isinstance(each, str) and each["kind"] == resource.kind), None)

    async def examine(inquiry, each):
        if each["kind"] != "DaemonSet":
            return await run._run_check_for_kind(inquiry, each)
        return Verdict("its pod is not available", [inquiry.cause("error", "CrashLoop", "it crashes", ref_of(each))])

    reader = Mock(Reader, get=get, scope=None)
    reported = [Event(0, True, reason, "", "", detail=detail) for reason, detail in events]
    reader.events = AsyncMock(side_effect=lambda each: reported if each is item else [])
    item["metadata"]["creationTimestamp"] = CREATED
    verdict = await Inquiry(reader, Mock(), 2e9, examine, may_connect=False).check(item)
    return {cause.reason: cause.finding() for cause in verdict.causes}


def served(*, acme=False, **fields):
    item = ingress("web", **fields) | {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}
    item["metadata"]["annotations"]["kubernetes.io/tls-acme"] = str(acme).lower()
    return item


@pytest.mark.parametrize(
    ("item", "reason"),
    [
        (served(acme=True, tls=TLS), ""),
        (served(acme=True), "AcmeWithoutTls"),
        (served(host="shop.test", tls=TLS), "TlsHostMismatch"),
        (served(router={"middlewares": "redirect-to-https"}), "MiddlewareWithoutProvider"),
        (served(router={"middlewares": "redirect-to-https"}, chosen="nginx"), ""),
    ],
)
async def test_a_fault_of_the_ingress_itself_needs_no_event(item, reason):
    assert list(await findings(item)) == reason.split()


async def test_a_failed_order_is_named_with_and_without_an_old_certificate():
    events = ("MissingService", "Service web does not exist"), ("CertificateFailed", "Secret web: refused")
    for others, reason in (((), "CertificateFailed"), (("Secret",), "NoCertificate")):
        found = await findings(served(acme=True, tls=TLS), *events, others=others)
        assert {key: each.evidence for key, each in found.items()} == {reason: ("Secret web: refused",)}


async def test_an_event_gives_only_evidence():
    (finding,) = (await findings(served(), ("HostConflict", "forged"))).values()
    assert finding.evidence == ("forged",) and "forged" not in finding.message + finding.hint


def test_the_text_of_a_fault_does_not_depend_on_the_words_of_its_event():
    fault = Fault("HostConflict", "a path with ; hint: in it")
    event = _summarize_event(_event("name", {"namespace": "shop"}, fault) | {"message": "other words"})
    assert Fault(event.reason, event.detail) == fault


async def test_a_missing_traefik_leads_to_its_daemon_set():
    down = ("TraefikDown", "")
    daemon_set = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "traefik"}}
    assert "why daemonset/traefik -n knarr-ingress" in (await findings(served(), down))["TraefikDown"].hint
    assert "does not exist" in (await findings(served(), down, others=["DaemonSet"]))["TraefikDown"].evidence[0]
    assert list(await findings(ingress("web"), others=[daemon_set])) == ["TraefikDown", "CrashLoop"]
    assert not await findings(served(), down, others=[daemon_set | {"status": {"numberReady": 1}}])


async def test_a_route_is_judged_by_its_conditions_and_its_gateway():
    def route(accepted=""):
        parents = [{"conditions": [{"type": "Accepted", "status": accepted, "reason": "Because"}]}] if accepted else []
        return gateway_object("HTTPRoute", {"parentRefs": [{"name": "web"}]}, {"parents": parents})

    closed = {"name": "alt", "conditions": [{"type": "Accepted", "status": "False", "reason": "PortUnavailable"}]}
    gateway = gateway_object("Gateway", {"listeners": [{}, {}]}, {"listeners": [closed]})
    assert "Accepted=False (Because)" in (await findings(route("False")))["Condition"].message
    assert list(await findings(route())) == ["NotObserved"]
    assert "Gateway web: its listener alt" in (await findings(route(), others=[gateway]))["Condition"].message
    assert not await findings(route("True"), others=[gateway])


async def test_a_regular_expression_that_traefik_rejects_is_found_in_an_accepted_route():
    def route(match, controller="traefik.io/gateway-controller"):
        parent = {"controllerName": controller, "conditions": [{"type": "Accepted", "status": "True"}]}
        return gateway_object("HTTPRoute", {"rules": [{"matches": [match]}]}, {"parents": [parent]})

    broken = {"type": "RegularExpression", "value": "/(a"}
    for match in ({"path": broken}, {"headers": [broken]}, {"queryParams": [broken]}):
        assert "unmatched (" in (await findings(route(match)))["InvalidRule"].message
    assert not await findings(route({"path": broken | {"type": "Exact"}}))
    assert not await findings(route({"path": broken}, "example.com/other"))
