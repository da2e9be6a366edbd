"""Goal: an undo starts no pod without its data, and leaves nobody with rights but without their limits. It says so when
the history was erased. Method: hand-written histories, volumes and bins."""

import json
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from knarr.client.history import Gap
from knarr.undo import UndoPlan
from knarr.undo.facts import BinSearch
from knarr.undo.holds import without_unsafe
from knarr.undo.needed_data import find_needs
from knarr.undo.planner import make_plan, without_refused
from knarr.values import merged
from knarr.volumes.conventions import tasks as volume_tasks

from tests.unit.undo.stories import ENTRY, LATER, START, Story, check, key_of, new, terminating, with_uid
from tests.unit.undo.test_claims import CLAIM, CREATE, volume

OPERATOR = "system:serviceaccount:shop:operator"
CONTAINERS = [{"name": "main", "image": "db:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]
TEMPLATE = {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": CONTAINERS}}
SET_SPEC = {"replicas": 1, "template": TEMPLATE, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
SET = new("StatefulSet", "db", spec=SET_SPEC)
STOPPED = merged(SET, {"spec": {"replicas": 0}})
UPGRADED = merged(SET, {"spec": {"template": {"spec": {"containers": [CONTAINERS[0] | {"image": "db:2"}]}}}})
VOLUMES = [{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}]
POD = new("Pod", "db-0", SET, spec={"containers": CONTAINERS, "volumes": VOLUMES})
DATABASE = new("Database", "db", spec={"instances": 1})
NO_INSTANCES = merged(DATABASE, {"spec": {"instances": 0}})
OPERATED = new("StatefulSet", "db", DATABASE, spec=SET_SPEC)
NEW_CLAIM = merged(with_uid(CLAIM), {"spec": {"volumeName": "pvc-2"}})
FLAGS = new("ConfigMap", "flags")
IN_BIN: Any = {"volumes": {}, "bins": {key_of(CLAIM): BinSearch("0a@host1")}}
NOT_IN_BIN: Any = {"volumes": {}, "bins": {key_of(CLAIM): BinSearch()}}
HELD = "not undone: StatefulSet shop/db is held back"


def final_plan(story: Story, is_partial: bool = False, **known: Any) -> UndoPlan:
    facts = story.facts(**known)
    plan = make_plan(facts)
    return without_unsafe(facts, without_refused(plan) if is_partial else plan, find_needs(facts, facts.effects()))


def web(claim: str) -> Any:
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    return new("Deployment", "web", spec={"template": merged(TEMPLATE, {"spec": {"volumes": volumes}})})


def replaced_claim(story: Story) -> Story:
    return story.delete("bob", CLAIM).write("controller", None, NEW_CLAIM)


DATA = {
    "a claim that somebody has deleted since": (
        Story().delete("ann", SET).delete("bob", CLAIM),
        (CREATE, "restore", "create StatefulSet"),
    ),
    "a claim that went with a scale-down": (
        Story()
        .write("ann", SET, STOPPED)
        .delete("controller", new("PersistentVolumeClaim", "data-db-0", new("Pod", "db-0"), spec=CLAIM["spec"])),
        (CREATE, "restore", "update StatefulSet"),
    ),
    "a claim that an edit has left unused": (
        Story().write("ann", web("data-db-0"), web("other")).delete("bob", CLAIM),
        (CREATE, "restore", "update Deployment"),
    ),
    "a claim that an interrupted undo has left without data": (
        Story().delete("ann", SET).delete("bob", CLAIM).write("undo", None, with_uid(CLAIM)),
        ("restore", "create StatefulSet"),
    ),
    "a claim that goes with the last pod": (
        Story(terminating(CLAIM)).delete("ann", SET),
        ("wait until PersistentVolumeClaim shop/data-db-0 is gone",),
    ),
    "a claim that a rollout would release": (Story(terminating(CLAIM)).write("ann", SET, UPGRADED), (HELD,)),
    "a claim that the entry's rollout has released": (
        Story()
        .write("ann", SET, UPGRADED)
        .delete("controller", terminating(CLAIM))
        .write("controller", None, NEW_CLAIM),
        (HELD,),
    ),
    "a claim that only the deleted pod has kept": (
        Story(SET, terminating(CLAIM)).delete("ann", POD),
        ("warning: left to the controllers", "not undone: Pod shop/db-0 lacks its former data"),
    ),
    "a claim that was deleted after its pod": (
        Story().delete("ann", POD).delete("bob", CLAIM),
        ("warning: left to the controllers",),
    ),
    "a claim with another volume": (replaced_claim(Story().delete("ann", SET)), (HELD,)),
    "what a step that is held back still uses": (
        replaced_claim(Story().write("ann", SET, STOPPED).write("ann", None, FLAGS)),
        (HELD, "not undone: not deleted before the steps that are held back: ConfigMap shop/flags"),
    ),
    "pods that somebody has started on another volume": (
        replaced_claim(Story().write("ann", SET, STOPPED)).write("bob", STOPPED, SET),
        ("not undone: StatefulSet shop/db lacks its former data",),
    ),
    "the claim of an operator's workload": (
        Story().delete("ann", DATABASE).delete("controller", OPERATED).delete("bob", CLAIM),
        (CREATE, "restore", "create StatefulSet", "create Database"),
    ),
    "an operator's claim with another volume": (
        replaced_claim(Story().delete("ann", DATABASE).delete("controller", OPERATED)),
        (HELD, "not undone: Database shop/db is held back"),
    ),
    "a claim that an operator has deleted after an edit": (
        Story().write("ann", DATABASE, NO_INSTANCES).delete(OPERATOR, OPERATED, CLAIM),
        (CREATE, "restore", "update Database"),
    ),
    "a claim that an operator has deleted after a later edit": (
        Story()
        .write("ann", merged(DATABASE, {"spec": {"size": 1}}), DATABASE)
        .write("bob", DATABASE, NO_INSTANCES)
        .delete(OPERATOR, OPERATED, CLAIM),
        ("update Database",),
    ),
    "a claim that a program has deleted right after a custom object": (
        Story().delete("ann", DATABASE).delete(OPERATOR, CLAIM),
        ("create Database", "DATA: PersistentVolumeClaim shop/data-db-0 was deleted by system:"),
    ),
    "a claim that a person has deleted right after a custom object": (
        Story().delete("ann", DATABASE).delete("bob", CLAIM),
        ("create Database",),
    ),
    "a claim that an edit has nothing to do with": (
        replaced_claim(Story().write("ann", SET, UPGRADED)),
        ("update StatefulSet",),
    ),
    "a claim of a workload that had no pods": (
        Story().delete("ann", STOPPED).delete("bob", CLAIM),
        ("create StatefulSet",),
    ),
    "a claim that was made after the entry": (
        Story().delete("ann", SET).write("bob", None, CLAIM).delete("bob", CLAIM),
        ("create StatefulSet",),
    ),
}


@pytest.mark.parametrize("name", DATA)
def test_pods_start_only_with_their_data(name: str) -> None:
    story, expected = DATA[name]
    check(final_plan(story, **IN_BIN), *expected)


def test_a_claim_that_stayed_is_no_difference() -> None:
    check(final_plan(Story(CLAIM).delete("ann", SET), volumes={"pvc-1": volume()}), "create StatefulSet")


@pytest.mark.parametrize(
    ("provisioner", "hint"),
    [("knarr.dev/local-path", "scale StatefulSet shop/db to 0"), ("csi.example.com", "for good")],
)
def test_nobody_is_told_to_stop_the_pods_that_keep_the_only_copy(provisioner: str, hint: str) -> None:
    story = Story(terminating(CLAIM)).write("ann", SET, UPGRADED)
    assert hint in final_plan(story, volumes={"pvc-1": volume(provisioner)}).missing[0].hint


def test_a_partial_undo_starts_no_pod_on_the_claim_that_is_in_the_way() -> None:
    story = Story().delete("ann", SET, CLAIM).write("bob", None, NEW_CLAIM)
    check(plan := final_plan(story, is_partial=True, **IN_BIN), "is another object now", HELD)
    assert "`knarr volume restore data-db-0 -n shop --from 0a@host1 --stop-pods`" in plan.missing[1].hint


def test_pods_are_held_back_only_while_the_former_data_can_be_had() -> None:
    backed_up = merged(volume(), {"metadata": {"annotations": {"knarr.dev/backup-result": '{"id": "0b"}'}}})
    story = replaced_claim(Story().delete("ann", SET)).delete("controller", backed_up)
    check(plan := final_plan(story, **NOT_IN_BIN), HELD)
    assert "--from 0b --stop-pods" in plan.missing[0].hint

    state = '{"phase": "done", "plan": {"source": {"id": "0b"}, "volume": {"metadata": {"name": "pvc-2"}}}}'
    metadata = {"namespace": volume_tasks.NAMESPACE, "labels": {volume_tasks.LABEL: "restore"}}
    story.delete("controller", new("ConfigMap", "task", metadata=metadata, data={"state": state}))
    check(final_plan(story, **NOT_IN_BIN), "create StatefulSet")

    lost = replaced_claim(Story().delete("ann", SET)).delete("controller", volume())
    check(final_plan(lost, **NOT_IN_BIN), "create StatefulSet", "lacks its former data")
    unused = replaced_claim(Story().delete("ann", SET)).delete("controller", volume(is_used=False))
    check(final_plan(unused, **NOT_IN_BIN), "create StatefulSet")


def restore_task(name: str, ended: int, **source: Any) -> Any:
    plan = {"source": source, "volume": {"metadata": {"name": "pvc-2"}}}
    state = {"phase": "done", "ended": START.timestamp() + ended, "plan": plan}
    metadata = {"namespace": volume_tasks.NAMESPACE, "labels": {volume_tasks.LABEL: "restore"}}
    return new("ConfigMap", name, metadata=metadata, data={"state": json.dumps(state)})


def test_a_new_claim_that_was_given_the_former_data_is_not_in_the_way() -> None:
    known: Any = NOT_IN_BIN | {"volumes": {"pvc-2": merged(volume(), {"metadata": {"name": "pvc-2"}})}}
    story = Story().delete("ann", SET, CLAIM).write("bob", None, NEW_CLAIM | {"status": {"phase": "Bound"}})
    check(final_plan(story, **known), "create StatefulSet", "refused")
    entry = {"id": "0a", "kind": "bin", "note": "deleted", "claim": "shop/data-db-0", "time": START.timestamp() + 2}
    story.delete("controller", restore_task("first", 10, **entry))
    check(final_plan(story, **known), "create StatefulSet", "It stays, because it has the former data")
    story.delete("controller", restore_task("second", 20, id="0b", kind="backup"))
    check(final_plan(story, **known), "create StatefulSet", "refused")


def test_a_new_claim_that_is_bound_to_the_former_volume_is_not_in_the_way() -> None:
    story = Story().delete("ann", SET, CLAIM).write("bob", None, with_uid(CLAIM) | {"status": {"phase": "Bound"}})
    check(final_plan(story, volumes={"pvc-1": volume()}), "create StatefulSet", "it has the former volume")


def test_later_data_of_the_claim_in_the_bin_is_named() -> None:
    plan = Story().delete("ann", CLAIM).plan(volumes={}, bins={key_of(CLAIM): BinSearch(newer="0c@host1")})
    check(plan, CREATE, "which has later data of this claim")
    assert "`knarr volume restore data-db-0 -n shop --from 0c@host1`" in plan.missing[0].hint


# Limits

PLAIN = new("Namespace", "shop")
SHOP = merged(PLAIN, {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}})
BINDING = new("RoleBinding", "tenant", subjects=[{"kind": "User", "name": "alice"}])
QUOTA = new("ResourceQuota", "tenant", spec={"hard": {"pods": "1"}})
HELD_BINDING = "not undone: RoleBinding shop/tenant is held back"


def policy(name: str, **labels: str) -> Any:
    return new(
        "ValidatingAdmissionPolicy", name, spec={"matchConstraints": {"namespaceSelector": {"matchLabels": labels}}}
    )


LIMITS = [
    QUOTA,
    new("LimitRange", "tenant", spec={"limits": [{"type": "Pod"}]}),
    new("NetworkPolicy", "tenant", spec={"podSelector": {"matchLabels": {"app": "other"}}}),
    policy("tenant", **SHOP["metadata"]["labels"]),
]


@pytest.mark.parametrize("limit", LIMITS, ids=lambda each: each["kind"])
def test_a_binding_waits_for_each_kind_of_limit(limit: Any) -> None:
    together = Story(SHOP).delete("ann", BINDING, limit)
    check(final_plan(together), f"create {limit['kind']}", "create RoleBinding")
    check(plan := final_plan(together, only=key_of(BINDING)), HELD_BINDING)
    assert f"`knarr undo {ENTRY} {key_of(limit).arguments}`" in plan.missing[0].hint

    together.write("bob", None, with_uid(limit) | {"spec": {}})
    check(final_plan(together, is_partial=True), "is another object now", HELD_BINDING)
    together.write("bob", with_uid(limit) | {"spec": {}}, with_uid(limit))
    check(final_plan(together, is_partial=True), "create RoleBinding", "is another object now")

    check(plan := final_plan(Story(SHOP).delete("ann", BINDING).delete("bob", limit)), HELD_BINDING)
    assert f"`knarr undo {LATER} " in plan.missing[0].hint


def test_other_limits_do_not_hold_a_binding_back() -> None:
    elsewhere = merged(QUOTA, {"metadata": {"namespace": "other"}})
    story = Story(SHOP).delete("ann", BINDING).delete("bob", elsewhere, policy("other", a="b"), policy("all"))
    check(final_plan(story.write("bob", QUOTA, QUOTA | {"spec": {}})), "create RoleBinding")


def test_a_new_namespace_gets_bindings_and_pods_only_with_the_former_labels() -> None:
    story = Story().write("ann", SHOP, terminating(SHOP)).delete("controller", BINDING, SET, FLAGS, terminating(SHOP))
    plan = final_plan(story.write("bob", None, with_uid(PLAIN)), is_partial=True)
    check(plan, "create ConfigMap", "is another object now", HELD_BINDING, HELD)
    assert '{"labels":{"pod-security.kubernetes.io/enforce":"baseline"}}' in plan.missing[1].hint
    plan = final_plan(story.write("bob", with_uid(PLAIN), with_uid(SHOP)), is_partial=True)
    check(plan, "create ConfigMap", "create RoleBinding", "create StatefulSet", "is another object now")


@pytest.mark.parametrize(("app", "expected"), [("db", HELD), ("other", "create StatefulSet")])
def test_pods_wait_for_the_policy_that_selects_them(app: str, expected: str) -> None:
    closed = new("NetworkPolicy", "closed", spec={"podSelector": {"matchLabels": {"app": app}}})
    check(final_plan(Story().delete("ann", SET, closed), only=key_of(SET)), expected)


def test_a_subject_does_not_come_back_without_the_quota_of_its_time() -> None:
    story = Story().write("ann", BINDING, BINDING | {"subjects": []}).write("ann", QUOTA, QUOTA | {"spec": {}})
    check(final_plan(story), "update ResourceQuota", "update RoleBinding")
    check(final_plan(story, only=key_of(BINDING)), HELD_BINDING)


def test_limits_go_only_after_the_binding_that_came_with_them() -> None:
    story = Story().write("ann", PLAIN, SHOP).write("ann", None, QUOTA).write("ann", None, BINDING)
    check(final_plan(story), "delete RoleBinding", "delete ResourceQuota", "update Namespace")
    check(
        final_plan(story, only=key_of(QUOTA)), "ResourceQuota shop/tenant is held back, because it limits RoleBinding"
    )
    story.write("bob", BINDING, merged(BINDING, {"metadata": {"labels": {"a": "b"}}}))
    expected = ("was changed by bob", "Namespace shop is held back", "ResourceQuota shop/tenant is held back")
    check(final_plan(story, is_partial=True), *expected)


def test_limits_stay_while_a_binding_stays_that_was_added_under_them() -> None:
    later = new("RoleBinding", "ci", subjects=[{"kind": "ServiceAccount", "name": "ci"}])
    story = Story().write("ann", PLAIN, SHOP).write("ann", None, QUOTA).write("ann", None, BINDING)
    plan = final_plan(story.write("bob", None, later))
    check(plan, "delete RoleBinding shop/tenant", "ResourceQuota shop/tenant is held", "Namespace shop is held back")
    assert f"`knarr undo {LATER} {key_of(later).arguments}`" in plan.missing[0].hint
    check(final_plan(story.delete("bob", later)), "delete RoleBinding", "delete ResourceQuota", "update Namespace")
    check(final_plan(Story().write("ann", None, QUOTA).write("bob", None, later)), "delete ResourceQuota")


@pytest.mark.parametrize("kind", ["Role", "ClusterRole"])
@pytest.mark.parametrize(("verbs", "expected"), [(["*"], HELD_BINDING), (["get"], "create RoleBinding")])
def test_a_binding_does_not_come_back_to_a_role_that_allows_more(kind: str, verbs: list[str], expected: str) -> None:
    rule = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]}
    role = new(kind, "reader", rules=[rule])
    changed = role | {"rules": [rule | {"verbs": verbs}]}
    binding = BINDING | {"roleRef": {"kind": kind, "name": "reader"}}
    check(final_plan(Story().delete("ann", binding).write("bob", role, changed)), expected)
    check(
        final_plan(Story().delete("ann", binding).delete("bob", role).write("bob", None, with_uid(changed))), expected
    )


# Erased objects


def erased(story: Story, item: Any, is_live: bool = False) -> Story:
    story.write("bob", item, item if is_live else None)
    story.changes[-1] = replace(story.changes[-1], operation="erase", before=None, after=None)
    return story


def test_pods_are_held_back_if_the_history_lacks_the_deletion_of_their_claim() -> None:
    check(final_plan(erased(Story().write("ann", SET, STOPPED), CLAIM)), HELD)
    gap = Gap(START + timedelta(hours=1), START + timedelta(hours=2))
    check(final_plan(Story().write("ann", SET, STOPPED), gaps={gap}), "warning: the history has a gap", HELD)
    check(final_plan(Story(CLAIM).write("ann", SET, STOPPED), gaps={gap}), "update", "warning: the history has a gap")


def test_an_erased_object_is_named_if_it_may_be_a_part_of_the_entry() -> None:
    note = "not undone: ConfigMap shop/flags may be a part of this entry"
    check(erased(Story().delete_namespace(), FLAGS).plan(), "create Namespace", note)
    check(erased(Story().write("ann", SET, UPGRADED), FLAGS).plan(), "update StatefulSet")
    for time, expected in (("2026-01-31T10:00:00Z", [note]), ("2026-01-31T09:00:00Z", [])):
        live = merged(FLAGS, {"metadata": {"managedFields": [{"time": time}]}})
        check(erased(Story().write("ann", SET, UPGRADED), live, is_live=True).plan(), "update StatefulSet", *expected)
