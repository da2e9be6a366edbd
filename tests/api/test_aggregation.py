"""Aggregated APIs: availability, the proxy, discovery, OpenAPI, and the controllers that depend on them. Method: a
cluster in this process, and a server that records what reaches it (aggregated.py)."""

import base64
import json
import re
import ssl
import threading
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPSConnection
from typing import Any

import pytest
from knarr import Cluster

from tests.api.aggregated import Backend, Handler, Object, serving
from tests.support.polling import eventually
from tests.support.scrapes import Scrape

API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
THINGS = {"name": "things", "singularName": "thing", "namespaced": True, "kind": "Thing", "verbs": ["get", "list"]}


class Api:
    """Plain HTTP requests, as the administrator or with a token."""

    def __init__(self, cluster: Cluster, backend: Backend) -> None:
        self.cluster, self.client, self.backend = cluster, cluster.client, backend
        self.pki = cluster.kubeconfig.parent / "pki"
        self.port = int(re.findall(r"127.0.0.1:(\d+)", cluster.kubeconfig.read_text())[0])

    def connect(self, certificate: str | None = "admin") -> closing[HTTPSConnection]:
        context = ssl.create_default_context(cafile=self.pki / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if certificate:
            context.load_cert_chain(self.pki / f"{certificate}.crt", self.pki / f"{certificate}.key")
        return closing(HTTPSConnection("127.0.0.1", self.port, context=context, timeout=120))

    def send(self, path: str, method: str = "GET", body: Object | None = None, **headers: str) -> tuple[int, bytes]:
        with self.connect(None if "authorization" in headers else "admin") as connection:
            named = {name.replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, path, body and json.dumps(body), named)
            response = connection.getresponse()
            return response.status, response.read()

    def get(self, path: str, **headers: str) -> Any:
        code, body = self.send(path, **headers)
        assert code == 200, body
        return json.loads(body)

    def register(self, group: str, resources: list[Any], version: str = "v1", **spec: Any) -> None:
        self.backend.paths[f"/apis/{group}/{version}"] = {"resources": resources}
        self.client.create(self.backend.api_service(group, version, **spec))
        self.wait(f"{version}.{group}", "Passed")

    def wait(self, name: str, reason: str) -> Object:
        def found() -> Object | None:
            conditions = self.get(f"{API_SERVICES}/{name}")["status"].get("conditions", [])
            return next((each for each in conditions if each["reason"] == reason), None)

        return eventually(found, step=0.02)

    def point(self, name: str, service: str) -> None:
        patch = {"spec": {"service": {"name": service}}}
        assert (
            self.send(f"{API_SERVICES}/{name}", "PATCH", patch, content_type="application/merge-patch+json")[0] == 200
        )

    def discovered(self, group: str) -> list[Object]:
        items = self.get("/apis", accept=AGGREGATED)["items"]
        return next((each["versions"] for each in items if each["metadata"]["name"] == group), [])


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with Cluster() as cluster, serving(tmp_path_factory.mktemp("backend"), cluster.client) as backend:
        yield Api(cluster, backend)


@pytest.fixture
def api(shared: Api) -> Iterator[Api]:
    yield shared
    assert shared.send(f"{API_SERVICES}?labelSelector=!kube-aggregator.kubernetes.io/automanaged", "DELETE")[0] == 200
    shared.backend.paths.clear()
    shared.backend.seen.clear()


def manifest(kind: str, name: str, api_version: str = "v1", **fields: Any) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}} | fields


def test_the_server_gets_the_authorized_user_and_none_of_the_clients_own_claims(api: Api) -> None:
    api.register("a.example", [THINGS])
    path = "/apis/a.example/v1/namespaces/default/things"
    api.backend.paths[path] = {"items": []}
    account = api.client.create(manifest("ServiceAccount", "reader"))
    token = json.loads(api.send("/api/v1/namespaces/default/serviceaccounts/reader/token", "POST", {"spec": {}})[1])
    claims = {"x_remote_user": "root", "x_remote_group": "system:masters", "x_remote_extra_a": "b", "x_remote_uid": "0"}
    headers = claims | {"authorization": f"Bearer {token['status']['token']}", "connection": "x-remote-user"}

    assert api.send(path, **headers)[0] == 403
    assert api.send(path, authorization="Bearer wrong")[0] == 401
    assert api.backend.requests_for(path) == []

    rbac, rule = "rbac.authorization.k8s.io", {"apiGroups": ["a.example"], "resources": ["things"], "verbs": ["list"]}
    api.client.create(manifest("Role", "things", f"{rbac}/v1", rules=[rule]))
    role, subject = {"apiGroup": rbac, "kind": "Role", "name": "things"}, {"kind": "ServiceAccount", "name": "reader"}
    api.client.create(manifest("RoleBinding", "things", f"{rbac}/v1", roleRef=role, subjects=[subject]))
    assert api.get(path, **headers) == {"items": []}
    (seen,) = api.backend.requests_for(path)
    assert seen.common_name == "front-proxy-client"
    assert [each for each in seen.headers if each[0].startswith(("x-remote-u", "x-remote-g", "auth"))] == [
        ("x-remote-user", "system:serviceaccount:default:reader"),
        ("x-remote-uid", account.metadata.uid),
        ("x-remote-group", "system:serviceaccounts"),
        ("x-remote-group", "system:serviceaccounts:default"),
        ("x-remote-group", "system:authenticated"),
    ]
    extras = [name for name, _ in seen.headers if name.startswith("x-remote-extra-")]
    assert extras == ["x-remote-extra-authentication.kubernetes.io%2fcredential-id"]

    api.get(path, impersonate_user="alice", impersonate_group="system:masters")
    sent = dict(api.backend.requests_for(path)[-1].headers)
    assert sent["x-remote-user"] == "alice"
    assert not any(name.startswith("impersonate-") for name in sent)


def test_the_front_proxys_certificate_is_no_credential_here(api: Api) -> None:
    with api.connect("front-proxy-client") as connection:
        connection.request("GET", "/api", headers={"x-remote-user": "root", "x-remote-group": "system:masters"})
        assert connection.getresponse().status == 401


def test_the_server_reads_the_request_as_it_was_authorized(api: Api) -> None:
    api.register("a.example", [THINGS])
    path = "/apis/a.example/v1/things"
    api.backend.paths[path] = lambda handler: handler.respond(201, {"made": True})
    assert api.send(f"{path}?a=1;b&a=2", "POST", {"x": 1}) == (201, b'{"made": true}')
    (seen,) = api.backend.requests_for(path)
    assert (seen.method, seen.target, seen.body) == ("POST", f"{path}?a=1%3Bb&a=2", b'{"x": 1}')
    for odd in ("/x/../../other", "/%2e%2e", "/a%2Fb", "//x"):
        assert api.send(path + odd) == (404, b"404 page not found\n")


def test_a_redirect_is_not_passed_on(api: Api) -> None:
    api.register("a.example", [THINGS])
    api.backend.paths["/apis/a.example/v1/things"] = lambda handler: handler.respond(302, {}, location="/elsewhere")
    assert api.send("/apis/a.example/v1/things")[0] == 502


def test_watches_and_upgrades_are_streamed(api: Api) -> None:
    api.register("a.example", [THINGS])
    read = threading.Event()

    def events() -> Iterator[Object]:
        yield {"type": "ADDED"}
        read.wait(120)
        yield {"type": "DELETED"}

    def echo(handler: Handler) -> None:
        handler.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: echo\r\n\r\n")
        handler.wfile.write(handler.rfile.readline().upper())

    path = "/apis/a.example/v1/things"
    api.backend.paths |= {path: lambda handler: handler.stream(events()), f"{path}/x/console": echo}
    with api.connect() as connection:
        connection.request("GET", f"{path}?watch=1")
        response = connection.getresponse()
        assert json.loads(response.readline()) == {"type": "ADDED"}
        read.set()
        assert json.loads(response.read()) == {"type": "DELETED"}
        connection.request("GET", f"{path}/x/console", headers={"connection": "Upgrade", "upgrade": "echo"})
        with connection.sock.makefile("rb") as lines:
            assert lines.readline().split()[1] == b"101"
            while lines.readline().strip():
                pass
            connection.sock.sendall(b"hello\n")
            assert lines.readline() == b"HELLO\n"


def test_a_server_with_another_certificate_gets_no_request_of_a_user(api: Api) -> None:
    api.register("a.example", [THINGS], caBundle=base64.b64encode((api.pki / "ca.crt").read_bytes()).decode())
    code, body = api.send("/apis/a.example/v1/things")
    assert code == 503
    assert b"failed to verify certificate" in body
    assert api.backend.requests_for("/apis/a.example/v1/things") == []
    api.register("b.example", [THINGS], caBundle=None, insecureSkipTLSVerify=True)
    assert api.get("/apis/b.example/v1") == {"resources": [THINGS]}


def test_an_unavailable_api_says_why_and_is_stale_in_discovery(api: Api) -> None:
    api.client.create(api.backend.api_service("a.example"))
    assert api.wait("v1.a.example", "FailedDiscoveryCheck")["message"].endswith("/apis/a.example/v1: 404")
    api.point("v1.a.example", "absent")
    assert api.wait("v1.a.example", "ServiceNotFound")["message"] == 'service/absent in "default" is not present'
    assert api.send("/apis/a.example/v1") == (503, b"service unavailable\n")
    assert api.discovered("a.example") == [{"version": "v1", "freshness": "Stale"}]
    (row,) = api.get(f"{API_SERVICES}/v1.a.example", accept=TABLE)["rows"]
    assert row["cells"][:3] == ["v1.a.example", "default/absent", "False (ServiceNotFound)"]
    api.client.delete("apiservice", "v1.a.example")
    assert api.discovered("a.example") == []
    assert api.send("/apis/a.example/v1")[0] == 404


def test_metrics_show_when_an_api_becomes_unavailable(api: Api) -> None:
    def values(metric: str, **labels: str) -> list[float]:
        return Scrape(api.send("/metrics")[1].decode()).values(metric, name="v1.measured.example", **labels)

    api.register("measured.example", [])
    eventually(lambda: values("aggregator_unavailable_apiservice") == [0])
    api.point("v1.measured.example", "absent")
    eventually(lambda: values("aggregator_unavailable_apiservice") == [1])
    assert values("aggregator_unavailable_apiservice_total", reason="ServiceNotFound") == [1]


def test_discovery_lists_aggregated_apis_by_priority(api: Api) -> None:
    api.register("a.example", [THINGS, THINGS | {"name": "things/status"}])
    api.register("a.example", [], "v1alpha1", groupPriorityMinimum=19000, versionPriority=20)
    groups = api.get("/apis")["groups"]
    assert [each["name"] for each in groups[:3]] == ["apiregistration.k8s.io", "a.example", "apps"]
    assert api.get("/apis/a.example")["preferredVersion"]["version"] == "v1alpha1"
    common = {"responseKind": {"group": "", "version": "", "kind": "Thing"}, "verbs": ["get", "list"]}
    things = {"resource": "things", "scope": "Namespaced", "singularResource": "thing"} | common
    assert api.discovered("a.example") == [
        {"version": "v1alpha1", "resources": [], "freshness": "Current"},
        {
            "version": "v1",
            "resources": [things | {"subresources": [{"subresource": "status"} | common]}],
            "freshness": "Current",
        },
    ]


def test_malformed_discovery_does_not_reach_the_document_of_all_groups(api: Api) -> None:
    api.register("a.example", [THINGS | {"verbs": "all"}])
    assert api.discovered("a.example") == [{"version": "v1", "freshness": "Stale"}]


def test_openapi_includes_aggregated_apis(api: Api) -> None:
    meta = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
    thing = {"type": "object", "properties": {"metadata": {"$ref": f"#/definitions/{meta}"}}}
    pretty = {"name": "pretty", "in": "query", "type": "string"}
    responses = {"200": {"description": "OK", "schema": {"$ref": "#/definitions/Thing"}}}
    operation = {"parameters": [{"$ref": "#/parameters/pretty"}], "get": {"responses": responses}}
    api.backend.paths |= {
        "/openapi/v3": {"paths": {"apis/a.example/v1": {"serverRelativeURL": "/openapi/v3/apis/a.example/v1?hash=A"}}},
        "/openapi/v3/apis/a.example/v1": {"openapi": "3.0.0"},
        "/openapi/v2": {
            "paths": {"/apis/a.example/v1/things": operation, "/version/": {}},
            "parameters": {"pretty": pretty},
            "definitions": {"Thing": thing, meta: {"type": "string"}, "Unused": {}},
        },
    }
    api.register("a.example", [THINGS])
    assert api.get(api.get("/openapi/v3")["paths"]["apis/a.example/v1"]["serverRelativeURL"]) == {"openapi": "3.0.0"}
    v2 = api.get("/openapi/v2")
    assert v2["paths"]["/apis/a.example/v1/things"] == operation | {"parameters": [pretty]}
    assert (v2["definitions"]["Thing"], v2["definitions"][meta]["type"]) == (thing, "object")
    assert "Unused" not in v2["definitions"]
    assert "/version/" not in v2["paths"]


def test_an_api_service_takes_over_the_built_in_metrics_until_it_is_deleted(api: Api) -> None:
    path = "/apis/metrics.k8s.io/v1beta1/nodes"
    api.backend.paths[path] = {"kind": "Theirs"}
    api.register("metrics.k8s.io", [THINGS], "v1beta1")
    assert api.get(path) == {"kind": "Theirs"}
    assert [each["resource"] for each in api.discovered("metrics.k8s.io")[0]["resources"]] == ["things"]
    api.client.delete("apiservice", "v1beta1.metrics.k8s.io")
    assert api.get(path)["kind"] == "NodeMetricsList"


def test_local_api_services_follow_the_served_kinds(api: Api) -> None:
    apps = api.get(f"{API_SERVICES}/v1.apps")
    assert apps["spec"] == {"group": "apps", "version": "v1", "groupPriorityMinimum": 17800, "versionPriority": 15}
    assert [(each["status"], each["reason"]) for each in apps["status"]["conditions"]] == [("True", "Local")]
    version = {"name": "v2", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "c.example", "scope": "Cluster", "names": {"plural": "cs", "kind": "C"}, "versions": [version]}
    api.client.create(manifest("CustomResourceDefinition", "cs.c.example", "apiextensions.k8s.io/v1", spec=spec))
    api.wait("v2.c.example", "Local")
    api.client.delete("customresourcedefinition", "cs.c.example")
    eventually(lambda: api.send(f"{API_SERVICES}/v2.c.example")[0] == 404)


@pytest.mark.parametrize(
    ("name", "spec", "error"),
    [
        ("x", {}, 'metadata.name: Invalid value: "x": must be `spec.version+"."+spec.group`: "v1.a.example"'),
        (
            "v1.a.example",
            {"versionPriority": 0},
            "spec.versionPriority: Invalid value: 0: must be positive and less than 1000",
        ),
        ("v1.a.example", {"insecureSkipTLSVerify": True}, "true: may not be true if caBundle is present"),
        ("v1.a.example", {"service": {"name": "s"}}, "spec.service.namespace: Required value"),
        (
            "v1.a.example",
            {"service": None, "caBundle": "YWJjZA=="},
            '"4 bytes": local APIServices may not have a caBundle',
        ),
        ("v1.", {"group": ""}, "spec.service: Forbidden: the core group cannot be aggregated"),
    ],
)
def test_an_invalid_api_service_is_rejected(api: Api, name: str, spec: Object, error: str) -> None:
    invalid = api.backend.api_service("a.example")
    code, body = api.send(API_SERVICES, "POST", invalid | {"metadata": {"name": name}, "spec": invalid["spec"] | spec})
    assert code == 422
    assert json.loads(body)["message"].endswith(error)


def serve_things(api: Api, namespace: str) -> list[Object]:
    """One Thing, in an API without deletecollection. Returns the list of Things."""
    metadata = {"name": "t", "namespace": namespace, "uid": "thing-uid", "resourceVersion": "1"}
    things = [{"apiVersion": "a.example/v1", "kind": "Thing", "metadata": metadata}]
    thing, deleted = things[0], threading.Event()

    def events() -> Iterator[Object]:
        while not api.backend.ended.is_set() and not deleted.wait(0.05):
            pass
        yield {"type": "DELETED", "object": thing | {"metadata": metadata | {"resourceVersion": "2"}}}
        api.backend.ended.wait()

    def collection(handler: Handler) -> None:
        if "watch=" in handler.path:
            handler.stream(events())
        else:
            handler.respond(200, {"metadata": {"resourceVersion": "1"}, "items": things})

    def one(handler: Handler) -> None:
        if handler.command == "DELETE":
            things.clear()
            deleted.set()
        handler.respond(200 if things or handler.command == "DELETE" else 404, thing)

    inside = f"/apis/a.example/v1/namespaces/{namespace}/things"
    api.backend.paths |= {"/apis/a.example/v1/things": collection, inside: collection, f"{inside}/t": one}
    api.register("a.example", [THINGS | {"verbs": ["get", "list", "watch", "delete"]}])
    return things


def test_a_namespace_waits_for_an_unavailable_api_while_garbage_is_still_collected(api: Api) -> None:
    api.client.create(manifest("Namespace", "doomed"))
    things = serve_things(api, "doomed")
    api.point("v1.a.example", "absent")
    api.wait("v1.a.example", "ServiceNotFound")

    def owned_by(name: str, /, **owner: str) -> None:
        api.client.create(manifest("ConfigMap", name) | {"metadata": {"name": name, "ownerReferences": [owner]}})

    owned_by("of-thing", apiVersion="a.example/v1", kind="Thing", name="other", uid="other-uid")
    owned_by("of-nothing", apiVersion="v1", kind="Secret", name="gone", uid="gone-uid")
    assert api.send("/api/v1/namespaces/doomed", "DELETE")[0] == 200

    def reasons() -> list[str]:
        return [each["reason"] for each in api.get("/api/v1/namespaces/doomed")["status"].get("conditions", [])]

    eventually(lambda: "DiscoveryFailed" in reasons())
    eventually(lambda: api.send("/api/v1/namespaces/default/configmaps/of-nothing")[0] == 404)
    assert api.send("/api/v1/namespaces/default/configmaps/of-thing")[0] == 200
    assert things

    api.point("v1.a.example", "aggregated")
    eventually(lambda: api.send("/api/v1/namespaces/doomed")[0] == 404)
    assert not things


def test_the_autoscaler_scales_by_an_external_metric(api: Api) -> None:
    api.backend.paths["/apis/external.metrics.k8s.io/v1beta1/namespaces/default/queue"] = {"items": [{"value": "30"}]}
    api.register("external.metrics.k8s.io", [], "v1beta1")
    template = {"metadata": {"labels": {"app": "w"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    api.client.create(manifest("ReplicationController", "w", spec={"template": template}))
    external = {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "10"}}
    spec = {
        "scaleTargetRef": {"apiVersion": "v1", "kind": "ReplicationController", "name": "w"},
        "maxReplicas": 9,
        "metrics": [{"type": "External", "external": external}],
    }
    api.client.create(manifest("HorizontalPodAutoscaler", "w", "autoscaling/v2", spec=spec))
    eventually(lambda: api.client.get("replicationcontroller", "w").spec.replicas == 3)


def test_component_statuses_are_listed_and_selected(api: Api) -> None:
    path = "/api/v1/componentstatuses"
    rows = api.get(path, accept=TABLE)["rows"]
    assert [row["cells"] for row in rows] == [
        [name, "Healthy", "ok", ""] for name in ("controller-manager", "scheduler", "etcd-0")
    ]
    (found,) = api.get(f"{path}?fieldSelector=metadata.name=scheduler")["items"]
    assert api.get(f"{path}/scheduler") == {"kind": "ComponentStatus", "apiVersion": "v1"} | found
    assert api.get(f"{path}?labelSelector=a=b")["items"] == []
    assert api.send(f"{path}/other")[0] == 404
