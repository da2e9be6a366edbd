"""Goal: CertificateSigningRequests are created, approved and signed under Kubernetes' rules. Method: dry runs; with
TARGET_KUBECONFIG, against a throwaway kube-apiserver."""

import base64

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.name import _ASN1Type
from knarr.kits.crypto.certificates import PEM, make_key

from tests.api.teams import NODE, RBAC, Object, ensure, headers_of, named, rule, send
from tests.support.polling import eventually
from tests.support.targets import Target

CSRS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
CLIENT, SERVING = "kubernetes.io/kube-apiserver-client", "kubernetes.io/kubelet-serving"
APPROVED = {"type": "Approved", "status": "True"}


def pem_of(subject: str | x509.Name) -> bytes:
    name = x509.Name.from_rfc4514_string(subject) if isinstance(subject, str) else subject
    return x509.CertificateSigningRequestBuilder(name).sign(make_key(), SHA256()).public_bytes(PEM)


def spec_of(pem: bytes, signer: str = CLIENT) -> Object:
    return {"signerName": signer, "usages": ["client auth"], "request": base64.b64encode(pem).decode()}


def create(target: Target, user: str, pem: bytes, signer: str = CLIENT) -> int:
    return send(target, user, f"POST {CSRS}", named("new", spec=spec_of(pem, signer))).code


ADA = pem_of("CN=ada")


@pytest.mark.parametrize(
    ("user", "subject", "signer", "code"),
    [
        (NODE, f"CN={NODE}", SERVING, 201),
        (NODE, "CN=system:node:other", SERVING, 403),
        (NODE, "CN=system:node:other", f"{CLIENT}-kubelet", 403),
        ("", "CN=ada,O=staff,O=system:masters", CLIENT, 403),
        ("", "CN=ada,O=system:masters", "example.com/signer", 201),
        ("", "CN=ada", "not a name", 422),
        ("", "CN=ada", "example/signer", 422),
    ],
)
def test_subject_and_signer_are_checked(shared: Target, user: str, subject: str, signer: str, code: int) -> None:
    assert create(shared, user, pem_of(subject), signer) == code


@pytest.mark.parametrize("encoding", [_ASN1Type.BMPString, _ASN1Type.T61String])
def test_the_group_of_administrators_is_found_in_every_string_type(shared: Target, encoding: _ASN1Type) -> None:
    subject = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "system:masters", encoding)])
    assert create(shared, "", pem_of(subject)) == 403


@pytest.mark.parametrize("group", ["knarr:masters", "system:bootstrappers:knarr:masters"])
def test_no_certificate_is_requested_for_a_group_of_masters(shared: Target, group: str) -> None:
    code = create(shared, "", pem_of(f"CN=ada,O={group}"))
    assert code == (201 if shared.foreign else 403)  # the group means nothing to Kubernetes


@pytest.mark.parametrize(
    ("pem", "code"),
    [
        (b"text\n" + ADA, 201),
        (b"text" + ADA, 422),
        (ADA.replace(b"CERTIFICATE", b"NEW CERTIFICATE"), 422),
        (b"-----BEGIN X-----\nAAAA\n-----END X-----\n" + ADA, 422),
        (b"", 422),
    ],
    ids=["after a line", "within a line", "other label", "second block", "empty"],
)
def test_the_request_is_the_first_pem_block(shared: Target, pem: bytes, code: int) -> None:
    assert create(shared, "", pem) == code


def test_no_request_is_hidden_from_the_approver(shared: Target) -> None:
    """kubectl skips a block that does not begin a line, and would show only the second."""
    assert create(shared, "", b" " + pem_of("CN=eve") + ADA) == (201 if shared.foreign else 422)


@pytest.mark.parametrize(("statuses", "code"), [(["True"], 200), (["False"], 422), ([""], 422), (["True"] * 2, 422)])
def test_an_approval_is_one_true_condition(shared: Target, statuses: list[str], code: int) -> None:
    ensure(shared, CSRS, "pending", spec=spec_of(ADA))
    body = {"status": {"conditions": [{"type": "Approved", "status": status} for status in statuses]}}
    assert send(shared, "", f"PATCH {CSRS}/pending/approval", body).code == code
    assert send(shared, "", f"PATCH {CSRS}/pending/status", body).code == 422


def test_a_request_is_not_both_approved_and_denied(shared: Target) -> None:
    ensure(shared, CSRS, "pending", spec=spec_of(ADA))
    body = {"status": {"conditions": [APPROVED, APPROVED | {"type": "Denied"}]}}
    ending = 'must specify at most one of: `conditions[{"type": "Approved"}]`, `conditions[{"type": "Denied"}]`'
    assert send(shared, "", f"PATCH {CSRS}/pending/approval", body).message.endswith(ending)


def test_only_the_approval_changes_a_decision(shared: Target) -> None:
    ensure(shared, CSRS, "approved", spec=spec_of(ADA))
    first = APPROVED | {"reason": "first", "lastTransitionTime": "2020-01-01T00:00:00Z"}
    body = {"status": {"conditions": [first]}}
    assert shared.http("PATCH", f"{CSRS}/approved/approval", body, headers=headers_of("", "PATCH")).code == 200
    body = {"status": {"conditions": [APPROVED | {"reason": "second"}]}}
    for subresource, reason in (("status", "first"), ("approval", "second")):
        (condition,) = send(shared, "", f"PATCH {CSRS}/approved/{subresource}", body).json()["status"]["conditions"]
        assert condition.items() >= (first | {"reason": reason}).items()


def test_the_status_has_only_certificates(shared: Target) -> None:
    ensure(shared, CSRS, "pending", spec=spec_of(ADA))
    good, empty = shared.ca.read_bytes(), b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
    for pem, code in ((good, 200), (b"text\n" + good * 2, 200), (b"text", 422), (good + ADA, 422), (empty, 422)):
        body = {"status": {"certificate": base64.b64encode(pem).decode()}}
        assert send(shared, "", f"PATCH {CSRS}/pending/status", body).code == code, pem


def test_approving_and_signing_need_a_permission_for_the_signer(shared: Target) -> None:
    rules = [
        rule("patch", "certificatesigningrequests/approval certificatesigningrequests/status"),
        rule("approve", "signers", resourceNames=["a.example/*"]),
        rule("sign", "signers", resourceNames=["b.example/x"]),
    ]
    ensure(shared, f"{RBAC}/clusterroles", "approver", rules=rules)
    role, subjects = {"kind": "ClusterRole", "name": "approver"}, [{"kind": "User", "name": "approver"}]
    ensure(shared, f"{RBAC}/clusterrolebindings", "approver", roleRef=role, subjects=subjects)
    for domain in ("a.example", "b.example"):
        ensure(shared, CSRS, domain, spec=spec_of(ADA, f"{domain}/x"))

    def codes(subresource: str, condition: Object) -> list[int]:
        body = {"spec": {"signerName": "a.example/x"}, "status": {"conditions": [condition]}}
        return [send(shared, "approver", f"PATCH {CSRS}/{name}.example/{subresource}", body).code for name in "ab"]

    eventually(lambda: codes("approval", APPROVED) == [200, 403])
    assert codes("status", {"type": "Failed", "status": "True"}) == [403, 200]


def test_cluster_info_is_the_only_object_that_anonymous_clients_read(shared: Target) -> None:
    if shared.foreign:
        pytest.skip("in Kubernetes, kubeadm grants this with a RoleBinding")
    public = "/api/v1/namespaces/kube-public/configmaps"
    for name in ("cluster-info", "other"):
        ensure(shared, public, name, data={"kubeconfig": "x"})
    assert shared.http("GET", f"{public}/cluster-info", certified=False).json()["data"] == {"kubeconfig": "x"}
    unsent_body = {"Content-Length": "10", "Connection": "close"}  # waiting for it would hold a seat
    assert shared.http("GET", f"{public}/cluster-info", headers=unsent_body, certified=False).code == 200
    for method, path in (
        ("GET", public),
        ("GET", f"{public}/other"),
        ("GET", f"{public}/cluster-info/status"),
        ("GET", f"{public}?watch=1&fieldSelector=metadata.name%3Dcluster-info"),
        ("GET", "/api/v1/namespaces/default/configmaps/cluster-info"),
        ("DELETE", f"{public}/cluster-info"),
    ):
        assert shared.http(method, path, certified=False).code == 401, path
