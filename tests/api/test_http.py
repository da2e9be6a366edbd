"""Goal: HTTP-level behavior is right: anonymous users, HTTP/1.1 and HTTP/2, cached documents, discovery, probes, and
deleted namespaces.

Intentional differences between knarr and Kubernetes are skipped when the tests run against another cluster.
"""

import json
import subprocess

import pytest
from knarr.kits.api_level import API_LEVEL, MINOR

from tests.support.clusters import eventually
from tests.support.targets import Answer, Target

AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


@pytest.mark.parametrize("path", ["/", "/api", "/apis", "/api/v1/pods", "/metrics", "/openapi/v2", "/nonsense"])
def test_a_stranger_is_told_nothing(target: Target, path: str) -> None:
    if target.foreign:
        pytest.skip("anonymous requests are a user of their own there")
    answer = target.http("GET", path, certified=False)
    assert (answer.code, answer.message) == (401, "Unauthorized")


def test_a_stranger_may_ask_for_health_version_and_the_ca(target: Target) -> None:
    for path in ("/livez", "/readyz", "/healthz"):
        assert target.http("GET", path, certified=False).body == b"ok"
    assert target.http("GET", "/version", certified=False).json()["minor"] == str(MINOR)
    if not target.foreign:
        certificate = target.http("GET", "/ca.crt", certified=False, headers={"Accept": "*/*"}).body
        assert certificate.strip() == target.ca.read_bytes().strip()


def test_the_root_says_where_one_can_look_on(target: Target) -> None:
    paths = target.get("/")["paths"]
    assert {"/api/v1", "/apis/apps", "/apis/apps/v1", "/healthz", "/version"} <= set(paths) and paths == sorted(paths)
    if not target.foreign:
        assert {path: target.http("GET", path, headers={"Accept": "*/*"}).code for path in paths} == dict.fromkeys(
            paths, 200
        )


def test_the_probes_list_their_checks(target: Target) -> None:
    text = target.http("GET", "/readyz?verbose").body.decode()
    lines = text.splitlines()
    assert lines[-1] == "readyz check passed" and all(line.startswith("[+]") for line in lines[:-1]) and len(lines) > 1


@pytest.mark.parametrize("endpoint", ["healthz", "livez", "readyz"])
def test_single_checks_have_the_names_of_kube_apiserver(target: Target, endpoint: str) -> None:
    for name in ("log", "etcd", "autoregister-completion", "poststarthook/crd-informer-synced"):
        assert target.http("GET", f"/{endpoint}/{name}").body == b"ok"


def test_metrics_are_prometheus_text_and_count_requests(target: Target) -> None:
    target.get("/api/v1/namespaces/default")
    text = target.http("GET", "/metrics").body.decode()
    assert "apiserver_request_total{" in text and "# TYPE apiserver_request_duration_seconds histogram" in text


@pytest.mark.parametrize("version,shown", [("--http1.1", "1.1"), ("--http2", "2")])
def test_both_versions_of_http_give_the_same(target: Target, version: str, shown: str) -> None:
    path = "/api/v1/namespaces/default"
    done = subprocess.run(
        [
            *("curl", "-sS", version, "--noproxy", "*", "-H", "User-Agent: test"),
            *("--cacert", target.ca, "--cert", target.cert, "--key", target.key),
            *("-w", "\n%{http_version} %{http_code}", f"{target.url}{path}"),
        ],
        capture_output=True,
        text=True,
        check=True,
    )
    body, _, told = done.stdout.rpartition("\n")
    assert told == f"{shown} 200"
    assert json.loads(body)["metadata"]["uid"] == target.get(path)["metadata"]["uid"]


@pytest.mark.parametrize(
    "path,accept", [("/api", AGGREGATED), ("/apis", AGGREGATED), ("/openapi/v2", "application/json")]
)
def test_documents_carry_an_etag_and_are_not_sent_twice(target: Target, path: str, accept: str) -> None:
    def ask(**headers: str) -> Answer:
        return target.http("GET", path, headers={"Accept": accept, **headers})

    first = ask()
    etag = first.headers["etag"]
    assert first.code == 200 and etag
    again = ask(**{"If-None-Match": etag})
    assert (again.code, again.body) == (304, b"")
    assert ask(**{"If-None-Match": '"other"'}).body == first.body


def test_a_watch_ends_with_a_bookmark(target: Target) -> None:
    path = "/api/v1/namespaces/default/configmaps"
    revision = target.get(path)["metadata"]["resourceVersion"]
    query = f"watch=true&allowWatchBookmarks=true&timeoutSeconds=3&resourceVersion={revision}"
    last = json.loads(target.http("GET", f"{path}?{query}").body.splitlines()[-1])
    assert last["type"] == "BOOKMARK" and int(last["object"]["metadata"]["resourceVersion"]) >= int(revision)


def test_openapi_v3_has_hashed_addresses_that_may_be_kept_for_ever(target: Target) -> None:
    paths = target.get("/openapi/v3")["paths"]
    address = paths["api/v1"]["serverRelativeURL"]
    assert address.startswith("/openapi/v3/api/v1?hash=")
    document = target.http("GET", address)
    assert document.code == 200 and "io.k8s.api.core.v1.Pod" in document.json()["components"]["schemas"]
    assert "immutable" in document.headers["cache-control"] and "public" in document.headers["cache-control"]
    old = target.http("GET", "/openapi/v3/api/v1?hash=OLD")
    assert (old.code, old.headers["location"]) == (301, address)


def test_legacy_and_aggregated_discovery_tell_the_same(target: Target) -> None:
    aggregated = target.http("GET", "/apis", headers={"Accept": AGGREGATED}).json()
    groups = {group["metadata"]["name"]: group for group in aggregated["items"]}
    assert set(groups) == {group["name"] for group in target.get("/apis")["groups"]}
    for version in groups["apps"]["versions"]:
        legacy = target.get(f"/apis/apps/{version['version']}")["resources"]
        plain = {each["name"]: each for each in legacy if "/" not in each["name"]}
        assert set(plain) == {each["resource"] for each in version["resources"]}
        for each in version["resources"]:
            assert sorted(each["verbs"]) == sorted(plain[each["resource"]]["verbs"])
            subresources = {f"{each['resource']}/{sub['subresource']}" for sub in each.get("subresources", ())}
            assert subresources == {
                other["name"] for other in legacy if other["name"].startswith(f"{each['resource']}/")
            }


def test_a_namespace_ends_with_all_that_is_in_it_and_takes_nothing_new_meanwhile(target: Target) -> None:
    name = target.namespace("api-ends")
    path = f"/api/v1/namespaces/{name}"
    held = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "held", "finalizers": ["example.com/hold"]}}
    target.post(f"{path}/configmaps", held)
    target.post(f"{path}/secrets", {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}})
    assert target.http("DELETE", path).json()["status"]["phase"] == "Terminating"
    refused = target.http("POST", f"{path}/configmaps", {**held, "metadata": {"name": "late"}})
    assert refused.code == 403 and "because it is being terminated" in refused.message
    assert refused.json()["details"]["causes"][0]["reason"] == "NamespaceTerminating"
    eventually(lambda: target.get(f"{path}/secrets")["items"] == [])
    # an object with a finalizer keeps the namespace alive
    assert target.get(path)["status"]["phase"] == "Terminating"
    release = {"Content-Type": "application/merge-patch+json"}
    released = target.http("PATCH", f"{path}/configmaps/held", b'{"metadata":{"finalizers":null}}', headers=release)
    assert released.code == 200
    eventually(lambda: target.http("GET", path).code == 404)


def test_a_token_ends_with_its_service_account(target: Target) -> None:
    name = target.namespace("api-token")
    path = f"/api/v1/namespaces/{name}/serviceaccounts"
    target.post(path, {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "robot"}})
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
    token = target.post(f"{path}/robot/token", request)["status"]["token"]
    assert target.http("GET", "/api", token=token).code == 200
    assert target.http("DELETE", f"{path}/robot").code == 200
    # a server may cache what it knows about a token for some seconds
    eventually(lambda: target.http("GET", "/api", token=token).code == 401)
    target.drop(name)


@pytest.mark.parametrize("options", [{"dryRun": "All"}, {"preconditions": {"resourceVersion": 1}}, ["dryRun"]])
def test_delete_options_of_a_wrong_type_delete_nothing(target: Target, options) -> None:
    collection = "/api/v1/namespaces/default/configmaps"
    name = target.http("POST", collection, {"metadata": {"generateName": "kept-"}}).json()["metadata"]["name"]
    for path in (f"{collection}/{name}", f"{collection}?fieldSelector=metadata.name={name}"):
        assert target.http("DELETE", path, options).code == 400
    assert target.http("DELETE", f"{collection}/{name}").code == 200


@pytest.mark.parametrize("spec", [3, [3], {"replicas": "3"}, {"replicas": 1 << 40}])
def test_a_scale_of_a_wrong_type_scales_nothing(target: Target, spec) -> None:
    collection, labels = "/apis/apps/v1/namespaces/default/deployments", {"app": "paused"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    paused = {"replicas": 2, "paused": True, "selector": {"matchLabels": labels}, "template": template}
    name = target.post(collection, {"metadata": {"generateName": "kept-"}, "spec": paused})["metadata"]["name"]
    path = f"{collection}/{name}/scale?fieldManager=test"
    scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": name}, "spec": spec}
    assert target.http("PUT", path, scale).code == 400
    for patch_type, query, patch in (
        ("merge-patch+json", "", scale),
        ("strategic-merge-patch+json", "", scale),
        ("apply-patch+yaml", "&force=true", scale),
        ("json-patch+json", "", [{"op": "replace", "path": "/spec", "value": spec}]),
    ):
        assert (
            target.http("PATCH", path + query, patch, headers={"Content-Type": f"application/{patch_type}"}).code >= 400
        )
    assert target.get(path)["spec"] == {"replicas": 2}
    assert target.http("DELETE", f"{collection}/{name}").code == 200


def test_a_binding_or_eviction_of_a_wrong_type_changes_nothing(target: Target) -> None:
    namespace = target.namespace("api-wrong-types")
    pods = f"/api/v1/namespaces/{namespace}/pods"
    spec = {"schedulerName": "none", "containers": [{"name": "c", "image": "i"}]}
    pod = target.post(pods, {"metadata": {"name": "p"}, "spec": spec})
    binding = {"metadata": {"name": "p", "uid": 1}, "target": {"name": "n"}}
    eviction = {"metadata": {"name": "p"}, "deleteOptions": {"dryRun": "All"}}
    assert target.http("POST", f"{pods}/p/binding", binding).code == 400
    assert target.http("POST", f"{pods}/p/eviction", eviction).code == 400
    assert target.get(f"{pods}/p") == pod
    target.drop(namespace)


@pytest.mark.parametrize("kind", ["Statusz", "Flagz"])
def test_a_debug_page_is_text_unless_its_kind_is_requested(target: Target, kind: str) -> None:
    path = f"/{kind.lower()}"
    assert target.http("GET", path, headers={"Accept": "text/plain"}).body.startswith(
        f"\nkube-apiserver {path[1:]}\n".encode()
    )
    assert target.http("GET", path).code == 406
    assert target.http("GET", path, certified=False).code in (401, 403)
    page = target.http("GET", path, headers={"Accept": f"application/json;g=config.k8s.io;v=v1beta1;as={kind}"}).json()
    assert (page["kind"], page["metadata"]) == (kind, {"name": "kube-apiserver"})
    assert page["emulationVersion"] == API_LEVEL if kind == "Statusz" else "audit-log-path" in page["flags"]


def test_a_token_names_its_node_and_ends_with_it(target: Target) -> None:
    namespace, node = target.namespace("api-node-token"), "token-holder"
    path = f"/api/v1/namespaces/{namespace}/serviceaccounts/default/token"
    target.post("/api/v1/nodes", {"metadata": {"name": node}})
    spec = {"nodeName": node, "containers": [{"name": "c", "image": "i"}]}
    target.post(f"/api/v1/namespaces/{namespace}/pods", {"metadata": {"name": "p"}, "spec": spec})
    assert target.http("POST", path, {"metadata": {"uid": "of-another-account"}, "spec": {}}).code == 409
    for kind, name in (("Pod", "p"), ("Node", node)):
        token = target.post(path, {"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": kind, "name": name}}})[
            "status"
        ]["token"]
        review = target.post("/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": token}})
        assert review["status"]["user"]["extra"]["authentication.kubernetes.io/node-name"] == [node]
    assert target.http("DELETE", f"/api/v1/namespaces/{namespace}/pods/p?gracePeriodSeconds=0").code == 200
    assert target.http("DELETE", f"/api/v1/nodes/{node}").code == 200
    eventually(lambda: target.http("GET", "/api", token=token).code == 401)
    target.drop(namespace)
