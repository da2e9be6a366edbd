"""Goal: an undo carries out only a plan that is still true, and reports what differs afterwards. Method: a control
plane in this process, which is changed while the question is open, or right after the undo's writes."""

from collections.abc import Callable
from typing import Any

import pytest
from knarr.client.command_headers import one_command
from knarr.client.errors import ConnectionFailed, Forbidden
from knarr.client.resources import CONFIG_MAPS
from knarr.client.wire import finish
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster
from knarr.undo import UndoPlan, obstacles, outcome, run
from knarr.undo.run import Request, undo
from knarr.volumes.conventions import tasks as volume_tasks

from tests.unit.undo.test_round_trips import client, cluster, config_map, last_entry

__all__ = ["client", "cluster"]


def undo_with_question(client: SyncClient, meanwhile: Callable[[], object]) -> tuple[UndoPlan, list[str]]:
    """The outcome, and each plan that was shown. `meanwhile` runs during the first question."""
    shown: list[str] = []

    def confirm(plan: UndoPlan) -> None:
        shown.append(str(plan))
        if len(shown) == 1:
            with one_command("another", is_separate=True):
                meanwhile()

    return finish(undo(client.http._http, Request(entry=last_entry(client), seconds=60, confirm=confirm))), shown


def test_the_question_is_repeated_if_the_plan_has_changed(client: SyncClient) -> None:
    owner = client.create(config_map("owner")).metadata
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": owner.name, "uid": owner.uid}
    plan, shown = undo_with_question(client, lambda: client.create(config_map("a", {"ownerReferences": [reference]})))
    assert ["DATA:" in each for each in shown] == [False, True] and plan.is_done


def test_an_unrelated_change_does_not_repeat_the_question(client: SyncClient) -> None:
    client.create(config_map("a", mode="1"))
    client.patch("configmap/a", patch={"data": {"mode": "2"}})
    plan, shown = undo_with_question(client, lambda: client.patch("configmap/a", patch={"data": {"color": "red"}}))
    assert len(shown) == 1 and plan.is_done and not plan.missing
    assert client.get("configmap/a").data == {"mode": "1", "color": "red"}


def test_nothing_is_written_if_a_refusal_arises_during_the_question(client: SyncClient) -> None:
    client.create([config_map("a"), config_map("b")])
    client.delete([config_map("a"), config_map("b")])
    plan, _ = undo_with_question(client, lambda: client.create(config_map("b")))
    assert plan.refusals and not plan.is_done
    assert "a" not in [each.metadata.name for each in client.list("configmaps")]


def after_the_writes(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    async def check_later(*arguments: Any) -> Any:
        with one_command("another", is_separate=True):
            action()
        return await outcome.check_outcome(*arguments)

    monkeypatch.setattr(run, "check_outcome", check_later)


@pytest.mark.parametrize(
    ("data", "expected"),
    [({"mode": "2"}, ["does not have its former data.mode"]), ({"mode": "3"}, []), ({"color": "red"}, [])],
)
def test_an_edit_that_is_made_again_at_once_is_not_undone(client, monkeypatch, data: Any, expected: Any) -> None:
    client.create(config_map("a", mode="1"))
    client.patch("configmap/a", patch={"data": {"mode": "2"}})
    after_the_writes(monkeypatch, lambda: client.patch("configmap/a", patch={"data": data}))
    assert [each.text.split(" ", 2)[2] for each in client.undo().missing] == expected


@pytest.mark.parametrize("count", [1, 10])
def test_an_object_that_does_not_stay_is_not_undone(client: SyncClient, monkeypatch: Any, count: int) -> None:
    objects = [config_map(f"a{index}", mode="1") for index in range(count)]
    client.create(objects)
    client.delete(objects)
    after_the_writes(monkeypatch, lambda: client.delete("configmap/a0"))
    plan = client.undo()
    assert [each.text for each in plan.missing] == [f"ConfigMap {client.namespace}/a0 has been deleted meanwhile"]
    assert f"`knarr undo {plan.entry.id}`" in plan.missing[0].hint


def test_an_object_that_is_created_again_at_once_is_not_undone(client: SyncClient, monkeypatch: Any) -> None:
    client.create(config_map("a"))
    after_the_writes(monkeypatch, lambda: client.create(config_map("a")))
    assert "exists again" in client.undo().missing[0].text


def test_a_result_that_cannot_be_read_is_no_success(client: SyncClient, monkeypatch: Any) -> None:
    async def fail(*_: object) -> None:
        raise ConnectionFailed("the cable was pulled")

    client.create(config_map("a"))
    monkeypatch.setattr(outcome, "_read", fail)
    plan = client.undo()
    assert plan.is_done and "could not be read: the cable was pulled" in plan.missing[0].text


def test_a_claim_that_goes_during_the_undo_is_named_and_comes_back_next(client: SyncClient, monkeypatch: Any) -> None:
    name = client.namespace
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": name}
    volume = {"capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}, **common}
    claim = {"resources": {"requests": {"storage": "1Gi"}}, **common}
    client.create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": volume})
    client.create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim})
    client.wait("pvc/data", "jsonpath={.status.phase}=Bound")
    container = {"name": "main", "image": "db", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    template = {"spec": {"containers": [container], "volumes": volumes, "restartPolicy": "Never"}}
    spec = {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": template}}}
    client.create({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": spec})
    client.delete("cronjob/report")
    with monkeypatch.context() as patch:
        after_the_writes(patch, lambda: client.delete("pvc/data"))
        plan = client.undo()
    assert [each.key.name for each in plan.missing if each.key] == ["data"]
    assert not client.undo(plan.entry).missing
    assert client.wait("pvc/data", "jsonpath={.status.phase}=Bound").spec.volumeName == name


@pytest.mark.parametrize("removal", ["object", "key"])
def test_a_workload_that_lacks_what_was_deleted_since_is_not_undone(client: SyncClient, removal: str) -> None:
    variables = [{"name": name, "valueFrom": {"configMapKeyRef": {"name": name, "key": "mode"}}} for name in ("a", "b")]
    pod = {"containers": [{"name": "main", "image": "web", "env": variables}]}
    client.create(config_map("a", mode="1"))  # `b` was missing before too.
    client.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": pod})
    client.delete("pod/web")
    entry = last_entry(client)
    with one_command("another", is_separate=True):
        client.delete("configmap/a") if removal == "object" else client.patch("cm/a", patch={"data": {"mode": None}})
    later = last_entry(client)
    for _ in range(2):
        [note] = client.undo(entry).missing
        assert "cannot start new pods" in note.text and f"`knarr undo {later} configmaps/a " in note.hint
    client.undo(later)
    assert not client.undo(entry).missing


def test_what_the_user_may_not_read_is_named_as_not_checked(client: SyncClient, monkeypatch) -> None:
    async def forbid(*_arguments: object) -> None:
        raise Forbidden(403, "Forbidden", "no")

    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": client.namespace}
    container = {"name": "main", "image": "db", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    container["envFrom"] = [{"secretRef": {"name": "login"}}]
    specs = {
        "PersistentVolume": {"capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}, **common},
        "PersistentVolumeClaim": {"resources": {"requests": {"storage": "1Gi"}}, **common},
        "Pod": {"containers": [container], "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "db"}}]},
    }
    for kind, spec in specs.items():
        client.create({"apiVersion": "v1", "kind": kind, "metadata": {"name": "db"}, "spec": spec})
    client.wait("pvc/db", "jsonpath={.status.phase}=Bound")
    client.delete("pod/db")
    monkeypatch.setattr(obstacles, "_get", forbid)
    monkeypatch.setattr(obstacles, "list_by_key", forbid)
    plan = client.undo()
    needs, data = (each.text for each in plan.warnings if each.text.startswith("not checked"))
    assert f"Secret {client.namespace}/login" in needs and f"{client.namespace}/db" in data
    assert not plan.missing


def test_a_workload_whose_volume_is_on_a_lost_node_is_not_undone(client: SyncClient) -> None:
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": client.namespace}
    terms = [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["lost"]}]}]
    place = {"local": {"path": "/data"}, "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}
    mounts = [{"name": "data", "mountPath": "/data"}]
    specs = {
        "PersistentVolume": {"capacity": {"storage": "1Gi"}, **place, **common},
        "PersistentVolumeClaim": {"resources": {"requests": {"storage": "1Gi"}}, **common},
        "Pod": {
            "containers": [{"name": "main", "image": "db", "volumeMounts": mounts}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "stranded"}}],
        },
    }
    for kind, spec in specs.items():
        client.create({"apiVersion": "v1", "kind": kind, "metadata": {"name": "stranded"}, "spec": spec})
    client.wait("pvc/stranded", "jsonpath={.status.phase}=Bound")
    client.delete("pod/stranded")
    [note] = client.undo().missing
    assert "cannot reach its data" in note.text and "node lost" in note.text


@pytest.mark.parametrize(
    ("operation", "is_own", "is_last"), [("restore", True, True), ("restore", False, False), ("backup", True, False)]
)
def test_a_restore_counts_as_a_change_in_its_claims_namespace(client, operation, is_own, is_last) -> None:
    client.create(config_map("a"))
    task = volume_tasks.new_task({"operation": operation, "claims": [f"{client.namespace if is_own else 'other'}/a"]})
    with one_command("knarr volume", is_separate=True):
        made = finish(client.http._http.create(CONFIG_MAPS, task, volume_tasks.NAMESPACE))
        finish(client.http._http.delete(CONFIG_MAPS, made["metadata"]["name"], volume_tasks.NAMESPACE))
    plan = finish(undo(client.http._http, Request(namespace=client.namespace, seconds=60)))
    assert bool(plan.steps) != is_last


def test_pods_that_come_back_on_another_node_lack_their_host_directory() -> None:
    container = {"name": "main", "image": "db", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    pod = {"containers": [container], "volumes": [{"name": "data", "hostPath": {"path": "/srv"}}]}
    labels = {"app": "web"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    with Cluster() as started:
        started.add_nodes(2)
        admin = started.client

        def delete_and_cordon(is_own_node: bool) -> str:
            admin.wait("deployment/web", "condition=Available")
            [own] = [each.spec.nodeName for each in admin.list("pods")]
            for name in (each.metadata.name for each in admin.list("nodes")):
                admin.patch(f"node/{name}", patch={"spec": {"unschedulable": (name == own) == is_own_node}})
            admin.delete("deployment/web", propagation="Foreground")
            return str(own)

        admin.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
        delete_and_cordon(is_own_node=False)
        assert not admin.undo().missing
        node = delete_and_cordon(is_own_node=True)
        [note] = admin.undo().missing
        assert f"has no pod on node {node}, which has its directory /srv" in note.text
