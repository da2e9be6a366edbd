"""Goal: PodCertificateRequests and ClusterTrustBundles are written only by those whom Kubernetes allows, and an issued
certificate fits its request. Method: mostly dry runs; with TARGET_KUBECONFIG, against a throwaway kube-apiserver."""

import base64
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed448, rsa

from tests.api.teams import NODE, POD, Object, ensure, grant, headers_of, named, rule, send
from tests.support.polling import eventually
from tests.support.targets import Answer, Target
from tests.support.x509_samples import CA, SIGNER, issued, outcome, pem_block, request_spec, stub_request

A = "/api/v1/namespaces/a"
GROUP = "/apis/certificates.k8s.io/v1"
REQUESTS, BUNDLES = f"{GROUP}/namespaces/a/podcertificaterequests", f"{GROUP}/clustertrustbundles"
# Go's library makes such a CA from an almost empty template: its serial number is 0, and its dates are in the year 1.
MINIMAL_CA = """-----BEGIN CERTIFICATE-----
MIHkMIGXoAMCAQICAQAwBQYDK2VwMAAwIhgPMDAwMTAxMDEwMDAwMDBaGA8wMDAx
MDEwMTAwMDAwMFowADAqMAUGAytlcAMhAM9GTXi+PluTtruL2IyESSZWXEF9FM7k
H+g8DTkkG8QFozIwMDAPBgNVHRMBAf8EBTADAQH/MB0GA1UdDgQWBBSr30f0BT0G
xU83LiUP5mAbPDRw9zAFBgMrZXADQQD7Jx6hHIsrS2KWosUqb7HKioJJ7T49ywZ3
hdfgWbfVbQ5zsUrnjvvKWzAYl85RLBgLtkqOw6kqjCyWEV/R56oN
-----END CERTIFICATE-----
"""


def check(response: Answer, code: int, ending: str = "") -> None:
    assert response.code == code, response.body
    assert response.json().get("message", "").endswith(ending)


def create(target: Target, user: str, spec: Object) -> Answer:
    return send(target, user, f"POST {REQUESTS}", named("new", spec=spec))


@pytest.mark.parametrize(
    ("make_key", "error"),
    [
        (lambda: ec.generate_private_key(ec.SECP256R1()), ""),
        (lambda: ec.generate_private_key(ec.SECP384R1()), ""),
        (lambda: ec.generate_private_key(ec.SECP521R1()), ""),
        (lambda: rsa.generate_private_key(65537, 3072), ""),
        (
            lambda: rsa.generate_private_key(65537, 1024),
            '"1024-bit modulus": RSA keys must have modulus size 3072 or 4096',
        ),
        (lambda: ec.generate_private_key(ec.SECP224R1()), "elliptic public keys must use curve P256, P384, or P521"),
        (lambda: ec.generate_private_key(ec.SECP256K1()), "Invalid value: must be a valid PKCS#10 CSR"),
        (ed448.Ed448PrivateKey.generate, "supported types are Ed25519, ECDSA, and RSA"),
    ],
)
def test_only_supported_keys_get_certificates(shared: Target, make_key: Callable[[], Any], error: str) -> None:
    key = make_key()
    body = {"metadata": {"generateName": "key-"}, "spec": request_spec(stubPKCS10Request=stub_request(key))}
    response = shared.http("POST", REQUESTS, body)
    check(response, 422 if error else 201, error)
    if not error:
        path = f"{REQUESTS}/{response.json()['metadata']['name']}/status"
        check(send(shared, "", f"PATCH {path}", {"status": issued(key, datetime.now(UTC))}), 200)


def test_a_request_is_signed_by_its_key(shared: Target) -> None:
    forged = base64.b64encode(base64.b64decode(stub_request())[:-4] + bytes(4)).decode()
    check(create(shared, "", request_spec(stubPKCS10Request=forged)), 422, "Invalid value: invalid signature")


@pytest.mark.parametrize(
    ("minutes", "options", "more", "error"),
    [
        (-2, {"hours": 24}, CA, ""),
        (-6, {}, "", "must be set to within 5 minutes of kube-apiserver's current time"),
        (9, {}, "", "must be set to within 5 minutes of kube-apiserver's current time"),
        (0, {"hours": 0.75}, "", "Invalid value: 2700000000000: leaf certificate lifetime must be >= 1 hour"),
        (0, {"hours": 25}, "", "must be <= spec.maxExpirationSeconds (86400)"),
        (0, {"refresh_minutes": 9}, "", "must be at least 10 minutes after status.notBefore"),
        (0, {"refresh_minutes": 51}, "", "must be at least 10 minutes before status.notAfter"),
        (0, {}, pem_block("X"), "must consist entirely of CERTFICATE PEM blocks"),
        (0, {}, pem_block("CERTIFICATE"), "intermediate certificate does not parse as valid X.509"),
        (0, {}, " " * 102400, "may not be more than 102400 bytes"),
    ],
    ids=lambda value: str(value).strip()[-20:],
)
def test_an_issued_certificate_is_validated(
    shared: Target, minutes: int, options: Object, more: str, error: str
) -> None:
    ensure(shared, REQUESTS, "pending", spec=request_spec())
    status = issued(start=datetime.now(UTC) + timedelta(minutes=minutes), **options)
    status["certificateChain"] += more
    check(send(shared, "", f"PATCH {REQUESTS}/pending/status", {"status": status}), 422 if error else 200, error)


def test_an_issued_request_is_final_and_shown_in_tables(shared: Target) -> None:
    ensure(shared, REQUESTS, "issued", spec=request_spec(podName="p", unverifiedUserAnnotations={"a.example/b": "c"}))
    status = issued(start=datetime.now(UTC))
    patch = [{"op": "add", "path": f"/status/{field}", "value": value} for field, value in status.items()]
    headers = {"Content-Type": "application/json-patch+json"}
    check(shared.http("PATCH", f"{REQUESTS}/issued/status", patch, headers=headers), 200)
    response = send(shared, "", f"PATCH {REQUESTS}/issued/status", {"status": outcome("Failed")})
    check(response, 422, "immutable after PodCertificateRequest is issued, denied, or failed")
    query = f"fieldSelector=spec.podName=p,spec.nodeName=x,spec.signerName={SIGNER}"
    table = shared.http(
        "GET", f"{REQUESTS}?{query}", headers={"Accept": "application/json;as=Table;g=meta.k8s.io;v=v1"}
    )
    assert [row["cells"] for row in table.json()["rows"]] == [
        ["issued", "p", "x", "x", SIGNER, "Issued", "a.example/b=c"]
    ]


def test_a_status_needs_the_verb_sign(shared: Target) -> None:
    ensure(shared, REQUESTS, "pending", spec=request_spec())
    request, denied = f"PATCH {REQUESTS}/pending/status", {"status": outcome("Denied")}
    check(send(shared, "updater", request, {}), 200)
    check(send(shared, "updater", request, denied), 422, f'"updater" is not permitted to "sign" for signer "{SIGNER}"')
    grant(shared, "signer", rule("patch", "*"), rule("sign", "signers", resourceNames=["a.example/*"]))
    check(send(shared, "signer", request, denied), 200)


@pytest.fixture(scope="module")
def own(shared: Target) -> Object:
    """The spec of a request that the node may create."""
    source = {"podCertificate": {"signerName": SIGNER, "keyType": "ED25519", "credentialBundlePath": "c"}}
    volumes = [{"name": "v", "projected": {"sources": [source]}}]
    ensure(shared, f"{A}/pods", "certified", spec=POD | {"nodeName": "mine", "volumes": volumes})
    mirror = {"annotations": {"kubernetes.io/config.mirror": "x"}}
    ensure(shared, f"{A}/pods", "static", metadata=mirror, spec=POD | {"nodeName": "mine"})
    spec = request_spec(
        **reference(shared, "pod", f"{A}/pods/certified"),
        **reference(shared, "serviceAccount", f"{A}/serviceaccounts/default"),
        **reference(shared, "node", "/api/v1/nodes/mine"),
    )
    eventually(lambda: create(shared, NODE, spec).code == 201)
    return spec


def reference(target: Target, prefix: str, path: str) -> Object:
    metadata = target.get(path)["metadata"]
    return {f"{prefix}Name": metadata["name"], f"{prefix}UID": metadata["uid"]}


@pytest.mark.parametrize(
    ("field", "value", "code", "ending"),
    [
        ("nodeName", "other", 403, 'which is not the requesting node "mine"'),
        ("nodeUID", "u", 500, 'names node UID "u", inconsistent with the running node ("{nodeUID}")'),
        ("podName", "none", 500, 'pod "a/none" named in the PodCertificateRequest: pod "none" not found'),
        ("podName", "", 500, 'pod "" not found'),
        ("podUID", "u", 500, 'contains pod UID ("u") which differs from running pod "{podUID}"'),
        ("serviceAccountName", "other", 403, '("other") that differs from running pod ("default")'),
        ("serviceAccountUID", "u", 500, 'differs from the running service account ("{serviceAccountUID}")'),
        ("signerName", "b.example/c", 403, 'does not mount a podCertificate projected volume for signer "b.example/c"'),
        ("pod", "other", 403, 'is not running on node "mine" named in the PodCertificateRequest'),
        ("pod", "static", 403, 'pod "a/static" is a mirror pod'),
    ],
)
def test_a_node_requests_only_what_its_pods_mount(
    shared: Target, own: Object, field: str, value: str, code: int, ending: str
) -> None:
    changed = reference(shared, "pod", f"{A}/pods/{value}") if field == "pod" else {field: value}
    check(create(shared, NODE, own | changed), code, ending.format(**own))


def test_a_role_grants_a_node_another_signer(shared: Target, own: Object) -> None:
    verb = "request-serviceaccounts-podcertificate-signer"
    grant(shared, NODE, rule(verb, "c.example:granted", resourceNames=["default"]))
    check(create(shared, NODE, own | {"signerName": "c.example/granted"}), 201)


def test_a_node_reads_only_its_own_requests(shared: Target, own: Object) -> None:
    check(shared.http("POST", REQUESTS, named("own", spec=own), headers=headers_of(NODE, "POST")), 201)
    ensure(shared, REQUESTS, "pending", spec=request_spec())
    eventually(lambda: send(shared, NODE, f"GET {REQUESTS}/own").code == 200)
    listed = send(shared, NODE, f"GET {GROUP}/podcertificaterequests?fieldSelector=spec.nodeName=mine").json()
    assert [item["metadata"]["name"] for item in listed["items"]] == ["own"]
    check(send(shared, NODE, f"GET {REQUESTS}/pending"), 403, "between node 'mine' and this object")
    check(send(shared, NODE, f"GET {REQUESTS}"), 403, "with nodeName field selector")
    check(send(shared, NODE, f"DELETE {REQUESTS}/own"), 403, "nodes may not delete podcertificaterequests")
    check(send(shared, NODE, f"PATCH {REQUESTS}/own/status", {}), 403, "status subresource of PodCertificateRequests")


def test_a_signers_bundle_needs_the_verb_attest(shared: Target) -> None:
    grant(shared, "attester", rule("*", "clustertrustbundles"), rule("attest", "signers", resourceNames=[SIGNER]))
    for name, signer, code in (
        ("plain", "", 201),
        ("a.example:signer:b", SIGNER, 201),
        ("a.example:x:b", "a.example/x", 403),
    ):
        spec = {"signerName": signer, "trustBundle": MINIMAL_CA}
        check(send(shared, "attester", f"POST {BUNDLES}", named(name, spec=spec)), code)
        ensure(shared, BUNDLES, name, spec=spec)
    request, denial = f"PATCH {BUNDLES}/a.example:x:b", 'user not permitted to attest for signerName "a.example/x"'
    check(send(shared, "attester", request, {"metadata": {"labels": {"a": "b"}}}), 403, denial)
    check(send(shared, "attester", request, {"metadata": {"finalizers": ["a.example/b"]}}), 200)
    assert len(shared.get(f"{BUNDLES}?fieldSelector=spec.signerName={SIGNER}")["items"]) == 1


@pytest.mark.parametrize(("user", "code"), [(NODE, 200), ("system:serviceaccount:a:default", 200), ("ann", 403)])
def test_nodes_and_service_accounts_read_bundles(shared: Target, user: str, code: int) -> None:
    check(send(shared, user, f"GET {BUNDLES}"), code)


@pytest.mark.parametrize("line", ["-----BEGIN X-----\n", "-----END X-----\n"])
def test_a_bundle_is_read_up_to_its_size_limit(shared: Target, line: str) -> None:
    filler = line * (((1 << 20) - len(CA)) // len(line))
    check(send(shared, "", f"POST {BUNDLES}", named("large", spec={"trustBundle": filler + CA})), 201)
    too_large = named("large", spec={"trustBundle": filler + line + CA})
    check(send(shared, "", f"POST {BUNDLES}", too_large), 422, "may not be more than 1048576 bytes")
