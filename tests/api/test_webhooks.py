"""Goal: webhooks are asked what Kubernetes asks them, and requests are changed and refused as they say. Method: a
webhook on loopback. The reviews are compared with those that a kube-apiserver sent (reviews.json; with
TARGET_KUBECONFIG and RECORD=1 this test writes them)."""

import base64
import json
import os
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.api.webhooks import Webhook, allow, change, deny, serving, slow
from tests.support.polling import eventually
from tests.support.targets import Answer, Target

REVIEWS = Path(__file__).with_name("reviews.json")
NAMESPACE = "webhooks"
GROUP = "/apis/admissionregistration.k8s.io/v1"
CONFIGMAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
EVERYTHING = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}

Configure = Callable[..., None]


@pytest.fixture(scope="module")
def webhook(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Webhook]:
    with serving(tmp_path_factory.mktemp("webhook")) as made:
        yield made


@pytest.fixture
def configure(target: Target, webhook: Webhook) -> Iterator[Configure]:
    """Configures webhooks for the namespace of these tests: (path, answer, fields of the webhook)."""
    target.namespace(NAMESPACE)
    made: list[str] = []

    def configure(kind: str, *webhooks: tuple[str, Any, dict[str, Any]]) -> None:
        plural = f"{kind.lower()}webhookconfigurations"
        selector = {"matchLabels": {"kubernetes.io/metadata.name": NAMESPACE}}
        body = {
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": f"{kind}WebhookConfiguration",
            "metadata": {"name": f"test-{len(made)}"},
            "webhooks": [
                {
                    "name": f"{path.strip('/')}.webhooks.example",
                    "clientConfig": webhook.on(path, answer),
                    "rules": [EVERYTHING],
                    "namespaceSelector": selector,
                    "admissionReviewVersions": ["v1"],
                    "sideEffects": "None",
                }
                | fields
                for path, answer, fields in webhooks
            ],
        }
        target.post(f"{GROUP}/{plural}", body)
        made.append(f"{GROUP}/{plural}/test-{len(made)}")
        if target.foreign:
            time.sleep(2)  # kube-apiserver learns of it by a watch
        webhook.asked.clear()

    yield configure
    for path in made:
        target.http("DELETE", path)
    target.drop(NAMESPACE)


def config_map(name: str = "a", **data: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


def create(target: Target, name: str = "a", **data: str) -> Answer:
    return target.http("POST", CONFIGMAPS, config_map(name, **data))


VOLATILE = re.compile(r"(Timestamp|^time|^uid|^resourceVersion|^userInfo|^managedFields|^clusterIP|^fieldManager)")


def settled(value: Any) -> Any:
    """Without what differs between two runs."""
    if isinstance(value, dict):
        return {key: "*" if VOLATILE.search(key) and inner else settled(inner) for key, inner in value.items()}
    if isinstance(value, str):
        return re.sub(r"^(b|kube-api-access)-\w{5}$", r"\1-*", value)
    return [settled(inner) for inner in value] if isinstance(value, list) else value


def test_webhooks_are_asked_what_kubernetes_asks(target: Target, webhook: Webhook, configure: Configure) -> None:
    pods = f"/api/v1/namespaces/{NAMESPACE}/pods"
    deployments = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
    spec = {"containers": [{"name": "c", "image": "i"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec | {"schedulerName": "nobody"}}
    labels = {"app": "x"}
    deployment = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "d"},
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }
    merge = {"Content-Type": "application/merge-patch+json"}
    not_of_controllers = {
        "name": "people",
        "expression": "!request.userInfo.username.startsWith('system:')",
    }
    configure("Validating", ("/seen", allow, {"matchConditions": [not_of_controllers]}))
    steps: list[tuple[str, str, Any, dict[str, str]]] = [
        ("POST", CONFIGMAPS, config_map(a="1"), {}),
        ("POST", CONFIGMAPS, {"metadata": {"generateName": "b-"}}, {}),
        ("PUT", f"{CONFIGMAPS}/a?dryRun=All", config_map(a="2"), {}),
        ("PATCH", f"{CONFIGMAPS}/a?fieldManager=me", {"data": {"a": "3"}}, merge),
        ("DELETE", f"{CONFIGMAPS}/a", {"gracePeriodSeconds": 5}, {}),
        ("POST", deployments, deployment, {}),
        ("PATCH", f"{deployments}/d/scale", {"spec": {"replicas": 1}}, merge),
        ("POST", pods, pod, {}),
        ("PATCH", f"{pods}/p/status", {"status": {"phase": "Running"}}, merge),
        ("POST", f"{pods}/p/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}}, {}),
    ]
    reviews = []
    for method, path, body, headers in steps:
        if path.endswith("/scale"):  # a write of the controller in between would repeat the review
            eventually(lambda: "NewReplicaSetAvailable" in str(target.get(f"{deployments}/d")["status"]))
        webhook.asked.clear()
        answer = target.http(method, path, body, headers=headers)
        assert answer.code < 300, answer.body
        asked = [settled(review) for _, review in webhook.asked]
        reviews.append({"request": f"{method} {path}", "reviews": asked})
    if os.environ.get("RECORD"):
        REVIEWS.write_text(json.dumps(reviews, indent=1) + "\n")
    for found, wanted in zip(reviews, json.loads(REVIEWS.read_text()), strict=True):
        assert found == wanted, found["request"]


def test_a_webhook_refuses_with_its_own_words(target: Target, configure: Configure) -> None:
    status = {"code": 418, "reason": "Teapot", "message": "short and stout"}
    configure("Validating", ("/deny", deny("no"), {}), ("/late", allow, {}))
    answer = create(target)
    assert (answer.code, answer.message) == (400, 'admission webhook "deny.webhooks.example" denied the request: no')
    configure("Mutating", ("/teapot", lambda _: {"allowed": False, "status": status}, {}))
    answer = create(target)
    assert (answer.code, answer.json()["reason"]) == (418, "Teapot")
    assert answer.message == 'admission webhook "teapot.webhooks.example" denied the request: short and stout'
    assert target.http("GET", f"{CONFIGMAPS}/a").code == 404


def test_a_url_without_a_path_is_called_at_its_root(target: Target, webhook: Webhook, configure: Configure) -> None:
    configure("Validating", ("/root", allow, {"clientConfig": webhook.on("/", allow) | {"url": webhook.url}}))
    assert create(target).code == 201
    assert "/" in webhook.paths()


def test_changes_are_stored_with_defaults(target: Target, configure: Configure) -> None:
    limits = {"type": "Container", "default": {"cpu": "1"}, "defaultRequest": {"cpu": "100m"}}
    body = {"metadata": {"name": "l"}, "spec": {"limits": [limits]}}
    target.post(f"/api/v1/namespaces/{NAMESPACE}/limitranges", body)
    sidecar = {"op": "add", "path": "/spec/containers/-", "value": {"name": "sidecar", "image": "s"}}
    configure("Mutating", ("/inject", change(sidecar), {"rules": [EVERYTHING | {"resources": ["pods"]}]}))
    spec = {"containers": [{"name": "c", "image": "i"}]}
    pod = target.post(f"/api/v1/namespaces/{NAMESPACE}/pods", {"metadata": {"name": "p"}, "spec": spec})
    own, injected = pod["spec"]["containers"]
    assert injected["name"] == "sidecar"
    for field in ("resources", "terminationMessagePath", "imagePullPolicy", "volumeMounts"):
        assert injected[field] == own[field], field
    assert injected["resources"] == {"limits": {"cpu": "1"}, "requests": {"cpu": "100m"}}


def test_webhooks_are_asked_again_after_a_change(target: Target, webhook: Webhook, configure: Configure) -> None:
    add = {"op": "add", "path": "/data/x", "value": "1"}
    once = {"rules": [EVERYTHING | {"resources": ["configmaps"]}]}
    again = once | {"reinvocationPolicy": "IfNeeded"}
    configure("Mutating", ("/a", allow, again), ("/b", allow, once), ("/c", change(add), again))
    assert create(target, a="1").json()["data"] == {"a": "1", "x": "1"}
    assert webhook.paths() == ["/a", "/b", "/c", "/a"]


def test_a_failing_webhook_counts_as_its_policy_says(target: Target, configure: Configure) -> None:
    configure("Validating", ("/broken", lambda _: None, {"failurePolicy": "Ignore"}))
    assert create(target).code == 201
    configure("Validating", ("/slow", slow(5), {"timeoutSeconds": 1}))
    answer = create(target, "b")
    assert answer.code == 500
    expected = (
        r'Internal error occurred: failed calling webhook "slow.webhooks.example": failed to call webhook: '
        r'Post "https://127.0.0.1:\d+/slow\?timeout=1s": context deadline exceeded'
    )
    assert re.fullmatch(expected, answer.message), answer.message


def test_an_unknown_certificate_is_refused(target: Target, webhook: Webhook, configure: Configure) -> None:
    configure("Validating", ("/other", allow, {"clientConfig": {"url": f"{webhook.url}/other"}}))
    answer = create(target)
    assert answer.code == 500
    assert answer.message.endswith("tls: failed to verify certificate: x509: certificate signed by unknown authority")
    assert webhook.asked == []


def test_streams_and_deletions_can_be_refused(target: Target, configure: Configure) -> None:
    spec = {"containers": [{"name": "c", "image": "i"}]}
    path = f"/api/v1/namespaces/{NAMESPACE}/pods"
    target.post(path, {"metadata": {"name": "p"}, "spec": spec})
    rules = [EVERYTHING | {"operations": ["CONNECT"], "resources": ["pods/attach"]}]
    configure("Validating", ("/attach", deny("no attaching"), {"rules": rules}))
    answer = target.http("POST", f"{path}/p/attach?stdin=true&container=c")
    assert answer.message == 'admission webhook "attach.webhooks.example" denied the request: no attaching'
    rules = [EVERYTHING | {"resources": ["serviceaccounts/token"]}]
    configure("Validating", ("/token", deny("no tokens"), {"rules": rules}))
    answer = target.http("POST", f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/default/token", {"spec": {}})
    assert answer.message == 'admission webhook "token.webhooks.example" denied the request: no tokens'
    rules = [EVERYTHING | {"operations": ["DELETE"], "resources": ["pods"]}]
    configure("Validating", ("/keep", deny("it stays"), {"rules": rules}))
    answer = target.http("DELETE", f"{path}/p")
    assert answer.message == 'admission webhook "keep.webhooks.example" denied the request: it stays'


def test_configurations_themselves_are_exempt(target: Target, webhook: Webhook, configure: Configure) -> None:
    configure(
        "Validating",
        ("/all", deny("no"), {"namespaceSelector": {}, "rules": [EVERYTHING | {"apiGroups": [GROUP.split("/")[2]]}]}),
    )
    configure("Mutating", ("/more", allow, {}))
    assert webhook.asked == []


def test_warnings_reach_the_client(target: Target, configure: Configure) -> None:
    configure("Validating", ("/warn", lambda _: {"allowed": True, "warnings": ["careful"]}, {}))
    assert create(target).warnings == ['299 - "careful"']
    assert target.http("DELETE", f"{CONFIGMAPS}/a").warnings == ['299 - "careful"']


def warn(text: str, allowed: bool = True) -> Any:
    return lambda _: {"allowed": allowed, "warnings": [text]}


@pytest.mark.parametrize("kind", ["Mutating", "Validating"])
def test_warnings_reach_the_client_with_a_denial(target: Target, configure: Configure, kind: str) -> None:
    create(target)
    rules = {"rules": [EVERYTHING | {"resources": ["configmaps", "serviceaccounts/token", "pods/attach"]}]}
    configure("Mutating", ("/first", warn("one"), rules))
    configure(kind, ("/second", warn("two"), rules), ("/third", warn("three", allowed=False), rules))
    space = f"/api/v1/namespaces/{NAMESPACE}"
    for method, path, body in (
        ("POST", CONFIGMAPS, config_map("b")),
        ("PUT", f"{CONFIGMAPS}/a", config_map(a="1")),
        ("DELETE", f"{CONFIGMAPS}/a", None),
        ("POST", f"{space}/serviceaccounts/default/token", {"spec": {}}),
        ("POST", f"{space}/pods/p/attach?stdin=true", None),
    ):
        answer = target.http(method, path, body)
        assert answer.code == 400
        assert sorted(answer.warnings) == ['299 - "one"', '299 - "three"', '299 - "two"'], f"{method} {path}"


def test_an_eviction_is_not_reviewed_as_a_deletion(target: Target, webhook: Webhook, configure: Configure) -> None:
    path = f"/api/v1/namespaces/{NAMESPACE}/pods"
    spec = {"schedulerName": "nobody", "containers": [{"name": "c", "image": "i"}]}
    target.post(path, {"metadata": {"name": "p"}, "spec": spec})
    writes = {"rules": [EVERYTHING | {"resources": ["pods", "pods/status"]}]}
    evictions = {"rules": [EVERYTHING | {"resources": ["pods/eviction"]}]}
    configure("Mutating", ("/change", deny("no"), writes))
    configure("Validating", ("/check", deny("no"), writes), ("/evict", warn("careful"), evictions))
    answer = target.http("POST", f"{path}/p/eviction", {"metadata": {"name": "p"}})
    assert (answer.code, answer.warnings) == (201, ['299 - "careful"'])
    assert webhook.paths() == ["/evict"]
    assert target.http("GET", f"{path}/p").code == 404


def test_a_webhook_may_answer_with_200_to_206(target: Target, webhook: Webhook, configure: Configure) -> None:
    configure("Validating", ("/code", allow, {"rules": [EVERYTHING | {"resources": ["configmaps"]}]}))
    for code, wanted in ((207, 500), (201, 201), (202, 201), (206, 201)):
        webhook.codes["/code"] = code
        assert create(target, f"c{code}").code == wanted


def patching(patch: Any) -> Any:
    return lambda _: {"allowed": True, "patchType": "JSONPatch", "patch": patch}


LONG_PATCH = json.dumps([{"op": "add", "path": "/data", "value": {"k": "x" * 90}}]).encode()


@pytest.mark.parametrize("patch", [base64.encodebytes(LONG_PATCH).decode(), list(LONG_PATCH)], ids=["lines", "bytes"])
def test_a_patch_may_have_any_form_that_go_reads(target: Target, configure: Configure, patch: Any) -> None:
    configure("Mutating", ("/form", patching(patch), {"rules": [EVERYTHING | {"resources": ["configmaps"]}]}))
    assert create(target).json()["data"] == {"k": "x" * 90}


def test_an_undecodable_patch_is_a_failure_of_the_webhook(target: Target, configure: Configure) -> None:
    patches = ["?", [256], *(base64.b64encode(text).decode() for text in (b"[", b'{"op":"add"}', b"[1]"))]
    rules = {"rules": [EVERYTHING | {"resources": ["configmaps"]}]}
    optional = rules | {"failurePolicy": "Ignore"}
    configure("Mutating", *((f"/bad{number}", patching(patch), optional) for number, patch in enumerate(patches)))
    assert create(target).code == 201
    configure("Mutating", ("/required", patching("?"), rules))
    answer = create(target, "b")
    assert answer.code == 500 and 'failed calling webhook "required.webhooks.example"' in answer.message


@pytest.fixture
def mutate(target: Target) -> Iterator[Callable[..., None]]:
    """Binds a MutatingAdmissionPolicy that sets the value at a path to that of an expression."""
    plurals = "mutatingadmissionpolicies", "mutatingadmissionpolicybindings"

    def mutate(name: str, resource: str, path: str, value: str, reinvocation: str = "Never") -> None:
        metadata = {"name": name, "labels": {"test": NAMESPACE}}
        selector = {"matchLabels": {"kubernetes.io/metadata.name": NAMESPACE}}
        rule = EVERYTHING | {"resources": [resource], "resourceNames": ["a"]}
        patch = {"expression": f"[JSONPatch{{op: 'add', path: '{path}', value: {value}}}]"}
        policy = {
            "matchConstraints": {"namespaceSelector": selector, "resourceRules": [rule]},
            "mutations": [{"patchType": "JSONPatch", "jsonPatch": patch}],
            "reinvocationPolicy": reinvocation,
        }
        for plural, spec in zip(plurals, (policy, {"policyName": name}), strict=True):
            target.post(f"{GROUP}/{plural}", {"metadata": metadata, "spec": spec})

    yield mutate
    for plural in plurals:
        target.http("DELETE", f"{GROUP}/{plural}?labelSelector=test={NAMESPACE}")


def test_policies_and_webhooks_see_each_others_changes(target: Target, configure: Configure, mutate: Configure) -> None:
    def append(request: dict[str, Any]) -> dict[str, Any] | None:
        trace = request["object"]["data"].get("trace", "")
        return change({"op": "add", "path": "/data/trace", "value": f"{trace} webhook"})(request)

    mutate("again", "configmaps", "/data/trace", "object.data.trace + ' policy'", "IfNeeded")
    mutate("once", "configmaps", "/data/once", "object.data.once + ' policy'")
    rules = [EVERYTHING | {"operations": ["CREATE"], "resources": ["configmaps"]}]
    configure("Mutating", ("/append", append, {"reinvocationPolicy": "IfNeeded", "rules": rules}))
    data = create(target, trace="start", once="start").json()["data"]
    assert data == {"trace": "start policy webhook policy webhook", "once": "start policy"}


@pytest.mark.usefixtures("configure")
def test_policies_cannot_change_streams_or_make_huge_patches(target: Target, mutate: Configure) -> None:
    if target.foreign:
        pytest.skip("these limits are knarr's own")
    mutate("huge", "configmaps", "/data/a", "lists.range(9000).map(n, object)")
    assert "the patch is too large" in create(target, a="a" * 9000).message
    mutate("stream", "pods/exec", "/command", "['true']")
    answer = target.http("POST", f"/api/v1/namespaces/{NAMESPACE}/pods/a/exec?command=sh&stdout=true")
    assert "changing the options of a stream is not supported" in answer.message


def test_access_reviews_skip_webhooks(target: Target, configure: Configure) -> None:
    rule = EVERYTHING | {"apiGroups": ["authorization.k8s.io"], "resources": ["selfsubjectaccessreviews"]}
    configure("Validating", ("/deny", deny("no"), {"rules": [rule]}))
    assert target.ok("auth", "can-i", "get", "pods") == "yes\n"
    path = f"{GROUP}/validatingwebhookconfigurations/test-0"
    (warning,) = target.http("PUT", path, target.get(path)).warnings
    assert "webhooks[0].rules[0]: selfsubjectaccessreviews.authorization.k8s.io is excluded from admission" in warning


def test_calls_are_spread_over_the_endpoints_of_a_service(target: Target, configure: Configure, tmp_path: Path) -> None:
    if target.foreign:
        pytest.skip("kube-apiserver needs a proxy to reach a Service")
    service = {"metadata": {"name": "hook"}, "spec": {"ports": [{"port": 443}]}}
    target.post(f"/api/v1/namespaces/{NAMESPACE}/services", service)
    with serving(tmp_path) as first, serving(tmp_path) as second:
        for backend in (first, second):
            backend.on("/allow", allow)
            endpoints = {
                "metadata": {"generateName": "hook-", "labels": {"kubernetes.io/service-name": "hook"}},
                "addressType": "FQDN",  # Addresses of the type IPv4 may not be on loopback.
                "endpoints": [{"addresses": ["127.0.0.1"]}],
                "ports": [{"port": int(backend.url.rpartition(":")[2])}],
            }
            target.post(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices", endpoints)
        client = {"service": {"namespace": NAMESPACE, "name": "hook", "path": "/allow"}, "caBundle": first.ca}
        configure("Validating", ("/allow", allow, {"clientConfig": client}))
        for number in range(40):
            assert create(target, f"c{number}").code == 201
        assert first.asked
        assert second.asked


def test_a_mutation_can_remove_managed_fields(target: Target, configure: Configure) -> None:
    configure("Mutating", ("/strip", change({"op": "add", "path": "/metadata/managedFields", "value": []}), {}))
    assert "managedFields" not in create(target).json()["metadata"]
    assert "managedFields" not in target.get(f"{CONFIGMAPS}/a")["metadata"]
