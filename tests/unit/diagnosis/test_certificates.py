"""Goal: `why` checks the dates and names of the certificates that routes serve. Method: objects from memory, with real
certificates. Dates are days from now."""

import base64
from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from knarr.client.resources import SECRETS
from knarr.diagnosis.trimming import drop_unused_fields
from knarr.kits import clock
from knarr.kits.crypto.certificates import make_key, pem_of, pem_of_key

from tests.unit.diagnosis.fake_api import FakeApi, api_group, event, stored, verdicts

KEY = make_key()
KEY_PEM = pem_of_key(KEY).decode()


def certificate(start, end, subject="web", issuer="intermediate", hosts=()):
    names = [x509.Name.from_rfc4514_string(f"CN={each}") for each in (issuer, subject)]
    dates = [clock.now() + timedelta(each) for each in (start, end)]
    builder = x509.CertificateBuilder(*names, KEY.public_key(), 1, *dates)
    if hosts:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts)), critical=False)
    return pem_of(builder.sign(KEY, hashes.SHA256()))


def secret(*blocks, name="web"):
    data = {"tls.crt": "".join(blocks), "tls.key": KEY_PEM}
    return stored("Secret", name, data={key: base64.b64encode(text.encode()).decode() for key, text in data.items()})


def ingress(name="web", secret_name="web"):
    status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
    return stored("Ingress", name, {"tls": [{"hosts": ["web.test"], "secretName": secret_name}]}, status)


def gateway(mode="Terminate"):
    listener = {"hostname": "web.test", "tls": {"mode": mode, "certificateRefs": [{"name": "web"}]}}
    return stored(
        "Gateway", "web", {"listeners": [listener]}, {"conditions": [{"type": "Programmed", "status": "True"}]}
    )


class WithGateways(FakeApi):
    groups = (api_group("gateway.networking.k8s.io", "Gateway"),)


GOOD = certificate(-10, 80)
OLD_INTERMEDIATE = certificate(-900, -1, "intermediate", "root")


@pytest.mark.parametrize("route", [ingress(), gateway()], ids=lambda each: each["kind"])
@pytest.mark.parametrize(
    ("blocks", "expected"),
    [
        ([GOOD], []),
        ([certificate(-91, -1)], ["error CertificateExpired"]),
        ([certificate(1, 90)], ["error CertificateNotYetValid"]),
        ([certificate(-70, 20)], ["warning CertificateExpiring"]),
        ([certificate(-3, 3)], []),  # A short-lived one is not due for renewal yet.
        ([GOOD, OLD_INTERMEDIATE], ["error CertificateExpired"]),
        ([certificate(-70, 20), OLD_INTERMEDIATE], ["error CertificateExpired"]),
        ([GOOD, OLD_INTERMEDIATE, certificate(-9, 900, "intermediate", "root")], []),
        ([GOOD, certificate(-900, -1, "unrelated", "root")], []),
        ([GOOD, certificate(-900, -1, "intermediate", "intermediate")], []),
        ([certificate(-91, -1, "web", "web")], ["error CertificateExpired"]),
        (["-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"], []),
    ],
)
def test_the_dates_of_the_certificate_and_its_intermediates_count(route, blocks, expected):
    assert verdicts(WithGateways([route, secret(*blocks)]).why()) == expected


@pytest.mark.parametrize("route", [ingress(), gateway()], ids=lambda each: each["kind"])
@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("WEB.test", []),
        ("*.test", []),
        ("old.test", ["error CertificateNameMismatch"]),
        ("*.web.test", ["error CertificateNameMismatch"]),
    ],
)
def test_the_certificate_must_be_for_the_host(route, host, expected):
    assert verdicts(WithGateways([route, secret(certificate(-10, 80, hosts=[host]))]).why()) == expected


def test_the_certificate_of_another_ingress_may_serve_the_host():
    secrets = [secret(certificate(-10, 80, hosts=[host]), name=name) for name, host in (("web", "a"), ("b", "*.test"))]
    assert not FakeApi([ingress(), ingress("shop", "b"), *secrets]).why().findings


def test_a_host_that_an_issuer_may_still_add_is_only_a_warning():
    route = ingress()
    route["metadata"]["annotations"] = {"cert-manager.io/issuer": "ca"}
    diagnosis = FakeApi([route, secret(certificate(-10, 80, hosts=["old.test"]))]).why()
    assert verdicts(diagnosis) == ["warning CertificateNameMismatch"]


def test_a_secret_has_one_finding_for_all_routes_that_serve_it():
    (finding,) = WithGateways([ingress(), ingress("shop"), gateway(), secret(certificate(-91, -1))]).why().findings
    assert (finding.object.kind, finding.affected_counts) == ("Secret", {"Ingress": 2, "Gateway": 1})


def test_a_certificate_that_no_route_serves_is_ignored():
    assert not WithGateways([gateway("Passthrough"), secret(certificate(-91, -1))]).why().findings


def test_a_failing_renewal_is_reported_once_with_the_date():
    failure = event("e", "CertificateFailed", "Secret web: refused") | {"involvedObject": {"uid": "Ingress-web"}}
    failure["metadata"]["annotations"] = {"knarr.dev/detail": failure["message"]}
    (finding,) = FakeApi([ingress(), failure, secret(certificate(-91, -1))]).why().findings
    assert finding.reason == "CertificateFailed" and "expired on" in finding.evidence[-1]


def test_the_key_is_not_kept_even_if_it_is_in_the_certificates_file():
    kept = repr(drop_unused_fields(SECRETS, secret(KEY_PEM, GOOD)))
    assert GOOD.splitlines()[1] in kept
    assert KEY_PEM.splitlines()[1] not in kept and base64.b64encode(KEY_PEM.encode())[:60].decode() not in kept
