"""Goal: a change and its undo give the former objects, and the undo's undo the later ones. Method: generated and
chosen changes on a control plane in this process, through the SDK and the command."""

import itertools
import json
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

import pytest
from click.testing import CliRunner
from knarr.apiserver import Options
from knarr.cli.verbs import history
from knarr.cli.verbs.undo import command
from knarr.client.command_headers import one_command
from knarr.client.errors import ConnectionFailed, InputError, NotFound
from knarr.client.history import HISTORY_PATH
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.resources import CONFIG_MAPS
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster
from knarr.undo import UndoFailed
from knarr.undo.reversal import editable
from knarr.volumes.conventions import tasks as volume_tasks

from tests.support.polling import eventually
from tests.unit.undo.manifests import DEFINITION, KINDS, RBAC, manifest

NUMBERS = itertools.count()
DEPLOYMENT = "apps/v1/Deployment"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """With encryption, so that the history has the values of Secrets."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("knarr.testing.cluster.Options", partial(Options, encrypt_new=True))
        with Cluster() as started:
            started.client.create(DEFINITION)
            started.client.wait(DEFINITION, "condition=Established")
            yield started


@pytest.fixture
def client(cluster: Cluster) -> Iterator[SyncClient]:
    """The administrator, in a new namespace."""
    with SyncClient(cluster.kubeconfig, namespace=f"undo-{next(NUMBERS)}") as connected:
        connected.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": connected.namespace}})
        connected.wait("serviceaccount/default", "create")
        yield connected


def config_map(name: str, metadata: Any = None, **data: str) -> Any:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, **(metadata or {})}, "data": data}


def last_entry(client: SyncClient) -> str:
    return client.history(limit=1).entries[0].id


def state(client: SyncClient) -> dict[str, Any]:
    """The object named like the namespace, of each kind, once none is being deleted."""

    def read() -> dict[str, Any]:
        found = {}
        for kind in KINDS:
            try:
                item = json.loads(json.dumps(client.get(kind, client.namespace)))
            except NotFound:
                continue
            assert "deletionTimestamp" not in item["metadata"]
            applied = [each["fieldsV1"] for each in item["metadata"]["managedFields"] if each["operation"] == "Apply"]
            # A Job's selector has its uid.
            found[kind] = json.loads(json.dumps([editable(item), applied]).replace(item["metadata"]["uid"], "UID"))
        return {"objects": found}

    return eventually(read, step=0.02)["objects"]


def change_something(client: SyncClient, random: Random, kind: str, exists: bool) -> None:
    name = client.namespace
    operation = random.choice(("apply", "apply", "label", "scale", "delete", "replace")) if exists else "apply"
    if operation == "delete" or (operation == "replace" and kind not in ("v1/PersistentVolumeClaim", "batch/v1/Job")):
        client.delete(kind, name, propagation="Background")
    if operation == "label":
        client.patch(client.get(kind, name), {"metadata": {"labels": {"a": None, "d": str(random.random())}}})
    elif operation == "scale" and kind in (DEPLOYMENT, "apps/v1/StatefulSet"):
        client.scale(client.get(kind, name), replicas=2)
    elif operation != "delete":
        for _ in range(random.randint(1, 2)):
            client.apply(manifest(kind, random, name))


def test_generated_changes_and_their_undos(client: SyncClient) -> None:
    """Each round is one entry, which changes an object of every kind."""
    random = Random(0)
    former = state(client)
    for _ in range(4):
        with one_command("generated"):
            for kind in random.sample(sorted(KINDS), len(KINDS)):
                change_something(client, random, kind, kind in former)
        later = state(client)
        undone = client.undo()
        assert state(client) == former, undone
        assert not undone.missing and not client.undo(undone.entry).steps
        redone = client.undo(undone.undo_entry)
        assert state(client) == later, redone
        former = later


def test_a_namespace_comes_back_although_the_undo_is_interrupted(client: SyncClient, monkeypatch: Any) -> None:
    """Each run fails at its fourth write, and the next one is started without an id."""
    client.apply([manifest(kind, Random(0), client.namespace) for kind in KINDS])
    client.patch("serviceaccount/default", patch={"automountServiceAccountToken": False})
    owner = client.get("Database", client.namespace)
    reference = {"apiVersion": owner.apiVersion, "kind": owner.kind, "controller": True, "name": client.namespace}
    client.create(config_map("owned", {"ownerReferences": [reference | {"uid": owner.metadata.uid}]}, a="b"))
    former = state(client)
    client.delete("namespace", client.namespace)
    call, writes = HttpClient.call, itertools.count(1)

    async def failing(self: HttpClient, method: str, path: str, params: Any = None, *rest: Any) -> Any:
        is_write = "fieldManager" in (params or {}) and "dryRun" not in params
        if is_write and client.namespace in path and next(writes) % 4 == 0:
            raise ConnectionFailed("the cable was pulled")
        return await call(self, method, path, params, *rest)

    monkeypatch.setattr(HttpClient, "call", failing)
    failures = []
    for _ in KINDS:
        try:
            plan = client.undo()
            break
        except UndoFailed as error:
            failures.append(error.message)
    assert len(failures) > 3 and all("the cable was pulled" in each for each in failures), failures
    assert state(client) == former and not client.undo(plan.entry).steps
    assert client.get("serviceaccount/default").automountServiceAccountToken is False
    new_uid = client.get("Database", client.namespace).metadata.uid
    assert new_uid != owner.metadata.uid
    assert client.get("configmap/owned").metadata.ownerReferences == [reference | {"uid": new_uid}]


def test_a_definition_comes_back_with_its_objects_and_their_dependents(client: SyncClient) -> None:
    delete_and_undo_a_definition(client)


def test_a_dependent_that_nothing_collects_gets_its_new_owner() -> None:
    """The garbage collector leaves it, if it has not seen the owner's kind in time."""
    with Cluster(controllers=()) as without_collector:
        delete_and_undo_a_definition(without_collector.client)


def delete_and_undo_a_definition(client: SyncClient) -> None:
    definition = json.loads(json.dumps(DEFINITION).replace("example.com", "example.org"))
    item = {"apiVersion": "example.org/v1", "kind": "Database", "metadata": {"name": "a"}, "spec": {"size": 1}}
    uid = client.apply([definition, item])[1].metadata.uid
    reference = {"apiVersion": "example.org/v1", "kind": "Database", "name": "a", "uid": uid, "controller": True}
    client.create(config_map("owned", {"ownerReferences": [reference]}, a="b"))
    client.delete(definition)
    client.undo()
    new = client.get(item)
    assert new.spec == {"size": 1}
    assert client.get("configmap/owned").metadata.ownerReferences == [reference | {"uid": new.metadata.uid}]


def test_the_plan_names_the_later_dependents_of_what_it_deletes(client: SyncClient) -> None:
    owner = client.create(config_map("first"))
    entry = last_entry(client)
    for name in ("second", "third"):
        reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": owner.metadata.name, "uid": owner.metadata.uid}
        owner = client.create(config_map(name, {"ownerReferences": [reference]}))
    (danger,) = client.undo(entry, dry_run=True).dangers
    assert "/second" in danger.text and "/third" in danger.text


def test_the_next_apply_has_no_conflict(client: SyncClient) -> None:
    web = manifest(DEPLOYMENT, Random(0))
    client.apply(web)
    client.scale("deployment/a", replicas=3)
    client.undo(target="deployment/a")
    web["spec"]["replicas"] = 2
    assert client.apply(web, force=False).spec.replicas == 2


def test_a_refusal_changes_nothing(client: SyncClient) -> None:
    client.apply([config_map(name, mode="1") for name in "abc"])
    client.apply(
        [config_map("a", mode="2"), config_map("b", mode="2"), config_map("c", mode="2") | {"immutable": True}]
    )
    entry = last_entry(client)
    client.apply(config_map("b", mode="3"))
    with pytest.raises(UndoFailed) as failure:
        client.undo(entry)
    assert f"(entry {last_entry(client)})" in str(failure.value) and "immutable" in str(failure.value)
    assert client.get("configmap/a").data.mode == "2"
    assert len(client.undo(entry, partial=True).missing) == 2
    assert [client.get("configmap", name).data.mode for name in "abc"] == ["1", "3", "2"]


def test_an_undo_refuses_whichever_of_its_reads_is_stale(client: SyncClient, monkeypatch: Any) -> None:
    client.create(config_map("flags", a="b"))
    client.patch("configmap/flags", {"data": {"a": "c"}})
    request, reads = HttpClient.request, []

    async def lagging(self: HttpClient, method: str, path: str, **options: Any) -> bytes:
        body = await request(self, method, path, **options)
        if path == HISTORY_PATH:
            assert b'"stale":false' in body
            reads.append(options)
            return body.replace(b'"stale":false', b'"stale":true') if len(reads) == stale_read else body
        return body

    monkeypatch.setattr(HttpClient, "request", lagging)
    stale_read = 0
    client.undo(dry_run=True)
    assert len(reads) >= 3  # for the last entry, for its changes, and for later ones
    for stale_read in range(1, len(reads) + 1):  # noqa: B007 - `lagging` reads it
        reads.clear()
        with pytest.raises(UndoFailed, match="the newest changes may be missing"):
            client.undo(partial=True)
    assert client.get("configmap/flags").data == {"a": "c"}


@pytest.mark.parametrize(
    ("operation", "is_passed_over"), [("list-backups", True), ("backup", True), ("restore", False), ("purge", False)]
)
def test_a_volume_task_is_the_last_entry_only_if_it_changes_data(client, operation, is_passed_over):
    client.create(config_map("flags", a="b"))
    entry = last_entry(client)
    for _ in range(3):
        with one_command("knarr volume"):
            new_task = volume_tasks.new_task({"operation": operation})
            task = finish(client.http._http.create(CONFIG_MAPS, new_task, volume_tasks.NAMESPACE))
            finish(client.http._http.delete(CONFIG_MAPS, task["metadata"]["name"], volume_tasks.NAMESPACE))
    chosen = client.undo(dry_run=True).entry
    assert chosen.id == entry if is_passed_over else chosen.changes[0].name == task["metadata"]["name"]


def test_the_last_entry_is_not_guessed_across_a_gap(client: SyncClient, monkeypatch: Any) -> None:
    client.create(config_map("flags", a="b"))
    entry, request = last_entry(client), HttpClient.request
    gap = {"since": "2000-01-01T00:00:00Z", "until": "2000-01-02T00:00:00Z"}

    async def with_gap(self: HttpClient, method: str, path: str, **options: Any) -> bytes:
        body = await request(self, method, path, **options)
        return json.dumps(json.loads(body) | {"gaps": [gap]}).encode() if path == HISTORY_PATH else body

    monkeypatch.setattr(HttpClient, "request", with_gap)
    assert client.undo(dry_run=True).entry.id == entry
    gap.update(since="2100-01-01T00:00:00Z", until="2100-01-02T00:00:00Z")
    with pytest.raises(UndoFailed, match="your last change may be missing"):
        client.undo(partial=True)
    assert client.get("configmap/flags").data == {"a": "b"}
    with pytest.raises(UndoFailed, match="not checked: whether somebody else has changed"):
        client.undo(entry)
    assert client.undo(entry, accept_unchecked=True).is_done


def test_a_service_whose_address_and_port_are_taken_gets_others(client: SyncClient) -> None:
    def service(name: str, port: Any, **spec: Any) -> Any:
        spec |= {"type": "NodePort", "ports": [{"port": 80, **port}]}
        return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}

    old = client.create(service("a", {})).spec
    client.delete("service/a")
    client.create(service("b", {"nodePort": old.ports[0].nodePort}, clusterIP=old.clusterIP))
    warnings = " ".join(each.text for each in client.undo(target="service/a").warnings)
    assert f"address {old.clusterIP}" in warnings and f"node port {old.ports[0].nodePort}" in warnings
    assert client.get("service/a").spec.clusterIP != old.clusterIP


def test_a_retained_volume_is_bound_again_if_the_user_may_do_that(cluster: Cluster, client: SyncClient) -> None:
    name = client.namespace
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": name}
    volume = {"capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}, **common}
    claim = {"resources": {"requests": {"storage": "1Gi"}}, **common}
    client.create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": volume})
    client.create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim})
    client.wait("pvc/data", "jsonpath={.status.phase}=Bound")
    with tenant(cluster, client, "*") as ann:
        ann.delete("pvc/data")
        plan = ann.undo()
    assert "ask an administrator" in plan.missing[0].hint
    finished = client.undo(plan.entry)
    assert [step.key.kind for step in finished.steps] == ["PersistentVolume"]
    assert client.wait("pvc/data", "jsonpath={.status.phase}=Bound").spec.volumeName == name


def tenant(cluster: Cluster, client: SyncClient, *verbs: str) -> SyncClient:
    """A user with these verbs on everything in the client's namespace."""
    identity = {"apiVersion": f"{RBAC}/v1", "metadata": {"name": "ann"}}
    role = {"kind": "Role", "rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": list(verbs)}]}
    binding = {"kind": "RoleBinding", "roleRef": {"kind": "Role", "name": "ann", "apiGroup": RBAC}}
    client.create([identity | role, identity | binding | {"subjects": [{"kind": "User", "name": "ann"}]}])
    connection = replace(load_kubeconfig(cluster.kubeconfig), headers=(("Impersonate-User", "ann"),))
    ann = SyncClient(connection, namespace=client.namespace)
    eventually(lambda: ann.get("serviceaccount/default"), step=0.02)
    return ann


def test_an_undo_needs_the_users_own_rights(cluster: Cluster, client: SyncClient) -> None:
    client.create(config_map("a", mode="1"))
    client.apply([config_map("a", mode="2"), config_map("b")])
    entry = last_entry(client)
    with tenant(cluster, client, "get", "patch") as ann, pytest.raises(UndoFailed, match="cannot delete"):
        ann.undo(entry)
    assert client.get("configmap/a").data.mode == "2"


@pytest.mark.parametrize("arguments", [{"entry": ""}, {"entry": "web"}, {"target": "pods"}, {"namespace": "shop"}])
def test_a_slip_is_not_taken_for_the_last_entry(client: SyncClient, arguments: Any) -> None:
    with pytest.raises(InputError):
        client.undo(**arguments)


def test_the_command_shows_the_plan_and_writes_only_when_told(cluster: Cluster, client: SyncClient) -> None:
    def run(*words: str) -> Any:
        return CliRunner().invoke(command, ["--kubeconfig", str(cluster.kubeconfig), *words])

    client.apply(config_map("a", mode="1"))
    client.apply(config_map("a", mode="2"))
    assert 'data.mode: "2" -> "1"' in run("--dry-run").stdout
    assert isinstance(refusal := run().exception, Refusal) and refusal.hint == "add --yes"
    assert "has no edit or deletion" in str(run("0123456789", "--yes").exception)
    assert run("cm/a", last_entry(client), "-n", "other").exception.hint.endswith(f"add -n {client.namespace}")
    for words in (["a"], [""], ["0123456789", "-n", "a"], ["--timeout=soon"], ["-n", ""]):
        assert run(*words, "--yes").exit_code == 2, words
    assert client.get("configmap/a").data.mode == "2"

    document = json.loads(run("cm/a", "-n", client.namespace, "--yes", "-o", "json").stdout)
    assert document["done"] and document["steps"][0]["fields"] == [{"path": "data.mode", "old": "2", "new": "1"}]
    assert "Nothing is left to do." in run(document["entry"]["id"], "--yes").stdout
    listed = (
        CliRunner().invoke(history.command, ["--kubeconfig", str(cluster.kubeconfig), document["undoEntry"]]).stdout
    )
    assert "knarr undo" in listed and listed.count("configmap/a") == 1
    assert run(document["undoEntry"], "--yes").exit_code == 0
    assert client.get("configmap/a").data.mode == "2"


def test_after_the_undo_of_one_object_with_an_odd_name_the_rest_is_next(client: SyncClient) -> None:
    odd, other = ({"apiVersion": f"{RBAC}/v1", "kind": "Role", "metadata": {"name": each}} for each in ("é ;", "NAME"))
    client.apply([odd, other])
    client.undo(last_entry(client), target=odd)
    assert [each.metadata.name for each in client.list("roles")] == ["NAME"]
    assert [each.key.name for each in client.undo().steps] == ["NAME"]
