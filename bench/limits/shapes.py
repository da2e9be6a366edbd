"""Requests that grow with a number `n`, in ways that tempt a server to compare every item with every other one.

A shape returns the requests that prepare it, and last the one to measure. Its objects get the given name.
"""

from collections.abc import Callable
from typing import Any
from urllib.parse import quote

from bench.limits.api import RBAC, Object, Request, encode, post

Shape = Callable[[str, int], list[Request]]

NAMESPACE = "heavy"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
MAPS, PODS, SERVICES = f"{CORE}/configmaps", f"{CORE}/pods", f"{CORE}/services"
MERGE, STRATEGIC = "application/merge-patch+json", "application/strategic-merge-patch+json"
JSON_PATCH, APPLY = "application/json-patch+json", "application/apply-patch+yaml"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
PROTOBUF = "application/vnd.kubernetes.protobuf"
CONTAINER = {"name": "c", "image": "i"}
STRING = {"type": "string"}

SHAPES: dict[str, Shape] = {}


def shape(function: Shape) -> Shape:
    SHAPES[function.__name__.replace("_", " ")] = function
    return function


def names(n: int, prefix: str = "a") -> list[str]:
    return [f"{prefix}{number}" for number in range(n)]


def named(n: int, **fields: Any) -> list[Object]:
    return [{"name": name} | fields for name in names(n)]


def patch(path: str, content_type: str, body: object) -> Request:
    return Request("PATCH", path, encode(body), content_type).dry_run()


def pod(name: str, **spec: Any) -> Request:
    """No scheduler takes it, so that it costs nothing once it is stored."""
    return post(PODS, name, spec={"containers": [CONTAINER], "schedulerName": "none"} | spec)


def config_map(name: str, n: int, metadata: Object | None = None) -> Request:
    return post(MAPS, name, metadata, data=dict.fromkeys(names(n), ""))


def apply_map(name: str, manager: str, keys: list[str], value: str) -> Request:
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": dict.fromkeys(keys, value)}
    return Request("PATCH", f"{MAPS}/{name}?fieldManager={manager}", encode(body), APPLY)


def custom(name: str, schema: Object, spec: object) -> list[Request]:
    """A kind of its own with this schema for `spec`, and an object of it."""
    group = f"{name}.bench.example"
    root = {"type": "object", "properties": {"spec": schema}}
    definition = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": "Thing", "plural": "things"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": root}}],
    }
    things = f"/apis/{group}/v1/namespaces/{NAMESPACE}/things"
    return [
        post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", f"things.{group}", spec=definition),
        Request("GET", things),
        post(things, name, apiVersion=f"{group}/v1", kind="Thing", spec=spec),
    ]


def dry_run_last(requests: list[Request]) -> list[Request]:
    return [*requests[:-1], requests[-1].dry_run()]


@shape
def pod_with_many_containers(name: str, n: int) -> list[Request]:
    return [pod(name, containers=named(n, image="i")).dry_run()]


@shape
def pod_with_many_invalid_containers(name: str, n: int) -> list[Request]:
    return [pod(name, containers=[{}] * n).dry_run()]


@shape
def pod_with_many_mounted_volumes(name: str, n: int) -> list[Request]:
    mounts = [{"name": volume, "mountPath": f"/{volume}"} for volume in names(n)]
    return [pod(name, volumes=named(n, emptyDir={}), containers=[CONTAINER | {"volumeMounts": mounts}]).dry_run()]


@shape
def pod_with_a_volume_for_each_container(name: str, n: int) -> list[Request]:
    containers = [one | {"volumeMounts": [{"name": one["name"], "mountPath": "/a"}]} for one in named(n, image="i")]
    return [pod(name, volumes=named(n, emptyDir={}), containers=containers).dry_run()]


@shape
def pod_with_a_claim_for_each_container(name: str, n: int) -> list[Request]:
    containers = [one | {"resources": {"claims": [{"name": one["name"]}]}} for one in named(n, image="i")]
    return [pod(name, resourceClaims=named(n, resourceClaimName="c"), containers=containers).dry_run()]


@shape
def pod_with_unknown_claims(name: str, n: int) -> list[Request]:
    container = CONTAINER | {"resources": {"claims": [{"name": claim} for claim in names(n, "b")]}}
    return [pod(name, resourceClaims=named(n, resourceClaimName="c"), containers=[container]).dry_run()]


@shape
def pod_with_tolerations_and_a_runtime_class(name: str, n: int) -> list[Request]:
    scheduling = {"tolerations": [{"key": "k", "operator": "Exists"}]}
    return [
        post("/apis/node.k8s.io/v1/runtimeclasses", name, handler="h", scheduling=scheduling),
        pod(
            name, runtimeClassName=name, tolerations=[{"key": key, "operator": "Exists"} for key in names(n)]
        ).dry_run(),
    ]


@shape
def pod_status_that_restarts_containers(name: str, n: int) -> list[Request]:
    path = f"{PODS}/{name}/status"
    ended = {"status": {"containerStatuses": named(n, state={"terminated": {"exitCode": 1}})}}
    running = {"status": {"containerStatuses": named(n, state={"running": {}})}}
    stored = pod(name, containers=named(n, image="i"), automountServiceAccountToken=False)
    return [stored, Request("PATCH", path, encode(ended), MERGE), patch(path, MERGE, running)]


@shape
def table_of_a_pod_with_readiness_gates(name: str, n: int) -> list[Request]:
    status = {"status": {"conditions": [{"type": gate, "status": "True"} for gate in names(n)]}}
    return [
        pod(name, readinessGates=[{"conditionType": gate} for gate in names(n)]),
        Request("PATCH", f"{PODS}/{name}/status", encode(status), MERGE),
        Request("GET", f"{PODS}/{name}", accept=TABLE),
    ]


@shape
def stateful_set_with_claim_templates(name: str, n: int) -> list[Request]:
    labels = {"a": "b"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [CONTAINER], "volumes": named(n, emptyDir={})}}
    claims = [{"metadata": {"name": claim}} for claim in names(n, "b")]
    spec = {"selector": {"matchLabels": labels}, "template": template, "volumeClaimTemplates": claims}
    return [post(f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets", name, spec=spec).dry_run()]


@shape
def service_with_many_ports(name: str, n: int) -> list[Request]:
    ports = [{"name": port, "port": number + 1} for number, port in enumerate(names(n))]
    return [post(SERVICES, name, spec={"ports": ports}).dry_run()]


@shape
def strategic_patch_of_a_list(name: str, n: int) -> list[Request]:
    container = {"name": "c", "env": named(n, value="b"), "$setElementOrder/env": named(n)}
    stored = post(f"{CORE}/podtemplates", name, template={"spec": {"containers": [CONTAINER | {"env": named(n)}]}})
    return [
        stored,
        patch(f"{CORE}/podtemplates/{name}", STRATEGIC, {"template": {"spec": {"containers": [container]}}}),
    ]


@shape
def strategic_patch_that_repeats_a_key(name: str, n: int) -> list[Request]:
    containers = [{"name": "c", "env": [variable]} for variable in named(n)]
    stored = post(f"{CORE}/podtemplates", name, template={"spec": {"containers": [CONTAINER]}})
    return [stored, patch(f"{CORE}/podtemplates/{name}", STRATEGIC, {"template": {"spec": {"containers": containers}}})]


@shape
def strategic_patch_that_deletes_keys(name: str, n: int) -> list[Request]:
    data = {key: {"$patch": "delete"} for key in names(n)}
    return [config_map(name, n), patch(f"{MAPS}/{name}", STRATEGIC, {"data": data})]


@shape
def merge_patch_that_deletes_keys(name: str, n: int) -> list[Request]:
    return [config_map(name, n), patch(f"{MAPS}/{name}", MERGE, {"data": dict.fromkeys(names(n))})]


@shape
def json_patch_that_deletes_keys(name: str, n: int) -> list[Request]:
    operations = [{"op": "remove", "path": f"/data/{key}"} for key in names(min(n, 10_000))]
    return [config_map(name, n), patch(f"{MAPS}/{name}", JSON_PATCH, operations)]


@shape
def json_patch_that_inserts_items(name: str, n: int) -> list[Request]:
    operations = [
        {"op": "add", "path": "/metadata/finalizers/0", "value": new} for new in names(min(n, 10_000), "a.b/b")
    ]
    return [config_map(name, 0, {"finalizers": names(n, "a.b/a")}), patch(f"{MAPS}/{name}", JSON_PATCH, operations)]


@shape
def apply_that_replaces_keys(name: str, n: int) -> list[Request]:
    return [apply_map(name, "a", names(n), ""), apply_map(name, "a", names(n, "b"), "").dry_run()]


@shape
def apply_that_conflicts_with_many_managers(name: str, n: int) -> list[Request]:
    entry = {"operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1"}
    entries = [entry | {"manager": key, "fieldsV1": {"f:data": {f"f:{key}": {}}}} for key in names(n)]
    owners = Request("PATCH", f"{MAPS}/{name}", encode({"metadata": {"managedFields": entries}}), MERGE)
    return [config_map(name, n), owners, apply_map(name, "new", names(n), "b").dry_run()]


@shape
def update_of_a_deleted_object_with_finalizers(name: str, n: int) -> list[Request]:
    stored = config_map(name, 0, {"finalizers": names(n, "a.b/a")})
    return [stored, Request("DELETE", f"{MAPS}/{name}"), patch(f"{MAPS}/{name}", MERGE, {"data": {"a": ""}})]


@shape
def deletion_with_finalizers(name: str, n: int) -> list[Request]:
    return [config_map(name, 0, {"finalizers": names(n, "a.b/a")}), Request("DELETE", f"{MAPS}/{name}").dry_run()]


@shape
def many_owner_references(name: str, n: int) -> list[Request]:
    owners = [owner | {"uid": owner["name"]} for owner in named(n, apiVersion="v1", kind="Pod")]
    return [config_map(name, 0, {"ownerReferences": owners}).dry_run()]


@shape
def selector_against_many_labels(name: str, n: int) -> list[Request]:
    selector = quote(",".join(f"!{key}" for key in names(min(n, 5_000), "b")), safe="!,")
    query = f"fieldSelector=metadata.name%3D{name}&labelSelector={selector}"
    return [config_map(name, 0, {"labels": dict.fromkeys(names(n), "")}), Request("GET", f"{MAPS}?{query}")]


@shape
def get_as_yaml(name: str, n: int) -> list[Request]:
    return [config_map(name, n), Request("GET", f"{MAPS}/{name}", accept="application/yaml")]


@shape
def get_as_protobuf(name: str, n: int) -> list[Request]:
    return [config_map(name, n), Request("GET", f"{MAPS}/{name}", accept=PROTOBUF)]


@shape
def role_with_many_rules(name: str, n: int) -> list[Request]:
    rules = [{"verbs": ["get"], "apiGroups": [""], "resources": [resource]} for resource in names(n)]
    return [post(f"{RBAC}/namespaces/{NAMESPACE}/roles", name, rules=rules).dry_run()]


@shape
def definition_with_many_properties(name: str, n: int) -> list[Request]:
    schema = {"type": "object", "properties": dict.fromkeys(names(n), STRING), "required": names(n)}
    return [custom(name, schema | {"x-kubernetes-validations": [{"rule": "true"}]}, {})[0].dry_run()]


@shape
def custom_object_with_a_set(name: str, n: int) -> list[Request]:
    return dry_run_last(custom(name, {"type": "array", "items": STRING, "x-kubernetes-list-type": "set"}, names(n)))


@shape
def update_of_a_custom_map_list_with_rules(name: str, n: int) -> list[Request]:
    item = {"type": "object", "required": ["name"], "properties": {"name": STRING, "count": {"type": "integer"}}}
    item |= {"x-kubernetes-validations": [{"rule": "self.count >= oldSelf.count"}]}
    schema = {"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}
    setup = custom(name, schema, named(n, count=1))
    return [*setup, patch(f"{setup[-1].path}/{name}", MERGE, {"spec": named(n, count=2)[::-1]})]


@shape
def update_of_a_custom_list_that_breaks_a_rule(name: str, n: int) -> list[Request]:
    item = {"type": "integer", "x-kubernetes-validations": [{"rule": "self > 0"}]}
    setup = custom(name, {"type": "array", "items": item}, [1] * n)
    return [*setup, patch(f"{setup[-1].path}/{name}", MERGE, {"spec": [0] * n})]


@shape
def custom_object_outside_an_enumeration(name: str, n: int) -> list[Request]:
    return dry_run_last(custom(name, {"type": "array", "items": STRING | {"enum": names(500)}}, names(n, "b")))


def expensive_rules(name: str) -> list[Request]:
    """A body of 2 KB whose rules use nearly all of their budget."""
    rules = [{"rule": "self.all(a, self.all(b, a + b >= 0))"}] * 10
    schema = {"type": "array", "maxItems": 350, "items": {"type": "integer"}, "x-kubernetes-validations": rules}
    return dry_run_last(custom(name, schema, list(range(350))))
