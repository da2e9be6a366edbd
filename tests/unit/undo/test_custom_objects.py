"""Goal: a deletion takes along what its operator deleted for it, and nothing else. Method: hand-written histories."""

from typing import Any

import pytest
from knarr.client.errors import ApiError
from knarr.undo.webhooks import is_webhook_starting, with_webhook_first
from knarr.values import merged

from tests.unit.undo.stories import Story, check, new, terminating, with_uid

OPERATOR = "system:serviceaccount:shop:operator"
MAIN, OTHER = (new("Database", name, metadata={"finalizers": ["example.com/prune"]}) for name in ("main", "other"))
FLAGS = new("ConfigMap", "flags")
SET = new("StatefulSet", "main", MAIN)
WITH_FLAGS = ("create ConfigMap shop/flags", "create Database shop/main")
ALONE = ("create Database shop/main",)


def labelled(name: str) -> Any:
    return merged(FLAGS, {"metadata": {"labels": {"example.com/database": name}}})


def finalized(deleter: str, item: Any, remover: str = OPERATOR, owner: Any = MAIN, **fields: Any) -> Story:
    story = Story().write("ann", owner, terminating(owner))
    return story.delete(deleter, item).delete(remover, terminating(owner), **fields)


def finalized_together(item: Any) -> Story:
    story = Story().write("ann", MAIN, terminating(MAIN)).write("bob", OTHER, terminating(OTHER))
    return story.delete(OPERATOR, item, terminating(OTHER), terminating(MAIN))


CASES = {
    "a deletion by the operator": (finalized(OPERATOR, FLAGS), *WITH_FLAGS),
    "an operator outside the cluster": (finalized("robot", FLAGS, "robot"), *WITH_FLAGS),
    "a deletion in a tenant's name": (finalized(f"{OPERATOR}-tenant", labelled("main")), *WITH_FLAGS),
    "a deletion by another operator": (finalized(f"{OPERATOR}-2", FLAGS), *ALONE),
    "a finalizer that a person removed": (finalized("bob", FLAGS, "bob", command="kubectl patch"), *ALONE),
    "a finalizer of the cluster": (
        finalized(OPERATOR, FLAGS, owner=merged(MAIN, {"metadata": {"finalizers": ["kubernetes.io/protection"]}})),
        *ALONE,
    ),
    "a deletion after the end": (finalized("bob", FLAGS).delete(OPERATOR, new("Service", "late")), *ALONE),
    "an object of another owner": (finalized(OPERATOR, new("ConfigMap", "flags", OTHER)), *ALONE),
    "two at once, and an object of this one": (finalized_together(labelled("main")), *WITH_FLAGS),
    "two at once, and an object of the other": (finalized_together(labelled("other")), *ALONE),
    "a custom object that the operator deleted": (
        finalized(OPERATOR, new("Database", "inner")),
        "create Database shop/inner",
        *ALONE,
    ),
    "a pod of a custom object": (Story().delete("ann", MAIN).delete("controller", new("Pod", "main-1", MAIN)), *ALONE),
    "a dependent that is missing": (Story(MAIN).delete("ann", SET), "create StatefulSet"),
    "a dependent that was made anew": (
        Story(MAIN).delete("ann", SET).write(OPERATOR, None, with_uid(SET)),
        "warning: left to the controllers that own them: 1 StatefulSet",
    ),
    "a dependent whose owner is gone": (Story().delete("ann", SET), "stays deleted, because its owner Database main"),
    "the server's own APIService": (
        Story().delete(
            "ann",
            new("APIService", "v1.a.b", metadata={"labels": {"kube-aggregator.kubernetes.io/automanaged": "true"}}),
        ),
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_plans(name: str) -> None:
    story, *expected = CASES[name]
    check(story.plan(), *expected)


@pytest.mark.parametrize(
    ("message", "is_awaited"),
    [
        ('conversion webhook for a.b/v1, Kind=Database failed: Post "https://hooks.shop.svc:443/convert"', True),
        ('failed calling webhook "a.b.c": failed to call webhook: Post "https://hooks.shop.svc:443/"', True),
        ('failed calling webhook "a.b.c": failed to call webhook: Post "https://hooks.lab.svc:443/"', False),
        ("the store is unavailable", False),
    ],
)
def test_a_webhook_is_awaited_if_its_namespace_gets_a_workload_back(message: str, is_awaited: bool) -> None:
    steps = Story().delete("ann", MAIN, new("Deployment", "hooks")).plan().steps
    assert is_webhook_starting(ApiError(500, "InternalError", message), steps, steps[-1]) is is_awaited


def test_the_namespace_of_a_failed_webhook_comes_back_before_the_others() -> None:
    hooks = [new(kind, "hooks", metadata={"namespace": "lab"}) for kind in ("Service", "Deployment")]
    steps = Story().delete("ann", FLAGS, new("Deployment", "web"), *hooks).plan().steps
    error = ApiError(500, "InternalError", 'failed calling webhook "a.b.c": Post "https://hooks.lab.svc:443/"')
    ordered = with_webhook_first(error, steps, steps[0])
    assert [each.key.full_name for each in ordered] == ["lab/hooks", "lab/hooks", "shop/flags", "shop/web"]
    assert is_webhook_starting(error, ordered, steps[0])
