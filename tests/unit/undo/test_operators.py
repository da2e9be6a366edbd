"""Goal: an operator's objects come back whole, and it never sees one half done. Method: the tests play the operator on
a control plane in this process."""

import itertools
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from knarr.client.errors import ApiError, BadRequest, Forbidden, Invalid
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, PODS, VALIDATING_WEBHOOK_CONFIGURATIONS
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster
from knarr.undo import UndoFailed
from knarr.values import merged

from tests.support.polling import eventually
from tests.unit.undo.manifests import DEFINITION, RBAC

NUMBERS = itertools.count()
RECORDS = Resource("example.com", "v1", "records", "Record", True)
RECORD = "example.com/v1/Record"
ADMISSION = "admissionregistration.k8s.io/v1"
FINALIZER = "example.com/prune"
STATUS_SCHEMA = {
    "type": "object",
    "properties": {"phase": {"type": "string"}},
}
RECORD_VERSION = merged(
    DEFINITION["spec"]["versions"][0],
    {"subresources": {"status": {}}, "schema": {"openAPIV3Schema": {"properties": {"status": STATUS_SCHEMA}}}},
)
RECORD_DEFINITION = merged(
    DEFINITION,
    {
        "metadata": {"name": "records.example.com"},
        "spec": {"names": {"plural": "records", "kind": "Record"}, "versions": [RECORD_VERSION]},
    },
)
POD_TEMPLATE = {"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
DEPLOYMENT_SPEC = {"replicas": 0, "selector": {"matchLabels": {"app": "a"}}, "template": POD_TEMPLATE}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as started:
        for definition in (DEFINITION, RECORD_DEFINITION):
            started.client.create(definition)
            started.client.wait(definition, "condition=Established")
        yield started


@pytest.fixture
def client(cluster: Cluster) -> Iterator[SyncClient]:
    """The administrator, in a new namespace."""
    with SyncClient(cluster.kubeconfig, namespace=f"operated-{next(NUMBERS)}") as connected:
        connected.create(new("v1/Namespace", connected.namespace))
        yield connected


def new(kind: str, name: str, owner: Any = None, **fields: Any) -> Object:
    api_version, _, kind = kind.rpartition("/")
    metadata: Object = {"name": name}
    if owner is not None:
        reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True}
        metadata["ownerReferences"] = [reference | {key: owner["metadata"][key] for key in ("name", "uid")}]
    return merged({"apiVersion": api_version, "kind": kind, "metadata": metadata}, fields)


def set_phase(client: SyncClient, name: str, phase: str) -> Any:
    return client.patch(client.get(RECORD, name), {"status": {"phase": phase}}, subresource="status")


def finished(client: SyncClient, name: str, owner: Any = None, **fields: Any) -> Any:
    client.create(new(RECORD, name, owner, **fields))
    return set_phase(client, name, "Completed")


def remove_finalizers(client: SyncClient, name: str) -> None:
    client.patch(client.get(RECORD, name), {"metadata": {"finalizers": None}})


def last_entry(client: SyncClient) -> str:
    return client.history(limit=1).entries[0].id


def changes_of(client: SyncClient, entry: str) -> list[tuple[str, str]]:
    return [(each.operation, each.name) for each in client.history(entry=entry).entries[0].changes]


def user(cluster: Cluster, client: SyncClient, name: str, *resources: str) -> SyncClient:
    """A user with all verbs on these resources of the client's namespace, who may read its history."""
    rules = [{"apiGroups": ["*"], "resources": list(resources), "verbs": ["*"]}]
    subjects = [{"kind": "User", "name": name}]
    client.create(new(f"{RBAC}/v1/Role", "own", rules=rules))
    for kind, role in (("Role", "own"), ("ClusterRole", "knarr:history-reader")):
        reference = {"kind": kind, "name": role, "apiGroup": RBAC}
        client.create(new(f"{RBAC}/v1/RoleBinding", kind.lower(), roleRef=reference, subjects=subjects))
    connection = replace(load_kubeconfig(cluster.kubeconfig), headers=(("Impersonate-User", name),))
    connected = SyncClient(connection, namespace=client.namespace)
    eventually(lambda: (connected.list(RECORD), connected.history(limit=1)), step=0.02)
    return connected


def post(client: SyncClient, body: Object, resource: Resource = RECORDS, **params: str) -> Any:
    return client.http.call("POST", resource.path(client.namespace), params, body)


# The server


def test_only_a_create_that_asks_for_it_keeps_status_and_generation(client: SyncClient) -> None:
    body = new(RECORD, "a", metadata={"generation": 7}, status={"phase": "Completed"})
    for params in ({}, {"recreates": "former"}, {"keepStatus": "false"}):
        plain = post(client, body, dryRun="All", **params)
        assert (plain.get("status"), plain["metadata"]["generation"]) == (None, 1)
    kept = post(client, body, keepStatus="true")
    assert (kept["status"], kept["metadata"]["generation"]) == ({"phase": "Completed"}, 7)
    assert client.patch(body, {"spec": {"size": 1}}).metadata.generation == 8


def test_a_kept_status_is_validated_and_only_for_custom_kinds(client: SyncClient) -> None:
    with pytest.raises(Invalid, match=r"status\.phase"):
        post(client, new(RECORD, "a", status={"phase": 1}), keepStatus="true")
    for resource in (CONFIG_MAPS, PODS):
        with pytest.raises(BadRequest, match="only for custom resources"):
            post(client, new(f"v1/{resource.kind}", "a"), resource, keepStatus="true")


def test_keeping_a_status_needs_the_right_to_update_it(cluster: Cluster, client: SyncClient) -> None:
    body = new(RECORD, "a", status={"phase": "Completed"})
    with user(cluster, client, "ann", "records") as ann:
        with pytest.raises(Forbidden, match="records/status"):
            post(ann, body, keepStatus="true")
        params = {"keepStatus": "true", "fieldManager": "ann"}
        applied = ann.http.call("PATCH", RECORDS.path(ann.namespace, "a"), params, body, "application/apply-patch+yaml")
    assert "status" not in applied


@pytest.mark.parametrize(("resource", "operation"), [("records", "CREATE"), ("records/status", "UPDATE")])
def test_policies_see_a_kept_status(client: SyncClient, resource: str, operation: str) -> None:
    rule = {"apiGroups": ["example.com"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]}
    match = {"resourceRules": [rule], "namespaceSelector": in_namespace(client)}
    spec = {"matchConstraints": match, "validations": [{"expression": "!has(object.status)", "message": "no status"}]}
    name = client.namespace
    client.create(new(f"{ADMISSION}/ValidatingAdmissionPolicy", name, spec=spec))
    binding = {"policyName": name, "validationActions": ["Deny"]}
    client.create(new(f"{ADMISSION}/ValidatingAdmissionPolicyBinding", name, spec=binding))
    with pytest.raises(ApiError, match="no status"):
        post(client, new(RECORD, "a", status={"phase": "Completed"}), keepStatus="true")


def in_namespace(client: SyncClient) -> Object:
    return {"matchLabels": {"kubernetes.io/metadata.name": client.namespace}}


# The status


def test_an_object_comes_back_in_one_write_with_status_generation_owner_and_managers(client: SyncClient) -> None:
    owner = finished(client, "owner")
    client.apply(new(RECORD, "a", owner, spec={"size": 1}))
    client.apply(new(RECORD, "a", owner, spec={"size": 2}))
    former = set_phase(client, "a", "Completed")
    client.delete(former)
    plan = client.undo()
    (change,) = client.history(entry=plan.undo_entry, all=True).entries[0].changes
    assert (change.operation, change.recreates) == ("create", former.metadata.uid)
    back = client.get(former)
    assert (back.status, back.metadata.generation) == ({"phase": "Completed"}, 2)
    assert back.metadata.ownerReferences == former.metadata.ownerReferences
    assert back.metadata.managedFields == former.metadata.managedFields


@pytest.mark.parametrize("undone", ["deletion", "removal of the finalizer"])
def test_the_status_is_that_from_before_the_finalizer_ran(client: SyncClient, undone: str) -> None:
    client.delete(finished(client, "a", metadata={"finalizers": [FINALIZER]}))
    deletion = last_entry(client)
    set_phase(client, "a", "Deleting")
    remove_finalizers(client, "a")
    assert not client.undo(deletion if undone == "deletion" else last_entry(client)).warnings
    back = client.get(RECORD, "a")
    assert (back.status.phase, back.metadata.finalizers, back.metadata.generation) == ("Completed", [FINALIZER], 1)


def test_the_status_is_that_from_before_the_owner_began_to_go(client: SyncClient) -> None:
    owner = finished(client, "owner", metadata={"finalizers": [FINALIZER]})
    finished(client, "a", owner)
    client.delete(owner)
    deletion = last_entry(client)
    set_phase(client, "a", "Degraded")
    remove_finalizers(client, "owner")
    client.undo(deletion)
    assert client.get(RECORD, "a").status.phase == "Completed"


def test_a_namespace_brings_back_the_status_from_before_its_deletion(client: SyncClient) -> None:
    finished(client, "a", metadata={"finalizers": [FINALIZER]})
    client.delete("namespace", client.namespace)
    deletion = last_entry(client)
    client.wait("record/a", "jsonpath={.metadata.deletionTimestamp}")
    set_phase(client, "a", "Deleting")
    remove_finalizers(client, "a")
    client.undo(deletion)
    back = client.get(RECORD, "a")
    assert (back.status.phase, back.metadata.generation) == ("Completed", 1)


def test_a_status_without_a_subresource_is_content(cluster: Cluster, client: SyncClient) -> None:
    with user(cluster, client, "ann", "databases", "records", "persistentvolumeclaims") as ann:
        disk = ann.create(new("example.com/v1/Database", "a", status={"id": "first"}))
        ann.patch(disk, {"status": {"id": "second"}})
        assert 'status.id: "second" -> "first"' in str(ann.undo())
        ann.delete(disk)
        assert not ann.undo().missing
    assert client.get(disk).status == {"id": "first"}


def test_without_the_right_an_object_stays_deleted_unless_it_is_named(cluster: Cluster, client: SyncClient) -> None:
    owner = finished(client, "a")
    client.create(new("v1/ConfigMap", "data", owner))
    client.create(new("apps/v1/Deployment", "server", owner, spec=DEPLOYMENT_SPEC))
    with user(cluster, client, "ann", "records", "configmaps", "deployments", "persistentvolumeclaims") as ann:
        ann.delete(owner)
        plan = ann.undo()
        assert "you may not update records.example.com/status" in plan.missing[0].text
        assert (client.list(RECORD), client.list("deployments")) == ([], [])
        named = ann.undo(plan.entry, target=owner)
    assert "without its status" in named.missing[0].text and "treat it as new" in named.dangers[0].text
    assert "status" not in client.get(owner)
    assert "ownerReferences" not in client.get("configmap/data").metadata


def record_as_release_0_5(monkeypatch: Any) -> None:
    """A history of that release does not say which object an undo has recreated."""
    call = HttpClient.call

    async def older_write(self: HttpClient, method: str, path: str, params: Any = None, *rest: Any) -> Any:
        known = {name: value for name, value in (params or {}).items() if name not in ("recreates", "keepStatus")}
        return await call(self, method, path, known, *rest)

    monkeypatch.setattr(HttpClient, "call", older_write)


# Identity


@pytest.mark.parametrize("is_recorded", [True, False])
def test_an_object_is_not_taken_for_another_of_its_name(
    client: SyncClient, monkeypatch: Any, is_recorded: bool
) -> None:
    if not is_recorded:
        record_as_release_0_5(monkeypatch)
    client.delete(client.apply(new("v1/ConfigMap", "a", data={"life": "first"})))
    first = last_entry(client)
    client.undo(first)
    client.delete(client.patch("configmap/a", {"data": {"life": "second"}}))
    second = last_entry(client)
    wrong = client.undo(first)
    with pytest.raises(UndoFailed, match="is another object now"):
        client.undo(second)
    client.undo(wrong.undo_entry)
    client.undo(second)
    assert client.get("configmap/a").data.life == "second"
    assert not client.undo(first).steps and not client.undo(second).steps


# Dependents


def test_dependents_come_back_before_their_custom_owner(client: SyncClient) -> None:
    backup = finished(client, "backup")
    finished(client, "block", finished(client, "volume", backup))
    client.create(new("apps/v1/Deployment", "server", backup, spec=DEPLOYMENT_SPEC))
    address = client.create(new("v1/Service", "address", backup, spec={"ports": [{"port": 80}]})).spec.clusterIP
    client.delete(backup)
    plan = client.undo()
    created = [name for operation, name in changes_of(client, plan.undo_entry) if operation == "create"]
    assert created == ["address", "server", "block", "volume", "backup"]
    assert [each.status.phase for each in client.list(RECORD)] == ["Completed"] * 3
    assert client.get("service/address").spec.clusterIP == address
    for kind, name, owner in (
        (RECORD, "block", "volume"),
        (RECORD, "volume", "backup"),
        ("deploy", "server", "backup"),
    ):
        assert client.get(kind, name).metadata.ownerReferences[0].uid == client.get(RECORD, owner).metadata.uid


def test_claims_get_their_owner_right_after_it_is_back(client: SyncClient) -> None:
    owner = finished(client, "db")
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "resources": {"requests": {"storage": "1Gi"}}}
    client.create([new("v1/ConfigMap", "settings", owner), new("v1/PersistentVolumeClaim", "data", owner, spec=spec)])
    client.delete([owner, finished(client, "later")])
    writes = changes_of(client, client.undo().undo_entry)
    assert writes[2:] == [("create", "db"), ("update", "data"), ("update", "settings"), ("create", "later")]


def test_a_finished_job_of_an_operator_does_not_run_again(client: SyncClient) -> None:
    owner = finished(client, "a")
    spec = {"completions": 0, "template": merged(POD_TEMPLATE, {"spec": {"restartPolicy": "Never"}})}
    client.wait(client.create(new("batch/v1/Job", "migration", owner, spec=spec)), "condition=Complete")
    client.delete(owner)
    client.undo()
    assert client.get("job/migration").spec.suspend


def test_what_a_finalizer_deleted_elsewhere_comes_back_first(cluster: Cluster, client: SyncClient) -> None:
    site = client.create(new("v1/Namespace", f"{client.namespace}-site")).metadata.name
    client.create(new("v1/ConfigMap", "content"), namespace=site)
    client.create([new("v1/ConfigMap", "earlier"), new("v1/ConfigMap", "by-a-person")])
    bundle = finished(client, "bundle", metadata={"finalizers": [FINALIZER]})
    account = f"system:serviceaccount:{client.namespace}:operator"
    groups = (("Impersonate-User", account), ("Impersonate-Group", "system:masters"))
    with SyncClient(
        replace(load_kubeconfig(cluster.kubeconfig), headers=groups), namespace=client.namespace
    ) as operator:
        operator.delete("configmap/earlier")
        client.delete(bundle)
        deletion = last_entry(client)
        client.delete("configmap/by-a-person")
        operator.delete("namespace", site)
        remove_finalizers(operator, "bundle")
    plan = client.undo(deletion)
    created = [name for operation, name in changes_of(client, plan.undo_entry) if operation == "create"]
    assert [name for name in created if name != "default"] == [site, "content", "bundle"]


# Webhooks


@pytest.mark.parametrize("is_server_deleted", [True, False])
def test_an_undo_waits_only_for_a_webhook_that_it_brings_back(
    client: SyncClient, monkeypatch: Any, is_server_deleted: bool
) -> None:
    record = finished(client, "a")
    server = client.create(new("apps/v1/Deployment", "server", spec=DEPLOYMENT_SPEC))
    rule = {"apiGroups": ["example.com"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": ["records"]}
    webhook = {
        "name": "records.example.com",
        "clientConfig": {"service": {"namespace": client.namespace, "name": "hooks"}},
        "rules": [rule],
        "namespaceSelector": in_namespace(client),
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    configuration = client.create(new(f"{ADMISSION}/ValidatingWebhookConfiguration", "hooks", webhooks=[webhook]))
    client.delete([record, server] if is_server_deleted else record)
    deletion, call, failures = last_entry(client), HttpClient.call, itertools.count(1)

    async def recovering(self: HttpClient, *arguments: Any) -> Any:
        """The webhook stops failing after the dry run and the first real write."""
        try:
            return await call(self, *arguments)
        except ApiError as error:
            if error.code == 500 and next(failures) == 2:
                await call(self, "DELETE", VALIDATING_WEBHOOK_CONFIGURATIONS.path("", "hooks"))
            raise

    monkeypatch.setattr(HttpClient, "call", recovering)
    if is_server_deleted:
        client.undo(deletion)
        assert client.get(record).status.phase == "Completed"
    else:
        with pytest.raises(ApiError, match="failed calling webhook"):
            client.undo(deletion)
        client.delete(configuration)
