"""Goal: each kind of entry gets the right steps, warnings and refusals. Method: tables of hand-written histories."""

import json
from datetime import timedelta
from itertools import compress
from typing import Any

import pytest
from knarr.client.history import Gap
from knarr.client.moments import local_time
from knarr.undo.executor import dependent_steps
from knarr.undo.planner import without_refused
from knarr.values import merged

from tests.unit.undo.stories import LATER, START, Story, check, key_of, new, terminating, with_uid

SECOND_TIME = local_time(START + timedelta(seconds=1))
SHOP = new("Namespace", "shop")
ONE, TWO, THREE = (new("ConfigMap", "flags", data={"mode": mode}) for mode in "123")
WEB = new("Deployment", "web", spec={"replicas": 1})
DEFINITION = new("CustomResourceDefinition", "databases.example.com")
DATABASE = new("Database", "main")
SET = new("StatefulSet", "main", DATABASE)
PASSWORD = new("Secret", "password", SET, data={"password": "c2VzYW1l"})
ACCOUNT = new("ServiceAccount", "default", automountServiceAccountToken=False)
BOOTSTRAP = new("Secret", "token", type="bootstrap.kubernetes.io/token", data={"expiration": "MQ=="})
CRON_JOB = new("CronJob", "nightly", spec={"suspend": False})
RECORD = new("ConfigMap", "knarr-keys", metadata={"namespace": "kube-system"})
TASK = merged(RECORD, {"metadata": {"name": "knarr-volume-task-0a"}})
NAME_ONLY = with_uid(new("Secret", "db"), "")
UNFINISHED = merged(with_uid(ONE), {"metadata": {"managedFields": [{"manager": "knarr-undo"}]}})


def edited() -> Story:
    return Story().write("ann", ONE, TWO)


def created() -> Story:
    return Story().write("ann", None, ONE)


def deleted(*items: Any, **fields: Any) -> Story:
    return Story().delete("ann", *items, **fields)


CASES = {
    "an edit": (edited(), "update ConfigMap shop/flags"),
    "an edit that is undone": (edited().write("undo", TWO, ONE),),
    "two edits that are undone": (edited().write("ann", TWO, THREE).write("undo", THREE, ONE),),
    "two edits that cancel out": (edited().write("ann", TWO, ONE).write("bob", ONE, THREE),),
    "a later edit": (
        edited().write("bob", TWO, THREE),
        f"refused: data.mode of ConfigMap shop/flags was changed again by bob at {SECOND_TIME} (entry {LATER})",
    ),
    "an edited object that is gone": (edited().delete("bob", TWO), "refused: ConfigMap shop/flags was deleted by bob"),
    "an edited object that was replaced": (
        edited().delete("bob", TWO).write("bob", None, with_uid(TWO)),
        "refused: ConfigMap shop/flags is another object now, which was created by bob",
    ),
    "an edited object that an undo has brought back": (
        edited().delete("bob", TWO).write("undo", None, with_uid(TWO)),
        "update ConfigMap",
    ),
    "an edit of an approval": (Story().write("ann", ONE, ONE, subresource="approval"), "not undone: the change to"),
    "an edit of lost values": (Story().write("ann", PASSWORD, PASSWORD, values_lost=True), "not undone: the history"),
    "an edit of a token": (Story().write("ann", BOOTSTRAP, BOOTSTRAP | {"data": {}}), "an old token could be valid"),
    "an edit of knarr's record": (Story().write("ann", RECORD, RECORD | {"data": {"a": "b"}}), "knarr's own record"),
    "a task on volumes": (Story().write("ann", None, TASK).delete("controller", TASK), "tasks of `knarr volume`"),
    "a suspension": (
        Story().write("ann", CRON_JOB, merged(CRON_JOB, {"spec": {"suspend": True}})),
        "update CronJob",
        "warning: CronJob shop/nightly is resumed",
    ),
    "a creation": (created(), "delete ConfigMap shop/flags"),
    "a creation that is undone": (created().write("undo", ONE, terminating(ONE)),),
    "a creation and its deletion": (created().delete("ann", ONE).write("bob", None, TWO),),
    "a creation that was edited": (
        created().write("bob", ONE, TWO),
        "refused: ConfigMap shop/flags was changed by bob",
    ),
    "a creation that was edited in its new namespace": (
        Story().write("ann", None, new("Namespace", "shop")).write("ann", None, ONE).write("bob", ONE, TWO),
        "delete Namespace",
        "refused: ConfigMap shop/flags was changed by bob",
    ),
    "a creation whose edit is undone": (
        created().write("bob", ONE, TWO).write("undo", TWO, ONE),
        "delete",
        "although it was changed by bob",
    ),
    "a creation that an operator has edited": (
        created().write("system:serviceaccount:shop:operator", ONE, TWO),
        "delete",
        "although it was changed by system:",
    ),
    "a creation that was replaced": (created().delete("bob", ONE).write("bob", None, with_uid(ONE)), "another object"),
    "a namespace with later objects": (
        Story().write("ann", None, SHOP).write("ann", None, ONE).write("bob", None, WEB).write("bob", None, ACCOUNT),
        "delete Namespace shop",
        "DATA: deleting Namespace shop also deletes 1 object that this entry did not create: Deployment shop/web",
    ),
    "a definition with later objects": (
        Story().write("ann", None, DEFINITION).write("bob", None, DATABASE),
        "delete CustomResourceDefinition",
        "did not create: Database shop/main",
    ),
    "an apply": (
        edited().write("ann", None, WEB).write("ann", None, DEFINITION).delete("ann", ACCOUNT),
        "create ServiceAccount",
        "update ConfigMap",
        "delete Deployment",
        "delete CustomResourceDefinition",
    ),
    "a deletion": (deleted(ONE), "create ConfigMap shop/flags"),
    "a deletion that is undone": (deleted(ONE).write("undo", None, with_uid(ONE)),),
    "an interrupted undo": (deleted(ONE).write("undo", None, UNFINISHED), "finish the owners of ConfigMap"),
    "a name that is taken": (deleted(ONE).write("bob", None, with_uid(ONE)), "another object now"),
    "a replacement": (deleted(ONE).write("ann", None, with_uid(TWO)), "delete ConfigMap", "create ConfigMap"),
    "a deletion under way": (Story().write("ann", ONE, terminating(ONE)), "wait until ConfigMap shop/flags is gone"),
    "dependents that are still there": (
        Story(PASSWORD).delete("ann", DATABASE).delete("controller", SET),
        "wait until Secret shop/password is gone",
    ),
    "dependents that outlast their owner's kind": (
        Story(SET).delete("ann", DEFINITION).delete("controller", DATABASE),
        "update StatefulSet shop/main",
        "create CustomResourceDefinition",
        "create Database",
        "warning: the controller of Database main",
    ),
    "an owned object": (
        deleted(new("ReplicaSet", "web-x", WEB)),
        "left to the controllers that own them: 1 ReplicaSet",
    ),
    "a definition": (
        Story()
        .write("ann", DEFINITION, terminating(DEFINITION))
        .delete("controller", PASSWORD, SET, DATABASE, DEFINITION),
        "create CustomResourceDefinition",
        "create Secret shop/password",
        "create StatefulSet shop/main",
        "create Database shop/main",
    ),
    "a namespace": (
        Story().delete_namespace(
            new("Pod", "web-1", new("ReplicaSet", "web-x")),
            WEB,
            new("RoleBinding", "tenant"),
            new("ValidatingAdmissionPolicy", "tenant", SHOP),
            new("ResourceQuota", "quota"),
            new("NetworkPolicy", "closed"),
            new("ConfigMap", "kube-root-ca.crt"),
            new("Lease", "leader"),
            ACCOUNT,
        ),
        "create Namespace shop",
        "create ServiceAccount",
        "create NetworkPolicy",
        "create ValidatingAdmissionPolicy",
        "create ResourceQuota",
        "create RoleBinding",
        "create Deployment",
    ),
    "a namespace's later contents": (
        Story().delete_namespace(WEB).write("undo", None, with_uid(SHOP)).delete("bob", ONE),
        "create Deployment",
    ),
    "a namespace's next owner": (
        Story().delete_namespace(WEB).write("bob", None, with_uid(SHOP)),
        "create Deployment",
        "refused: Namespace shop is another object now",
    ),
    "an object of a namespace that is gone": (deleted(ONE).delete("bob", SHOP), "create", "Namespace shop was deleted"),
    "an object of a namespace's last owner": (
        deleted(ONE).delete("bob", SHOP).write("bob", None, with_uid(SHOP)),
        "create",
        "refused: Namespace shop is another object now",
    ),
    "the default account": (
        deleted(ACCOUNT).write("controller", None, with_uid(new("ServiceAccount", "default"))),
        "update ServiceAccount shop/default",
    ),
    "lost values": (
        deleted(new("Secret", "db"), values_lost=True),
        "not undone: the history does not have the values of Secret shop/db",
    ),
    "a dependent whose key was rotated": (
        deleted(DATABASE).delete("controller", NAME_ONLY, values_lost=True),
        "create Database",
        "not undone: the history does not have the values of Secret shop/db",
    ),
    "a creation whose key was rotated": (
        Story().write("ann", None, NAME_ONLY, values_lost=True).write("controller", NAME_ONLY, with_uid(NAME_ONLY)),
        "delete Secret shop/db",
    ),
    "a bootstrap token": (deleted(BOOTSTRAP), "not undone: Secret shop/token stays deleted"),
    "a Node": (deleted(new("Node", "host2")), "not undone: Node host2 does not come back as it was"),
    "a signing request": (deleted(new("CertificateSigningRequest", "ann")), "stays deleted"),
    "a finished pod": (
        Story().delete_namespace(new("Pod", "once", spec={"restartPolicy": "Never"}, status={"phase": "Succeeded"})),
        "create Namespace",
        "warning: Pod shop/once stays deleted",
    ),
    "a pod that the deletion has ended": (
        Story().delete_namespace(new("Pod", "server", spec={"restartPolicy": "Always"}, status={"phase": "Failed"})),
        "create Namespace",
        "create Pod",
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_plans(name: str) -> None:
    story, *expected = CASES[name]
    check(story.plan(), *expected)


def test_an_edit_of_somebody_else_between_those_of_the_entry_stays() -> None:
    def state(mode: str, color: str) -> Any:
        return merged(ONE, {"data": {"mode": mode, "color": color}})

    story = (
        Story().write("ann", state("1", "red"), state("2", "red")).write("bob", state("2", "red"), state("2", "tan"))
    )
    (step,) = story.write("ann", state("2", "tan"), state("3", "tan")).plan().steps
    assert step.body == state("1", "tan")


def test_a_dependent_comes_back_before_its_owner_and_gets_it_afterwards() -> None:
    secret = new("Secret", "password", DATABASE)
    story = deleted(DATABASE).delete("controller", secret)
    first, second = story.plan().steps
    assert (first.key.kind, second.key.kind) == ("Secret", "Database") and "ownerReferences" not in first.body[
        "metadata"
    ]
    assert [each["uid"] for each in first.owners] == ["Database-main"]

    story.write("undo", None, with_uid(new("Secret", "password"))).write("undo", None, with_uid(DATABASE, "second"))
    check(plan := story.plan(), "finish the owners of Secret shop/password")
    assert plan.new_uids["Database-main"] == "second"


JOB_LABELS = {"labels": {"app": "a", "batch.kubernetes.io/controller-uid": "old", "controller-uid": "old"}}
JOB = {"selector": {"matchLabels": {"controller-uid": "old"}}, "template": {"metadata": JOB_LABELS}}
NEW_JOB = {"template": {"metadata": {"labels": {"app": "a"}}}}
TOKEN = {"type": "kubernetes.io/service-account-token"}
ACCOUNT_NAME = {"kubernetes.io/service-account.name": "ci"}
CHOSEN_NODE = {"managedFields": [{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]}


@pytest.mark.parametrize(
    ("item", "metadata", "content"),
    [
        (new("Job", "a", spec=JOB), {}, {"spec": NEW_JOB}),
        (
            new("Job", "a", spec=JOB, status={"conditions": [{"type": "Failed", "status": "True"}]}),
            {},
            {"spec": NEW_JOB | {"suspend": True}},
        ),
        (new("CronJob", "a", metadata={"creationTimestamp": "x"}, status={"lastScheduleTime": "x"}), {}, {}),
        (
            new(
                "Secret",
                "a",
                metadata={"annotations": ACCOUNT_NAME | {"kubernetes.io/service-account.uid": "old"}},
                data={"token": "b2xk"},
                **TOKEN,
            ),
            {"annotations": ACCOUNT_NAME},
            TOKEN,
        ),
        (new("Pod", "a", spec={"nodeName": "n", "ephemeralContainers": [{}]}), {}, {"spec": {}}),
        (new("Pod", "a", metadata=CHOSEN_NODE, spec={"nodeName": "n"}), {}, {"spec": {"nodeName": "n"}}),
        (new("Role", "a", metadata={"finalizers": ["orphan", "a.b/c"]}), {"finalizers": ["a.b/c"]}, {}),
    ],
)
def test_what_a_new_object_takes_over(item: Any, metadata: Any, content: Any) -> None:
    (step,) = deleted(item).plan().steps
    identity = {"apiVersion": item["apiVersion"], "kind": item["kind"]}
    assert step.body == identity | {"metadata": {"name": "a", "namespace": "shop", **metadata}} | content


@pytest.mark.parametrize(
    ("metadata", "warning"),
    [
        ({"annotations": {"meta.helm.sh/release-name": "shop"}}, "the Helm release shop"),
        ({"labels": {"helm.toolkit.fluxcd.io/name": "shop"}}, "Flux's HelmRelease shop"),
        ({"labels": {"kustomize.toolkit.fluxcd.io/name": "apps"}}, "Flux's Kustomization apps"),
        (
            {"labels": {"kustomize.toolkit.fluxcd.io/name": "a", "kustomize.toolkit.fluxcd.io/reconcile": "disabled"}},
            "",
        ),
        ({"annotations": {"argocd.argoproj.io/tracking-id": "shop:/ConfigMap:shop/flags"}}, "Application shop"),
        ({"managedFields": [{"manager": "argocd-controller"}]}, "the next sync of Argo CD"),
        ({"labels": {"app.kubernetes.io/instance": "shop"}}, ""),
        ({"managedFields": [{"manager": "knarr-manifests"}]}, "the manifests directory"),
        ({"ownerReferences": SET["metadata"]["ownerReferences"]}, "the controller of Database main"),
    ],
)
def test_tools_that_would_overwrite_the_result(metadata: Any, warning: str) -> None:
    story = Story().write("ann", *(merged(each, {"metadata": metadata}) for each in (ONE, TWO)))
    check(story.plan(), "update", *filter(None, [warning]))


@pytest.mark.parametrize(
    ("seconds", "expected"), [(-60, []), (0, ["refused: the history has a gap"]), (600, ["warning: the history has"])]
)
def test_gaps(seconds: int, expected: list[str]) -> None:
    since = START + timedelta(seconds=seconds)
    plan = Story().delete_namespace().plan(gaps={Gap(since, since + timedelta(seconds=5))})
    check(plan, "create Namespace", *expected)


def test_a_partial_undo_leaves_out_what_is_refused_or_hidden() -> None:
    plan = edited().write("ann", None, WEB).write("bob", TWO, THREE).plan(is_hidden=True)
    check(without_refused(plan), "delete Deployment", "not undone: you may not read all", "not undone: data.mode")


def test_an_object_in_a_version_that_is_gone_is_not_taken_for_deleted() -> None:
    story = Story().write("ann", None, DATABASE)
    story.live[key_of(DATABASE)] = None
    check(story.plan(outdated={key_of(DATABASE)}), "refused: Database shop/main was recorded in the version v1")


def test_one_object_of_an_entry() -> None:
    check(edited().write("ann", None, WEB).plan(only=key_of(WEB)), "delete Deployment")
    story = Story().delete_namespace(ONE, WEB).write("undo", None, with_uid(SHOP))
    check(story.plan(only=key_of(ONE)), "create ConfigMap")


def test_a_plan_shows_no_secret_and_no_control_character() -> None:
    before = new("Secret", "a", data={"key": "c2VzYW1l"}, metadata={"annotations": {"copy": "c2VzYW1l"}})
    plan = (
        Story().write("ann", before, new("Secret", "a", metadata={"labels": {"a": "\x1b[2J"}}), program="\x07").plan()
    )
    assert "data.key: (none) -> (hidden)" in str(plan) and str(plan).replace("\n", "").isprintable()
    assert "c2VzYW1l" not in f"{plan}{plan!r}{json.dumps(plan.to_dict())}"


@pytest.mark.parametrize(
    ("start", "shown"), [("x" * 300, "xnew -> ..."), ("a=1\n" * 100, "- new\n              + old")]
)
def test_a_plan_shows_where_long_values_differ(start: str, shown: str) -> None:
    before, after = (new("ConfigMap", "flags", data={"file": start + end}) for end in ("old", "new"))
    assert shown in str(Story().write("ann", before, after).plan())


def test_a_plan_explains_an_update_without_fields() -> None:
    applied = merged(ONE, {"metadata": {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{}"}}})
    assert str(Story().write("ann", ONE, applied).plan()).endswith("keeps for itself)")


def test_steps_that_need_earlier_ones_cannot_be_tried() -> None:
    def dependent_kinds(story: Story) -> list[str]:
        steps = story.plan().steps
        return [step.key.kind for step in compress(steps, dependent_steps(steps))]

    binding = new("RoleBinding", "a", roleRef={"kind": "Role", "name": "a"})
    story = deleted(new("Role", "a"), binding, ACCOUNT, new("Pod", "a", spec={}), WEB, DEFINITION, DATABASE)
    assert dependent_kinds(story) == ["RoleBinding", "Pod", "Database"]
    assert dependent_kinds(Story().delete_namespace(WEB)) == ["Deployment"]


def test_an_image_that_a_release_has_built_does_not_make_its_undo_incomplete() -> None:
    images = new("ConfigMap", "knarr-images", metadata={"namespace": "kube-system"})
    story = Story().write("ann", images, images | {"data": {"a": "b"}})
    assert story.plan().missing
    plan = story.write("ann", ONE, merged(ONE, {"data": {"mode": "new"}})).plan()
    assert plan.steps and not plan.missing and "images stay" in str(plan)
