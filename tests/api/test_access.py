"""Goal: no user and no node can do more than Kubernetes allows. Method: the users of teams.py send dry runs.
With TARGET_KUBECONFIG, the same tests run against a throwaway kube-apiserver (see authorization.py)."""

import pytest

from tests.api.authorization import RECORDING, differences
from tests.api.teams import CONTAINER, NODE, POD, RBAC, Object, ensure, named, resource_slice, send
from tests.support.clusters import eventually
from tests.support.targets import Target

A = "/api/v1/namespaces/a"
STORAGE = "/apis/storage.k8s.io/v1"
SLICES = "/apis/resource.k8s.io/v1/resourceslices"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
TOKEN = f"{A}/serviceaccounts/mine/token"
REVIEWS = "/apis/authorization.k8s.io/v1"
OWNER = {"apiVersion": "v1", "kind": "Node", "name": "other", "uid": "u"}
MIRROR = "kubernetes.io/config.mirror"
APPARMOR = "container.apparmor.security.beta.kubernetes.io/c"
RANGE = "192.0.2.0/25"
LABELLED = {"metadata": {"labels": {"new": "label"}}}


def test_generated_requests_get_no_more_than_from_kube_apiserver(shared: Target) -> None:
    wrong = list(differences(shared, RECORDING.read_text().splitlines()))
    assert not wrong, "\n".join(wrong)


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
        (NODE, f"GET {SLICES}?fieldSelector=spec.nodeName=mine", None, 200),
        (NODE, f"DELETE {SLICES}?fieldSelector=spec.driver=a.example,spec.nodeName=mine", None, 200),
        (NODE, f"DELETE {SLICES}?fieldSelector=spec.nodeName=other", None, 403),
        (NODE, f"DELETE {SLICES}?fieldSelector=spec.driver=a.example", None, 403),
        (NODE, f"DELETE {SLICES}/mine", None, 200),
        (NODE, f"DELETE {SLICES}/other", None, 403),
        (NODE, f"PATCH {SLICES}/mine", {"spec": {"nodeName": "other"}}, 422),
        (NODE, f"PATCH {A}/persistentvolumeclaims/mine/status", {"status": {"capacity": {"storage": "2Mi"}}}, 200),
        (NODE, f"PATCH {A}/persistentvolumeclaims/mine/status", {"status": {"phase": "Lost"}}, 403),
        (NODE, f"PATCH {A}/pods/mine/status", {"status": {"resourceClaimStatuses": [{"name": "c"}]}}, 403),
        (NODE, f"PATCH {A}/pods/mine/status", {"metadata": {"annotations": {MIRROR: "x"}}}, 422),
        (NODE, "PATCH /api/v1/nodes/mine", {"spec": {"configSource": {"configMap": {"name": "c"}}}}, 403),
        (NODE, "PATCH /api/v1/nodes/mine", {"spec": {"podCIDR": "x }"}}, 422),
        (NODE, "PATCH /api/v1/nodes/mine", {"spec": {"podCIDRs": ["192.0.2.0/25", "192.0.2.128/25"]}}, 422),
        (NODE, "PATCH /api/v1/nodes/mine", {"spec": {"podCIDRs": ["192.0.2.0/25", "2001:db8::/64"]}}, 200),
        (NODE, "PATCH /api/v1/nodes/mine", {"spec": {"externalID": "x"}}, 422),
        (NODE, "PATCH /api/v1/nodes/mine", {"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}, 403),
        (NODE, "PATCH /api/v1/nodes/mine/status", {"metadata": {"labels": {"node-role.kubernetes.io/a": ""}}}, 403),
        (NODE, "PATCH /api/v1/nodes/mine/status", {"metadata": {"ownerReferences": [OWNER]}}, 403),
        (NODE, "PATCH /api/v1/nodes/mine", {"metadata": {"labels": {"node.kubernetes.io/a": ""}}}, 200),
        (NODE, "PATCH /api/v1/nodes/other", LABELLED, 403),
        (NODE, "POST /api/v1/nodes", {"metadata": {"generateName": "mine"}}, 403),
        ("system:node:new", "POST /api/v1/nodes", named("new", spec={"configSource": {}}), 403),
        (NODE, f"PATCH {A}/pods/mine/status", LABELLED, 403),
        (NODE, f"POST {A}/pods/mine/eviction", named("mine"), 201),
        (NODE, f"POST {A}/pods/other/eviction", named("other"), 403),
        (NODE, f"DELETE {A}/pods/other", None, 403),
        (NODE, f"POST {LEASES}", named("other"), 403),
        (NODE, f"PUT {LEASES}/mine", named("mine"), 201),
        ("admin", f"PATCH {A}/pods/mine/status", {"status": {"resourceClaimStatuses": [{"name": "c"}]}}, 422),
        ("admin", f"POST {A}/pods/mine/eviction?dryRun=true", named("mine"), 422),
        ("admin", f"POST {A}/pods/mine/eviction", named("mine", deleteOptions="dryRun"), 400),
        ("admin", f"POST {A}/pods/mine/eviction", named("mine", deleteOptions={"dryRun": "All"}), 400),
        ("admin", f"POST {A}/pods/mine/eviction", named("mine", deleteOptions={"preconditions": {"uid": 1}}), 400),
        ("admin", f"POST {A}/pods/mine/eviction", named("mine", deleteOptions={"gracePeriodSeconds": "9"}), 400),
        ("root", f"POST {REVIEWS}/subjectaccessreviews", {"spec": {"groups": [1], "resourceAttributes": {}}}, 400),
        ("root", f"POST {REVIEWS}/selfsubjectaccessreviews", {"spec": {"resourceAttributes": {"name": 1}}}, 400),
        ("root", f"POST {REVIEWS}/namespaces/a/localsubjectaccessreviews", {"spec": {"extra": {"a": "b"}}}, 400),
        ("root", f"POST {REVIEWS}/selfsubjectrulesreviews", {"spec": {"namespace": "a"}, "metadata": []}, 400),
        ("root", "POST /apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": "t", "audiences": "a"}}, 400),
        ("root", "POST /apis/authentication.k8s.io/v1/selfsubjectreviews", {"status": 1}, 400),
        ("admin", f"POST {TOKEN}", {"spec": {"audiences": "vault"}}, 400),
        ("admin", f"POST {TOKEN}", {"spec": {"expirationSeconds": "600"}}, 400),
        ("admin", f"POST {TOKEN}", {"spec": {"attestations": {"a": ["b"]}}}, 422),
        (NODE, "PATCH /apis/events.k8s.io/v1/namespaces/a/events/none", {}, 404),
        ("admin", f"POST {TOKEN}", {"metadata": {"uid": "another"}, "spec": {}}, 409),
        ("admin", f"POST {TOKEN}", {"spec": {"boundObjectRef": {"kind": "Pod", "name": "mine", "uid": 5}}}, 400),
        ("admin", f"POST {TOKEN}", {"spec": {"boundObjectRef": {"kind": "Pod", "name": "other", "uid": "x"}}}, 400),
        ("admin", f"POST {TOKEN}", {"spec": {"boundObjectRef": {"kind": "Pod"}}}, 400),
        ("system:node:", "GET /api/v1/nodes", None, 403),
        ("admin", f"PATCH {A}/pods/mine", {"metadata": {"annotations": {MIRROR: "x"}}}, 422),
        ("admin", f"PATCH {A}/pods/mine", {"metadata": {"annotations": {APPARMOR: "unconfined"}}}, 422),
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


@pytest.mark.parametrize(
    "spec", [{"podCIDR": RANGE}, {"podCIDRs": [RANGE]}, {"podCIDR": RANGE, "podCIDRs": ["0.0.0.0/0"]}]
)
def test_the_two_fields_for_pod_ranges_agree(shared: Target, spec: Object) -> None:
    for response in (
        send(shared, NODE, "PATCH /api/v1/nodes/mine", {"spec": spec}),
        send(shared, "", "POST /api/v1/nodes", named("new", spec=spec)),
    ):
        assert response.json()["spec"].items() >= {"podCIDR": RANGE, "podCIDRs": [RANGE]}.items()


@pytest.mark.parametrize(
    ("selector", "allowed"),
    [
        ({"rawSelector": "spec.nodeName=mine"}, True),
        ({"rawSelector": "spec.nodeName!=mine"}, False),
        ({"requirements": [{"key": "spec.nodeName", "operator": "In", "values": ["mine"]}]}, True),
        ({"requirements": [{"key": "spec.nodeName", "operator": "In", "values": ["other", "mine"]}]}, False),
    ],
)
def test_access_reviews_use_the_field_selector(shared: Target, selector: Object, allowed: bool) -> None:
    spec = {"resourceAttributes": {"verb": "list", "resource": "pods", "fieldSelector": selector}}
    response = send(shared, NODE, f"POST {REVIEWS}/selfsubjectaccessreviews", {"spec": spec})
    assert response.json()["status"]["allowed"] is allowed


def test_the_listed_rules_of_a_service_account_come_from_all_its_bindings(shared: Target) -> None:
    user, body = "system:serviceaccount:a:default", {"spec": {"namespace": "a"}}
    rules = send(shared, user, f"POST {REVIEWS}/selfsubjectrulesreviews", body).json()["status"]["resourceRules"]
    resources = sorted(resource for each in rules for resource in each["resources"])
    assert resources == [
        "clustertrustbundles",
        "selfsubjectaccessreviews",
        "selfsubjectreviews",
        "selfsubjectrulesreviews",
    ]


def test_the_listed_rules_of_a_node_are_incomplete(shared: Target) -> None:
    response = send(shared, NODE, f"POST {REVIEWS}/selfsubjectrulesreviews", {"spec": {"namespace": "a"}})
    assert response.json()["status"]["incomplete"]


def test_the_verb_watch_does_not_list_metrics(shared: Target) -> None:
    response = send(shared, "watcher", "GET /apis/metrics.k8s.io/v1beta1/nodes?watch=1")
    assert response.code == (404 if shared.foreign else 405)  # kube-apiserver alone has no metrics


def test_a_mirror_pod_gets_no_ephemeral_container(shared: Target) -> None:
    ensure(shared, f"{A}/pods", "mirror", metadata={"annotations": {MIRROR: "x"}}, spec=POD | {"nodeName": "third"})
    body = {"spec": {"ephemeralContainers": [{"name": "e", "image": "i"}]}}
    assert "static pods do not" in send(shared, "admin", f"PATCH {A}/pods/mirror/ephemeralcontainers", body).message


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
        ({"secret": {}}, 403),
        ({"projected": {"sources": [{}]}}, 403),
        ({"projected": {"sources": [{"downwardAPI": {}}]}}, 201),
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
        "containers": [CONTAINER | {"lifecycle": {"stopSignal": "SIGINT"}}],
        "volumes": [{"name": "v", "downwardAPI": {"defaultUser": 1}}],
    }
    pod = send(shared, "admin", f"POST {A}/pods", named("new", spec=spec)).json()
    path = "/apis/apps/v1/namespaces/a/deployments/mine"
    deployment = send(shared, "admin", f"PATCH {path}", {"spec": {"template": {"spec": spec}}}).json()
    for field in ("stopSignal", "defaultUser"):
        assert field not in str([pod["spec"], deployment["spec"]])
