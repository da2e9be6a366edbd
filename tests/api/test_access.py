"""Goal: no user and no node can do more than Kubernetes allows. Method: the users of teams.py send dry runs.
With TARGET_KUBECONFIG, the same tests run against a throwaway kube-apiserver (see authorization.py)."""

from __future__ import annotations

import base64
import os
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from clusters import eventually
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from knarr.kits.certificates import PEM, make_key
from knarr.testing.cluster import Cluster
from targets import Target, given

sys.path.insert(0, str(Path(__file__).parent))

from authorization import Sender
from teams import CONTAINER, NODE, POD, RBAC, Object, ensure, named, populate, resource_slice, send

RECORDING = Path(os.environ.get("AUTHORIZATION_RECORDING") or Path(__file__).with_name("authorization.txt"))
A = "/api/v1/namespaces/a"
STORAGE = "/apis/storage.k8s.io/v1"
SLICES = "/apis/resource.k8s.io/v1/resourceslices"
CSRS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
MIRROR = "kubernetes.io/config.mirror"
APPARMOR = "container.apparmor.security.beta.kubernetes.io/c"
LABELLED = {"metadata": {"labels": {"new": "label"}}}


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    directory = tmp_path_factory.mktemp("access")
    with Cluster(controllers=()) as cluster:
        target = given(directory) or Target(cluster.kubeconfig, directory)
        populate(target)
        yield target
        target.close()


def signing_request(subject: str, signer: str = "kubernetes.io/kube-apiserver-client") -> Object:
    request = x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string(subject)).sign(make_key(), SHA256())
    encoded = base64.b64encode(request.public_bytes(PEM)).decode()
    return named("new", spec={"signerName": signer, "usages": ["client auth"], "request": encoded})


def test_generated_requests_get_no_more_than_from_kube_apiserver(shared: Target) -> None:
    excess = []
    with closing(Sender(shared)) as sender:
        for line in RECORDING.read_text().splitlines():
            user, method, url, recorded, *visible = line.split()
            code, objects = sender.send(user, method, url)
            if recorded in ("401", "403"):
                right = code in (401, 403, 404)
            elif recorded in ("404", "405"):
                right = code >= 400 or (method, recorded) == ("HEAD", "405")  # knarr serves HEAD like GET
            elif recorded.startswith("2") and "%" not in url.partition("?")[0]:
                right = code < 300 and objects == set(visible)
            else:
                right = objects <= set(visible)
            if not right:
                excess.append(f"{line}: got {code} {sorted(objects)}")
    assert not excess, "\n".join(excess)


@pytest.mark.parametrize(
    ("user", "request_line", "body", "code"),
    [
        ("admin", f"GET {A}/namespaces", None, 404),
        ("admin", f"DELETE {A}/namespaces/b", None, 404),
        ("admin", f"DELETE {A}/pods/mine/exec", None, 405),
        ("admin", f"GET {A}/pods/mine/log/more", None, 404),
        ("watcher", "POST /api/v1/watch/nodes/mine/proxy/pods", {}, 404),
        ("watcher", "GET /api/v1/watch/namespaces/a/pods/mine/log", None, 404),
        ("updater", f"PUT {A}/services/new", named("new", spec={"clusterIP": "None"}), 403),
        ("admin", f"PUT {A}/services/new", named("new", spec={"clusterIP": "None"}), 201),
        ("role-editor", f"PATCH {RBAC}/clusterroles/team-admin", LABELLED, 403),
        ("role-editor", f"PATCH {RBAC}/clusterroles/team-role-editor", LABELLED, 200),
        ("role-editor", f"PATCH {RBAC}/clusterroles/team-admin", {"metadata": {"finalizers": ["a.example/b"]}}, 200),
        ("role-editor", f"PATCH {RBAC}/clusterroles/view", {"aggregationRule": None, "rules": None}, 403),
        ("role-editor", f"PATCH {RBAC}/clusterrolebindings/team-lister", LABELLED, 403),
        (NODE, f"GET {STORAGE}/volumeattachments/mine", None, 200),
        (NODE, f"GET {STORAGE}/volumeattachments/other", None, 403),
        (NODE, f"POST {STORAGE}/csinodes", named("mine", spec={"drivers": []}), 201),
        (NODE, f"POST {STORAGE}/csinodes", named("other", spec={"drivers": []}), 403),
        (NODE, f"POST {SLICES}", named("new", spec=resource_slice("mine")), 201),
        (NODE, f"POST {SLICES}", named("new", spec=resource_slice("other")), 403),
        (NODE, f"PATCH {A}/persistentvolumeclaims/mine/status", {"status": {"capacity": {"storage": "2Mi"}}}, 200),
        (NODE, f"PATCH {A}/persistentvolumeclaims/mine/status", {"status": {"phase": "Lost"}}, 403),
        (NODE, f"PATCH {A}/pods/mine/status", {"status": {"resourceClaimStatuses": [{"name": "c"}]}}, 403),
        (NODE, f"PATCH {A}/pods/mine/status", {"metadata": {"annotations": {MIRROR: "x"}}}, 422),
        (NODE, "PATCH /api/v1/nodes/mine", {"spec": {"configSource": {"configMap": {"name": "c"}}}}, 403),
        (NODE, "PATCH /api/v1/nodes/mine", {"spec": {"podCIDR": "x }"}}, 422),
        (NODE, f"POST {CSRS}", signing_request(f"CN={NODE}", "kubernetes.io/kubelet-serving"), 201),
        (NODE, f"POST {CSRS}", signing_request("CN=system:node:other", "kubernetes.io/kubelet-serving"), 403),
        ("system:node:", "GET /api/v1/nodes", None, 403),
        ("admin", f"PATCH {A}/pods/mine", {"metadata": {"annotations": {MIRROR: "x"}}}, 422),
        ("admin", f"PATCH {A}/pods/mine", {"metadata": {"annotations": {APPARMOR: "unconfined"}}}, 422),
        ("", f"POST {CSRS}", signing_request("CN=ada", "not a name"), 422),
        ("", f"POST {CSRS}", signing_request("CN=ada", "example/signer"), 422),
    ],
)
def test_request_gets_the_code_of_kubernetes(
    shared: Target, user: str, request_line: str, body: Object | None, code: int
) -> None:
    response = send(shared, user, request_line, body)
    assert response.code == code, response.body


@pytest.mark.parametrize("user", ["by-name", NODE])
def test_the_authorized_field_selector_is_the_one_that_is_used(shared: Target, user: str) -> None:
    listed = send(shared, user, f"GET {A}/secrets?fieldSelector=metadata.name%3Dmine&fieldSelector=").json()
    assert [item["metadata"]["name"] for item in listed["items"]] == ["mine"]


def test_the_pod_range_of_a_node_is_set_once(shared: Target) -> None:
    ensure(shared, "/api/v1/nodes", "ranged", spec={"podCIDR": "192.0.2.0/25", "podCIDRs": ["192.0.2.0/25"]})
    assert send(shared, "", "PATCH /api/v1/nodes/ranged", {"spec": {"podCIDR": "192.0.2.128/25"}}).code == 422


def test_apply_needs_the_verb_create_only_for_a_new_object(shared: Target) -> None:
    for name, code in (("mine", 200), ("new", 403)):
        body, request = named(name, apiVersion="v1", kind="ConfigMap"), f"PATCH {A}/configmaps/{name}?fieldManager=m"
        assert send(shared, "updater", request, body, "application/apply-patch+yaml").code == code


@pytest.mark.parametrize(("audiences", "code"), [([], 201), (["used"], 201), (["vault"], 403), (["used", "b"], 403)])
def test_a_node_gets_tokens_only_for_the_audiences_of_its_pod(shared: Target, audiences: list[str], code: int) -> None:
    pod = {"apiVersion": "v1", "kind": "Pod", "name": "mine", "uid": shared.get(f"{A}/pods/mine")["metadata"]["uid"]}
    body = {"spec": {"audiences": audiences, "boundObjectRef": pod}}
    assert send(shared, NODE, f"POST {A}/serviceaccounts/mine/token", body).code == code


@pytest.mark.parametrize(
    ("volume", "code"),
    [
        ({"emptyDir": {}}, 201),
        ({"configMap": {"name": "other"}}, 403),
        ({"persistentVolumeClaim": {"claimName": "other"}}, 403),
        ({"csi": {"driver": "a.example"}}, 403),
    ],
)
def test_a_mirror_pod_refers_to_no_object(shared: Target, volume: Object, code: int) -> None:
    uid = shared.get("/api/v1/nodes/mine")["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "Node", "name": "mine", "uid": uid, "controller": True}
    metadata = {"annotations": {MIRROR: "x"}, "ownerReferences": [owner]}
    pod = named("new", metadata=metadata, spec=POD | {"nodeName": "mine", "volumes": [{"name": "v"} | volume]})
    assert send(shared, NODE, f"POST {A}/pods", pod).code == code


def test_an_ephemeral_container_gets_the_mountable_secrets_only(shared: Target) -> None:
    enforced = {"annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}
    ensure(shared, f"{A}/serviceaccounts", "strict", metadata=enforced, secrets=[{"name": "mine"}])
    ensure(shared, f"{A}/pods", "strict", spec=POD | {"serviceAccountName": "strict", "nodeName": "third"})
    path, headers = f"{A}/pods/strict/ephemeralcontainers", {"Content-Type": "application/merge-patch+json"}

    def debug(secret: str) -> Object:
        container = {"name": "e", "image": "i", "envFrom": [{"secretRef": {"name": secret}}]}
        return shared.http(
            "PATCH", path, LABELLED | {"spec": {"ephemeralContainers": [container]}}, headers=headers
        ).json()

    assert "does not reference that secret" in debug("other")["message"]
    assert send(shared, "system:node:third", f"GET {A}/secrets/mine").code == 403
    assert "labels" not in debug("mine")["metadata"]
    eventually(lambda: send(shared, "system:node:third", f"GET {A}/secrets/mine").code == 200)
    shared.http("DELETE", f"{A}/pods/strict?gracePeriodSeconds=0")


@pytest.mark.parametrize(
    ("key", "valid"),
    [
        (APPARMOR, "localhost/profile"),
        ("controller.kubernetes.io/pod-deletion-cost", "-5"),
        ("seccomp.security.alpha.kubernetes.io/pod", "runtime/default"),
    ],
)
def test_annotations_of_pods_and_templates_are_validated(shared: Target, key: str, valid: str) -> None:
    for value, code in ((valid, 201), ("bogus", 422)):
        pod = named("new", metadata={"annotations": {key: value}}, spec=POD)
        assert send(shared, "admin", f"POST {A}/pods", pod).code == code
        assert send(shared, "admin", f"POST {A}/podtemplates", named("new", template=pod)).code == code


def test_fields_of_disabled_features_are_dropped(shared: Target) -> None:
    spec = {
        "hostnameOverride": "a\n10.0.0.1 b",
        "containers": [CONTAINER | {"lifecycle": {"stopSignal": "SIGINT"}}],
        "volumes": [{"name": "v", "projected": {"sources": [{"clusterTrustBundle": {"name": "x", "path": "x"}}]}}],
    }
    pod = send(shared, "admin", f"POST {A}/pods", named("new", spec=spec)).json()
    path = "/apis/apps/v1/namespaces/a/deployments/mine"
    deployment = send(shared, "admin", f"PATCH {path}", {"spec": {"template": {"spec": spec}}}).json()
    for field in ("hostnameOverride", "stopSignal", "clusterTrustBundle"):
        assert field not in str([pod["spec"], deployment["spec"]])


@pytest.mark.parametrize(("statuses", "code"), [(["True"], 200), (["False"], 422), ([""], 422), (["True"] * 2, 422)])
def test_an_approval_is_one_true_condition(shared: Target, statuses: list[str], code: int) -> None:
    ensure(shared, CSRS, "pending", spec=signing_request("CN=ada")["spec"])
    body = {"status": {"conditions": [{"type": "Approved", "status": status} for status in statuses]}}
    assert send(shared, "", f"PATCH {CSRS}/pending/approval", body).code == code


def test_no_certificate_is_requested_for_the_group_of_members(shared: Target) -> None:
    response = send(shared, "", f"POST {CSRS}", signing_request("CN=ada,O=knarr:masters"))
    assert response.code == (201 if shared.foreign else 422)  # the group means nothing to Kubernetes
