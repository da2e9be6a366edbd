"""Goal: a claim comes back with its data, or its pods wait and the plan says why. Method: tables of hand-written
histories, volumes and bins."""

from typing import Any

import pytest
from knarr.undo.bin import choose_entry
from knarr.undo.facts import BinSearch
from knarr.values import merged

from tests.unit.undo.stories import Story, check, key_of, new, terminating, with_uid

BOUND = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
CLAIM = new("PersistentVolumeClaim", "data-db-0", metadata=BOUND, spec={"volumeName": "pvc-1"})
SET = new("StatefulSet", "db", spec={"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]})
CREATE = "create PersistentVolumeClaim shop/data-db-0"
DELETES = "DATA: this deletes PersistentVolumeClaim shop/data-db-0"


def volume(
    provisioner: str = "knarr.dev/local-path", policy: str = "Delete", is_used: bool = True, **claim: str
) -> Any:
    annotations = {"pv.kubernetes.io/provisioned-by": provisioner}
    annotations |= {"knarr.dev/directory-created": "true"} if is_used else {}
    reference = {name: CLAIM["metadata"][name] for name in ("namespace", "name", "uid")} | claim
    spec = {"persistentVolumeReclaimPolicy": policy, "claimRef": reference}
    return new("PersistentVolume", "pvc-1", metadata={"annotations": annotations}, spec=spec, status={"phase": "Bound"})


@pytest.mark.parametrize(
    ("deleted", "search", "expected"),
    [
        (volume(), BinSearch("0a@host1"), "restore the data of PersistentVolumeClaim shop/data-db-0"),
        (None, BinSearch("0a@host1"), "from the bin (0a@host1)"),
        (volume(), BinSearch(), "its pods wait: its data is not in the bin any more"),
        (None, BinSearch(), "its pods wait: its data is not in the bin any more"),
        (volume(is_used=False), BinSearch(problem="host1 is down"), "its pods wait: host1 is down"),
        (volume(), None, "its pods wait: you may not restore volumes"),
        (volume("csi.example.com"), None, "its pods wait: its data was deleted with PersistentVolume pvc-1"),
        (volume(policy="Retain"), BinSearch(), "its pods wait: PersistentVolume pvc-1 was deleted by controller"),
    ],
)
def test_a_claim_whose_volume_is_gone_names_it_all_the_same(deleted: Any, search: Any, expected: str) -> None:
    story = Story().delete("ann", CLAIM).delete("controller", *filter(None, [deleted]))
    plan = story.plan(volumes={}, bins={key_of(CLAIM): search} if search else {})
    check(plan, CREATE, expected)
    assert plan.steps[0].body["spec"] == CLAIM["spec"] and "annotations" not in plan.steps[0].body["metadata"]


@pytest.mark.parametrize(
    ("live", "expected"),
    [
        (volume(policy="Retain"), ["update PersistentVolume pvc-1", CREATE]),
        (volume(policy="Retain", uid=""), [CREATE]),
        (volume(policy="Retain", name="other"), [CREATE, "belongs to another claim"]),
        (volume(policy="Retain", uid="of the namespace's last owner"), [CREATE, "belongs to another claim"]),
        (volume(), ["wait until PersistentVolume pvc-1 is gone"]),
    ],
)
def test_a_claim_whose_volume_exists(live: Any, expected: list[str]) -> None:
    check(Story().delete("ann", CLAIM).plan(volumes={"pvc-1": live}), *expected)


@pytest.mark.parametrize(
    ("phase", "deleted", "expected"),
    [
        ("Pending", [], "it was not bound to PersistentVolume pvc-1"),
        ("Lost", [], "it was not bound to PersistentVolume pvc-1"),
        ("Pending", [volume(uid="of the namespace's last owner")], "it was not bound to PersistentVolume pvc-1"),
        ("Pending", [volume()], "restore the data"),
        ("Bound", [], "restore the data"),
    ],
)
def test_naming_a_volume_gives_no_right_to_its_data(phase: str, deleted: list[Any], expected: str) -> None:
    story = Story().delete("ann", CLAIM | {"status": {"phase": phase}}).delete("controller", *deleted)
    known: Any = {"volumes": {}, "bins": {key_of(CLAIM): BinSearch("0a@host1")}}
    check(story.plan(**known), CREATE, expected)
    [refusal] = story.write("controller", None, with_uid(CLAIM)).plan(**known).refusals
    assert ("0a@host1" in refusal.hint) == (expected == "restore the data")


def test_a_volume_that_was_never_used_is_provisioned_anew() -> None:
    story = Story().delete("ann", CLAIM).delete("controller", volume(is_used=False))
    check(plan := story.plan(volumes={}, bins={key_of(CLAIM): BinSearch()}), CREATE)
    assert plan.steps[0].body["spec"] == {}


def test_data_comes_before_workloads_and_an_administrator_can_add_it_later() -> None:
    story = Story().delete("ann", SET, CLAIM)
    known: Any = {"volumes": {}, "bins": {key_of(CLAIM): BinSearch("0a@host1")}}
    check(story.plan(**known), CREATE, "restore", "create StatefulSet")
    check(plan := story.plan(), CREATE, "create StatefulSet", "you may not restore volumes")
    assert "ask an administrator to run `knarr undo aaaaaaaaaa`" in plan.missing[0].hint
    check(story.write("undo", None, with_uid(CLAIM)).write("undo", None, with_uid(SET)).plan(**known), "restore")


def test_a_deleted_volume_comes_back_only_if_its_data_was_kept() -> None:
    check(
        plan := Story().delete("ann", CLAIM, volume(policy="Retain")).plan(volumes={}),
        "create PersistentVolume",
        CREATE,
    )
    assert plan.steps[0].body["spec"]["claimRef"] == {"namespace": "shop", "name": "data-db-0"}
    check(Story().delete("ann", volume()).plan(), "not undone: PersistentVolume pvc-1 stays deleted")
    check(Story().write("ann", volume(), terminating(volume())).plan(), "not undone: the deletion of PersistentVolume")


def test_only_a_volume_without_a_bin_is_retained_while_the_undo_waits() -> None:
    namespace = new("Namespace", "shop")
    story = Story(CLAIM).write("ann", namespace, terminating(namespace))
    check(story.plan(volumes={"pvc-1": volume()}), "wait")
    plan = story.plan(volumes={"pvc-1": volume("csi.example.com")})
    check(plan, "update PersistentVolume", "wait", "DATA: the data of PersistentVolumeClaim shop/data-db-0 is about to")
    assert plan.steps[0].body["spec"]["persistentVolumeReclaimPolicy"] == "Retain"


@pytest.mark.parametrize(
    ("volumes", "expected"),
    [
        ({"pvc-1": volume()}, ["and its data, which stays in the bin"]),
        ({"pvc-1": volume("csi.example.com")}, ["and its data FOR GOOD"]),
        ({"pvc-1": volume(policy="Retain")}, ["Its data stays in PersistentVolume pvc-1"]),
        (None, ["and probably its data"]),
        ({}, []),
    ],
)
def test_the_deletion_of_a_claim_says_what_happens_to_its_data(volumes: Any, expected: list[str]) -> None:
    plan = Story().write("ann", None, CLAIM).plan(volumes=volumes)
    check(plan, "delete PersistentVolumeClaim", *expected)
    assert any(each.is_for_good for each in plan.dangers) == (expected == ["and its data FOR GOOD"])


@pytest.mark.parametrize(
    ("known", "hint"),
    [
        ({"bins": {key_of(CLAIM): BinSearch("0a@host1")}}, "restore data-db-0 -n shop --from 0a@host1 --stop-pods"),
        ({"volumes": {"pvc-1": volume(policy="Retain")}}, "the former data is in PersistentVolume pvc-1"),
        ({"bins": {key_of(CLAIM): BinSearch()}}, "`knarr volume list -n shop` shows whether the bin has"),
    ],
)
def test_a_new_empty_claim_is_a_conflict_with_a_way_out(known: Any, hint: str) -> None:
    plan = Story().delete("ann", CLAIM).write("controller", None, with_uid(CLAIM)).plan(**known)
    check(plan, "refused: PersistentVolumeClaim shop/data-db-0 is another object now")
    assert hint in plan.refusals[0].hint


@pytest.mark.parametrize(
    ("provisioner", "phase", "expected"),
    [
        ("knarr.dev/local-path", "Released", ["deletes PersistentVolume pvc-1 and its data, which stays in the bin"]),
        ("csi.example.com", "Released", ["DATA: its claim is gone, so this deletes PersistentVolume pvc-1 and its"]),
        ("csi.example.com", "Bound", []),
    ],
)
def test_a_released_volume_does_not_get_the_policy_delete_silently(provisioner: str, phase: str, expected: Any) -> None:
    retained = merged(volume(provisioner, "Retain"), {"status": {"phase": phase}})
    check(Story().write("ann", volume(provisioner), retained).plan(), "update PersistentVolume", *expected)


def test_a_volume_does_not_get_a_claim_that_is_gone_silently() -> None:
    free = merged(volume(uid=""), {"status": {"phase": "Available"}})
    check(Story().write("ann", volume(), free).plan(), "update PersistentVolume", "DATA: its claim is gone")


def test_the_fate_of_a_claims_data_follows_the_policy_that_the_undo_sets() -> None:
    before, retained = volume("csi.example.com"), volume("csi.example.com", "Retain")
    owned = new("PersistentVolumeClaim", "data-db-0", SET)
    story = Story(owned).write("ann", None, SET).write("ann", before, retained)
    expected = ("update PersistentVolume", "delete StatefulSet", "also deletes 1 object", "and its data FOR GOOD")
    check(story.plan(volumes={"pvc-1": retained}), *expected)


@pytest.mark.parametrize(("policy", "expected"), [("Delete", [DELETES]), ("Retain", [])])
def test_a_stateful_set_is_not_scaled_down_silently_if_it_deletes_its_claims(policy: str, expected: list[str]) -> None:
    scaled = merged(SET, {"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": policy}}})
    story = Story(CLAIM, new("PersistentVolumeClaim", "data-db-1"))
    story.write("ann", merged(scaled, {"spec": {"replicas": 0}}), scaled)
    check(story.plan(), "update StatefulSet", *expected)


def test_a_claim_does_not_get_an_owner_that_is_gone_silently() -> None:
    story = Story(SET).write("ann", new("PersistentVolumeClaim", "data-db-0", SET, metadata=BOUND), CLAIM)
    check(story.plan(), "update PersistentVolumeClaim")
    check(story.delete("bob", SET).plan(), "update PersistentVolumeClaim", "gets back an owner that is gone", DELETES)


def test_a_claim_that_goes_through_several_owners_is_named() -> None:
    database = new("Database", "db")
    stateful_set = new("StatefulSet", "db", database)
    story = Story(new("PersistentVolumeClaim", "data-db-0", stateful_set), stateful_set).write("ann", None, database)
    check(story.plan(), "delete Database", "also deletes 1 object", DELETES)


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ([{"volume": "pvc-1"}, {"volume": "pvc-1"}, {"volume": "pvc-2"}], "1"),
        ([{"volume": "pvc-1", "reason": "replaced"}, {"volume": "pvc-1", "claim": "other/data-db-0"}], ""),
        ([{"volume": "pvc-1", "time": 0}], ""),
        ([{"time": 900}, {}, {"time": 2000}], "1"),
    ],
)
def test_the_entry_of_the_bin_is_that_of_the_claims_volume(entries: list[Any], expected: str) -> None:
    usual = {"claim": "shop/data-db-0", "reason": "deleted"}
    named = [usual | {"name": str(index), "time": 1000 + index} | each for index, each in enumerate(entries)]
    assert choose_entry(named, key_of(CLAIM), "pvc-1", 1000) == expected
