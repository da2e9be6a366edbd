"""Requests for certificates: what the cluster's authority signs once they are approved, and how long they are kept."""

import base64
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID
from knarr.client.protocol import Object
from knarr.client.resources import CERTIFICATE_SIGNING_REQUESTS
from knarr.controllers.access import certificate_signing
from knarr.kits.crypto.certificates import general_names, make_key, pem_of_key

from tests.unit.controllers.support import World

CLIENT = "kubernetes.io/kube-apiserver-client"
KUBELET = f"{CLIENT}-kubelet"
SERVING = "kubernetes.io/kubelet-serving"
NODE = ("system:node:a", "system:nodes")
EMAIL, URI = x509.RFC822Name("a@example.com"), x509.UniformResourceIdentifier("spiffe://example.com/a")


def authority() -> dict[str, str]:
    key, now = make_key(), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ca")])
    made = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + timedelta(days=3650))
    certificate = made.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    return {"root_ca": certificate.decode(), "signing_key": pem_of_key(key).decode()}


def asked(names: str, group: str, *hosts: str, other: x509.GeneralName | None = None) -> str:
    subject = [
        x509.NameAttribute(NameOID.ORGANIZATION_NAME, group),
        *(x509.NameAttribute(NameOID.COMMON_NAME, name) for name in names.split(",")),
    ]
    builder = x509.CertificateSigningRequestBuilder(x509.Name(subject))
    if alternatives := general_names(hosts) + ([other] if other else []):
        builder = builder.add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
    return base64.b64encode(builder.sign(make_key(), hashes.SHA256()).public_bytes(Encoding.PEM)).decode()


def put(w: World, request: str, signer: str = CLIENT, usage: str = "client auth", **more: Any) -> Object:
    spec = {"request": request, "signerName": signer, "usages": [usage, "digital signature"], **more}
    return w.put(CERTIFICATE_SIGNING_REQUESTS, {"metadata": {"name": "r"}, "spec": spec})


def decide(w: World, kind: str, value: str = "True") -> Object:
    (found,) = w.of(CERTIFICATE_SIGNING_REQUESTS)
    decided = {"type": kind, "status": value, "lastUpdateTime": w.now.strftime("%Y-%m-%dT%H:%M:%SZ")}
    w.put(CERTIFICATE_SIGNING_REQUESTS, found | {"status": {"conditions": [decided]}})
    w.settle()
    status: Object = w.of(CERTIFICATE_SIGNING_REQUESTS)[0]["status"]
    return status


def test_an_approved_request_is_signed_as_it_asks() -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, asked("ada", "staff"), expirationSeconds=3600)
    assert w.settle() == 0
    certificate = x509.load_pem_x509_certificate(base64.b64decode(decide(w, "Approved")["certificate"]))
    assert certificate.subject.rfc4514_string() == "CN=ada,O=staff"
    assert certificate.not_valid_after_utc - w.now <= timedelta(hours=1)
    assert w.settle() == 0


def issued(request: str, **spec: Any) -> x509.Certificate:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, request, **spec)
    return x509.load_pem_x509_certificate(base64.b64decode(decide(w, "Approved")["certificate"]))


def test_key_usage_is_left_out_if_it_would_be_empty() -> None:
    certificate = issued(asked("ada", "staff"), usages=["client auth"])
    assert not any(isinstance(extension.value, x509.KeyUsage) for extension in certificate.extensions)


@pytest.mark.parametrize(("requested", "valid"), [(1, 900), (3600, 3900), (86400, 86400), (2**31 - 1, 365 * 86400)])
def test_lifetimes_are_bounded_and_backdated(requested: int, valid: int) -> None:
    certificate = issued(asked("ada", "staff"), expirationSeconds=requested)
    assert certificate.not_valid_after_utc - certificate.not_valid_before_utc == timedelta(seconds=valid)


def test_a_kubelet_must_request_digital_signature() -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, asked(*NODE), KUBELET, usages=["client auth"])
    assert decide(w, "Approved")["conditions"][1]["message"].startswith("usages did not match")


def test_an_approval_with_status_false_is_not_signed() -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, asked("ada", "staff"))
    assert "certificate" not in decide(w, "Approved", "False")


@pytest.mark.parametrize(
    ("signer", "minutes", "kept"),
    [("a.b/c", 1439, True), ("a.b/c", 1441, False), (CLIENT, 9, True), (CLIENT, 11, False)],
)
def test_an_approved_request_stays_a_day_or_until_it_expires(signer: str, minutes: int, kept: bool) -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, asked("ada", "staff"), signer, expirationSeconds=600)
    decide(w, "Approved")
    w.now += timedelta(minutes=minutes)
    w.step("certificatesigningrequest-signing", "/r")
    assert bool(w.of(CERTIFICATE_SIGNING_REQUESTS)) is kept


def test_a_denied_request_is_not_signed() -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, asked("ada", "staff"))
    assert "certificate" not in decide(w, "Denied")


@pytest.mark.parametrize(
    ("signer", "usage", "request_", "why"),
    [
        (KUBELET, "client auth", asked("system:node:a", "system:nodes"), ""),
        (KUBELET, "client auth", asked("system:node:a", "staff"), "subject organization is not system:nodes"),
        (KUBELET, "client auth", asked("a", "system:nodes"), "subject common name does not begin with system:node:"),
        (SERVING, "server auth", asked("system:node:a", "system:nodes", "10.0.0.1"), ""),
        (SERVING, "server auth", asked("system:node:a", "system:nodes"), "DNS or IP subjectAltName is required"),
        (CLIENT, "server auth", asked("a", "b"), "invalid usage for client certificate: server auth"),
        (CLIENT, "key encipherment", asked("a", "b"), "missing required usage for client certificate: client auth"),
        (CLIENT, "client auth", asked("a", "knarr:masters"), "subject organization knarr:masters is reserved"),
        (CLIENT, "client auth", asked("a", "system:bootstrappers:knarr:masters"), "subject organization system:boot"),
        (CLIENT, "client auth", asked("a", "system:masters"), "subject organization system:masters is reserved"),
        (CLIENT, "client auth", base64.b64encode(base64.b64decode(asked("a", "b")) * 2).decode(), "unable to parse"),
        (CLIENT, "client auth", "bm90aGluZw==", "unable to parse certificate request"),
        (KUBELET, "server auth", asked(*NODE), "usages did not match [client auth digital signature key encipherment]"),
        (KUBELET, "client auth", asked(*NODE, "a"), "DNS subjectAltNames are not allowed"),
        (KUBELET, "client auth", asked(*NODE, "10.0.0.1"), "IP subjectAltNames are not allowed"),
        (SERVING, "server auth", asked(*NODE, other=EMAIL), "DNS or IP subjectAltName is required"),
        (SERVING, "server auth", asked(*NODE, "a", other=EMAIL), "Email subjectAltNames are not allowed"),
        (SERVING, "server auth", asked(*NODE, "a", other=URI), "URI subjectAltNames are not allowed"),
        (KUBELET, "client auth", asked("system:node:a,admin", "system:nodes"), "subject has more than one"),
    ],
    ids=lambda value: "request" if len(value) > 200 else value,
)
def test_what_each_signer_signs(signer: str, usage: str, request_: str, why: str) -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, request_, signer, usage)
    status = decide(w, "Approved")
    if why:
        assert status["conditions"][1]["message"].startswith(why)
        assert "certificate" not in status
    else:
        assert status["certificate"]


def test_others_have_signers_of_their_own() -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, asked("a", "b"), "example.com/signer")
    assert "certificate" not in decide(w, "Approved")


def test_requests_go_in_time() -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    put(w, asked("ada", "staff"))
    w.settle()
    w.now += timedelta(hours=23)
    w.look_again("certificatesigningrequest-signing", "/r")
    assert w.settle() == 0
    decide(w, "Approved")
    w.now += timedelta(hours=1, seconds=1)
    w.look_again("certificatesigningrequest-signing", "/r")
    w.settle()
    assert w.of(CERTIFICATE_SIGNING_REQUESTS) == []


@pytest.mark.parametrize(
    ("sender", "permission", "subject", "signer", "approved"),
    [
        ("token", "nodeclient", NODE, KUBELET, True),
        ("system:node:a", "selfnodeclient", NODE, KUBELET, True),
        ("system:node:b", "selfnodeclient", NODE, KUBELET, False),
        ("token", "status", NODE, KUBELET, False),
        ("token", "nodeclient", ("ada", "system:nodes"), KUBELET, False),
        ("token", "nodeclient", ("system:node:a", "system:masters"), KUBELET, False),
        ("token", "nodeclient", NODE, CLIENT, False),
    ],
)
def test_a_kubelets_request_is_approved_if_its_sender_has_the_permission(
    sender: str, permission: str, subject: tuple[str, str], signer: str, approved: bool
) -> None:
    w = World(certificate_signing.CONTROLLER, settings=authority())
    w.allowed.add((sender, permission))
    put(w, asked(*subject), signer, username=sender)
    w.settle()
    status = w.of(CERTIFICATE_SIGNING_REQUESTS)[0].get("status", {})
    assert [each["reason"] for each in status.get("conditions", ())] == ["AutoApproved"] * approved
    assert ("certificate" in status) == approved


@pytest.mark.parametrize(
    ("usage", "expected"), [("digital signature", (True, False)), ("key encipherment", (False, True))]
)
def test_a_certificate_has_exactly_the_requested_usages(usage: str, expected: tuple[bool, bool]) -> None:
    extension = issued(asked("ada", "staff"), usages=["client auth", usage]).extensions.get_extension_for_class
    key_usage = extension(x509.KeyUsage).value
    assert (key_usage.digital_signature, key_usage.key_encipherment) == expected
    assert list(extension(x509.ExtendedKeyUsage).value) == [x509.ExtendedKeyUsageOID.CLIENT_AUTH]
