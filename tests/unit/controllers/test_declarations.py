"""Goal: the committed roles match the declarations of all controllers, and no two controllers write the same field."""

import runpy
import shutil
from pathlib import Path

import knarr.controllers
import pytest
from knarr.client.resources import PODS
from knarr.controllers import NAMES, load
from knarr.controllers.runtime.declare import Writes, view_requirements
from knarr.controllers.runtime.rbac import roles, roles_json, rules

from tests.unit.controllers.support import World


def test_every_controller_is_found_under_its_own_name() -> None:
    folder = Path(knarr.controllers.__file__).parent
    modules = [file.stem for file in folder.rglob("*.py") if "\nCONTROLLER = " in file.read_text()]
    assert tuple(sorted(modules)) == NAMES
    with pytest.raises(ValueError, match="no such controller: nothing"):
        load(["nothing"])


def test_no_two_controllers_own_one_field() -> None:
    """Fields with a common prefix count as one: `status` and `status.conditions` of one resource would be a
    conflict."""
    owners: list[tuple[str, str, str]] = []
    for controller in load():
        for write in controller.writes:
            for field in write.fields:
                owners.append((write.resource.group_resource, field, controller.name))
    for kind, field, name in owners:
        for other_kind, other_field, other in owners:
            if kind == other_kind and name != other:
                assert not f"{field}.".startswith(f"{other_field}."), f"{name} and {other} both write {field} of {kind}"


def test_few_kinds_are_made_by_several() -> None:
    """The managed-by label decides who owns an EndpointSlice; for anything else, the owner does. Each controller reads
    only its own objects."""
    creators: dict[str, set[str]] = {}
    for controller in load():
        for write in controller.writes:
            if "create" in write.verbs:
                creators.setdefault(write.resource.group_resource, set()).add(controller.name)
    several = {kind: names for kind, names in creators.items() if len(names) > 1}
    assert several == {
        "configmaps": {"bootstrap-signer", "root-ca-certificate-publisher"},
        "endpointslices.discovery.k8s.io": {"dns-endpoints", "endpointslice", "endpointslice-mirroring"},
        "controllerrevisions.apps": {"daemonset", "statefulset"},
        "persistentvolumeclaims": {"ephemeral-volume", "statefulset"},
        "pods": {"daemonset", "job", "replicaset", "replicationcontroller", "statefulset"},
    }


def test_the_committed_roles_are_those_of_the_declarations() -> None:
    committed = Path(knarr.controllers.__file__).parent / "roles.json"
    assert committed.read_text(encoding="utf-8") == roles_json(), "run: python -m tools generate roles"


def test_a_role_grants_what_is_declared_and_no_lists() -> None:
    replicaset = next(c for c in load() if c.name == "replicaset")
    granted = {(g, r): r_["verbs"] for r_ in rules(replicaset) for g in r_["apiGroups"] for r in r_["resources"]}
    assert granted[("", "pods")] == ["create", "delete", "patch"]
    assert granted[("apps", "replicasets/status")] == ["patch"]
    assert granted[("apps", "replicasets")] == ["get"], "only to confirm an adoption"
    names = [made["metadata"]["name"] for made in roles(load()) if made["kind"] == "ClusterRole"]
    assert "system:controller:generic-garbage-collector" in names and len(names) == len(NAMES)


def test_one_view_serves_all_who_read_a_kind() -> None:
    kept = view_requirements(load())
    pods = next(kept[resource] for resource in kept if resource.plural == "pods")
    assert "spec.nodeName" in pods[1] and pods[2], "indexed by node and labels"
    assert len(pods[0]) == len(set(pods[0]))


def test_only_the_pods_that_need_it_are_reconciled_one_by_one() -> None:
    """After each change of leader, all existing objects count as changed."""
    world = World(*load())
    ephemeral, tracked = {"volumes": [{"name": "v", "ephemeral": {}}]}, ["batch.kubernetes.io/job-tracking"]
    for name, finalizers, spec in (("plain", [], {}), ("ephemeral", [], ephemeral), ("tracked", tracked, {})):
        world.put(PODS, {"metadata": {"namespace": "n", "name": name, "finalizers": finalizers}, "spec": spec})
    woken = {
        (controller.name, key)
        for controller, resource, subscription, _ in world.subscriptions
        for key in world.sources[resource].take(subscription)
        if key.startswith("n/")
    }
    assert woken == {("ephemeral-volume", "n/ephemeral"), ("job-orphans", "n/tracked")}


def test_a_string_is_one_verb() -> None:
    assert Writes(PODS, "create").verbs == ("create",)


def test_two_built_in_controllers_cannot_share_a_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.controllers.workloads.cronjob.CONTROLLER", load(["job"])[0])
    with pytest.raises(ValueError, match=r"both cronjob\.py and job\.py"):
        load()
    for subject in "ab":
        (tmp_path / subject).mkdir()
        (tmp_path / subject / "job.py").touch()
    with pytest.raises(ValueError, match=r"have a controller job\.py"):
        runpy.run_path(shutil.copy(knarr.controllers.__file__, tmp_path))
