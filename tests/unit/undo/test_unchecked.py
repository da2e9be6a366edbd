"""Goal: a step whose guard could not read what it needs is refused, and lost files of pods are named. Method:
hand-written histories, and a control plane in this process whose lists fail."""

from dataclasses import replace
from datetime import timedelta

import pytest
from knarr.client.errors import ApiError, Forbidden
from knarr.client.history import Gap
from knarr.client.http import HttpClient
from knarr.undo import UndoFailed
from knarr.undo.facts import FailedList
from knarr.undo.planner import make_plan
from knarr.undo.unchecked import unchecked_steps
from knarr.values import merged

from tests.unit.undo.stories import RESOURCES, START, Story, key_of, new
from tests.unit.undo.test_round_trips import client, cluster, config_map

__all__ = ["client", "cluster"]

FLAGS = new("ConfigMap", "flags")
BINDING = new("RoleBinding", "access", roleRef={"kind": "Role", "name": "edit"})


def workload(volume, path="/data", kind="Deployment", **spec):
    container = {"name": "app", "image": "app:1", "volumeMounts": [{"name": "files", "mountPath": path}]}
    template = {"spec": {"containers": [container], "volumes": [{"name": "files", **volume}]}}
    return new(kind, "app", spec={"replicas": 1, "template": template, **spec})


WITH_CLAIM = workload({"persistentVolumeClaim": {"claimName": "data"}})
WITH_FILES = workload({"emptyDir": {}})


def scaled(item, replicas):
    return merged(item, {"spec": {"replicas": replicas}})


def questions(facts, is_attended=False):
    return " ".join(each.text for each in unchecked_steps(facts, make_plan(facts), is_attended=is_attended))


@pytest.mark.parametrize(
    ("before", "after", "kind", "is_forbidden", "expected"),
    [
        (None, new("Namespace", "shop"), "Secret", True, "what else is deleted with Namespace shop"),
        (None, new("Database", "db"), "PersistentVolumeClaim", True, "what else is deleted with Database"),
        (None, FLAGS, "Secret", False, "secrets cannot be listed: it is down"),
        (None, FLAGS, "Secret", True, ""),
        (
            WITH_CLAIM,
            scaled(WITH_CLAIM, 0),
            "PersistentVolumeClaim",
            True,
            "whether Deployment shop/app finds its data",
        ),
        (WITH_CLAIM, scaled(WITH_CLAIM, 2), "PersistentVolumeClaim", True, ""),
        (BINDING, None, "ResourceQuota", True, "come back with their limits: you may not list resourcequotas"),
        (None, new("ResourceQuota", "quota"), "RoleBinding", True, "limits rights that stay"),
    ],
)
def test_a_failed_list_counts_for_the_steps_that_it_could_make_harmful(before, after, kind, is_forbidden, expected):
    failed = FailedList(RESOURCES[kind], "shop", "it is down", is_forbidden)
    story = Story().write("ann", before, after)
    assert not questions(story.facts())
    found = questions(story.facts(failed_lists=[failed]))
    assert expected in found and bool(found) == bool(expected)


def test_an_object_is_not_deleted_if_its_later_edits_are_unknown():
    story = Story().write("ann", None, FLAGS)
    gap = Gap(START + timedelta(hours=1), START + timedelta(hours=2))
    assert "the history has a gap" in questions(story.facts(gaps={gap}))
    assert "you may not read its history" in questions(story.facts(hidden_histories={key_of(FLAGS)}))


def test_an_object_does_not_get_back_an_owner_that_cannot_be_read():
    owner = new("Secret", "owner")
    facts = Story(owner).write("ann", new("ConfigMap", "flags", owner), FLAGS).facts()
    assert not questions(facts)
    assert "you may not read Secret shop/owner" in questions(replace(facts, live={key_of(FLAGS): FLAGS}))


def test_only_a_person_may_agree_to_delete_data_that_the_bin_may_not_keep():
    facts = Story().write("ann", None, new("PersistentVolumeClaim", "data")).facts(volumes=None)
    assert "whether the bin would keep" in questions(facts) and not questions(facts, is_attended=True)


@pytest.mark.parametrize("error", [Forbidden(403, "Forbidden", "no"), ApiError(500, "InternalError", "broken")])
def test_a_namespace_with_unknown_contents_is_deleted_only_if_that_is_accepted(client, monkeypatch, error):
    request = HttpClient.request

    async def failing(self, method, path, **options):
        if path.endswith("/persistentvolumeclaims"):
            raise error
        return await request(self, method, path, **options)

    monkeypatch.setattr(HttpClient, "request", failing)
    with pytest.raises(UndoFailed, match=r"not checked: what else is deleted .* persistentvolumeclaims"):
        client.undo()
    assert client.undo(partial=True).missing
    client.create(config_map("still-possible"))
    plan = client.undo(client.history().entries[1], accept_unchecked=True)
    assert plan.is_done and plan.steps and "not checked" in plan.warnings[-1].text


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (WITH_FILES, None, "the files of Deployment shop/app in /data do not come back"),
        (WITH_FILES, scaled(WITH_FILES, 0), "do not come back"),
        (workload({"ephemeral": {}}), None, "do not come back"),
        (None, WITH_FILES, "deletes their files in /data"),
        (WITH_FILES, scaled(WITH_FILES, 2), "deletes their files in /data"),
        (WITH_FILES, merged(WITH_FILES, {"spec": {"template": {"spec": {"hostname": "a"}}}}), "deletes their files"),
        (WITH_FILES, merged(WITH_FILES, {"metadata": {"labels": {"a": "b"}}}), ""),
        (scaled(WITH_FILES, 0), None, ""),
        (workload({"emptyDir": {}}, "/tmp"), None, ""),
        (workload({"emptyDir": {"medium": "Memory"}}), None, ""),
    ],
)
def test_files_that_go_with_pods_are_reported_unless_they_are_scratch(before, after, expected):
    found = " ".join(each.text for each in Story().write("ann", before, after).plan().dangers)
    assert expected in found and bool(found) == bool(expected)
