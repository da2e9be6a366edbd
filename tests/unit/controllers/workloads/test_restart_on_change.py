"""Goal: a change of the used configuration restarts a workload once, and nothing else does.

Method: the real controllers in a simulated world with its own clock. The cases follow bug reports about Reloader.
"""

import base64
import json

import pytest
from knarr.client.errors import ApiError
from knarr.client.resources import CONFIG_MAPS, CONTROLLER_REVISIONS, DAEMON_SETS, DEPLOYMENTS, SECRETS, STATEFUL_SETS
from knarr.controllers.workloads.restart_on_change import SOURCES_MAX, WAIT_SECONDS_MAX
from knarr.conventions.rollouts import RESTART_ON_CHANGE, RESTARTED

from tests.unit.controllers.workloads.rollout_world import RolloutWorld, running, workload

ALL_KINDS = pytest.mark.parametrize("resource", [DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS], ids=lambda each: each.kind)
SECRET = {"secretRef": {"name": "db"}}
BOTH = ({"configMapRef": {"name": "app"}}, SECRET)


def rollouts(w):
    return w.set_count() + len(w.of(CONTROLLER_REVISIONS))


def records(w):
    return [each for each in w.of(SECRETS) if each["metadata"]["namespace"] == "kube-system"]


def with_secret(**spec):
    w = RolloutWorld()
    w.configure(a="1")
    w.configure(SECRETS, "db", password="MQ==")
    w.put(DEPLOYMENTS, workload(sources=BOTH, **spec))
    w.run()
    return w


@ALL_KINDS
def test_a_change_replaces_all_pods_once(resource):
    w = running(resource=resource)
    before = w.pods()
    assert before and rollouts(w) == 1
    w.configure(a="2")
    w.run(300)
    assert len(w.pods()) == len(before) and not w.pods() & before
    assert rollouts(w) == 2
    assert w.messages("Restarted") == ["Restarting the pods, because ConfigMap app changed"]


def test_several_changes_of_one_apply_give_one_restart():
    w = with_secret()
    w.configure(a="2")
    w.run(3)
    w.configure(SECRETS, "db", password="Mg==")
    w.run()
    assert w.messages("Restarted") == ["Restarting the pods, because ConfigMap app and Secret db changed"]


@ALL_KINDS
@pytest.mark.parametrize("is_workload_first", [False, True])
def test_an_apply_that_also_changes_the_template_gives_one_rollout(resource, is_workload_first):
    w = running(resource=resource)
    before = w.pods()
    steps = [lambda: w.configure(a="2"), lambda: w.set_image("v2", resource)]
    for step in reversed(steps) if is_workload_first else steps:
        step()
        w.run(0.5)
        assert w.pods() == before, "no pod starts with half of the apply"
    w.run()
    assert set(w.images()) == {"v2"} and rollouts(w) == 2


def test_a_change_after_the_first_new_pod_has_started_restarts_again():
    w = running()
    w.set_image("v2")
    w.run(3)
    w.configure(a="2")
    w.run()
    assert rollouts(w) == 3


def test_scaling_is_not_delayed_and_hides_no_change():
    w = running()
    w.edit({"spec": {"replicas": 3}})
    w.configure(a="2")
    w.run(0)
    assert len(w.pods()) == 3
    w.run()
    assert len(w.messages("Restarted")) == 1


def test_the_start_of_the_controllers_writes_nothing_but_notices_what_they_missed():
    w = with_secret()
    revision = w.revision
    w.restart_controllers()
    w.run()
    assert w.revision == revision
    w.configure(SECRETS, "db", password="Mg==")
    w.restart_controllers()
    w.run()
    assert w.messages("Restarted") == ["Restarting the pods, because Secret db changed"]


def test_the_first_sight_and_a_lost_or_blank_record_restart_nothing():
    w = running(workload({}))
    w.configure(a="2")
    w.edit({"metadata": {"annotations": {RESTART_ON_CHANGE: "true"}}})
    w.run()
    for value in ("", "bm90IGpzb24=", base64.b64encode(b"[1]").decode()):
        w.put(SECRETS, records(w)[0] | {"data": {"restart-record": value}})
        w.run()
    w.remove(SECRETS, "kube-system", records(w)[0]["metadata"]["name"])
    w.run()
    assert rollouts(w) == 1
    w.configure(a="3")
    w.run()
    assert rollouts(w) == 2


def test_a_write_without_new_values_changes_nothing():
    """As when the key of Secrets is rotated, or a tool sets a label, or a change is taken back at once."""
    w = with_secret()
    w.configure(a="2")
    w.run(1)
    w.configure(a="1")
    w.configure(SECRETS, "db", password="MQ==")
    revision = w.revision
    w.run()
    assert w.revision == revision


def test_a_crash_between_the_restart_and_its_record_restarts_once():
    w = running()
    w.configure(a="2")
    w.run(4)
    w.now = w.timers["restart-on-change", "n/web"]
    w.step("restart-on-change", "n/web", fails=iter([False, True]).__next__)
    w.restart_controllers()
    w.run()
    assert rollouts(w) == 2


@ALL_KINDS
@pytest.mark.parametrize("is_finished", [True, False])
def test_replacing_the_object_neither_repeats_nor_drops_a_restart(resource, is_finished):
    w = running(resource=resource)
    w.is_broken = not is_finished
    w.configure(a="2")
    w.run()
    pods, template = w.pods(), w.web(resource)["spec"]["template"]
    w.put(resource, workload() | {"status": w.web(resource)["status"]})
    w.run()
    assert w.pods() == pods and w.web(resource)["spec"]["template"] == template


def test_undoing_a_stuck_restart_returns_to_the_old_pods():
    w = running()
    before = w.pods()
    w.is_broken = True
    w.configure(a="2")
    w.run()
    w.edit({"spec": {"template": {"metadata": {"annotations": None}}}})
    w.run()
    assert w.pods() == before and len(w.messages("Restarted")) == 1


@pytest.mark.parametrize(("value", "restarts"), [("1", 0), ("2", 1)])
def test_a_required_object_that_is_deleted_counts_only_if_it_returns_changed(value, restarts):
    w = running()
    w.remove(CONFIG_MAPS, "n", "app")
    w.run()
    assert rollouts(w) == 1
    w.configure(a=value)
    w.run()
    assert rollouts(w) == 1 + restarts


def test_a_restart_waits_while_new_pods_could_not_start():
    w = with_secret()
    w.remove(SECRETS, "n", "db")
    w.configure(a="2")
    w.run()
    assert rollouts(w) == 1 and "Secret db must exist" in w.messages("RestartPostponed")[0]
    w.configure(SECRETS, "db", password="MQ==")
    w.run()
    assert w.messages("Restarted") == ["Restarting the pods, because ConfigMap app changed"]


@pytest.mark.parametrize(("is_optional", "restarts"), [(True, 2), (False, 0)])
def test_only_an_optional_object_restarts_when_it_appears_or_vanishes(is_optional, restarts):
    w = running(workload(sources=[{"secretRef": {"name": "db", "optional": is_optional}}]))
    w.configure(SECRETS, "db", password="MQ==")
    w.run()
    w.remove(SECRETS, "n", "db")
    w.run()
    assert len(w.messages("Restarted")) == restarts


def test_a_paused_deployment_restarts_when_it_is_resumed():
    w = running()
    w.edit({"spec": {"paused": True}})
    w.configure(a="2")
    w.run()
    assert not w.messages("Restarted")
    w.edit({"spec": {"paused": None}})
    w.run()
    assert rollouts(w) == 2


def test_values_that_never_rest_restart_at_a_limited_rate():
    w = running()
    for second in range(2, int(WAIT_SECONDS_MAX) + 20, 4):
        w.configure(a=str(second))
        w.run(4)
    assert len(w.messages("Restarted")) == 1


def test_a_workload_without_pods_tells_nothing_about_a_secret():
    w = with_secret(replicas=0)
    before, events = w.web(), list(w.events)
    w.configure(SECRETS, "db", password="Mg==")
    w.run()
    assert (w.web(), w.events) == (before, events)
    w.edit({"spec": {"replicas": 1}})
    w.run()
    assert rollouts(w) == 1


def test_no_digest_is_in_the_namespace_and_none_can_be_compared():
    w = with_secret()
    w.put(DEPLOYMENTS, workload(sources=BOTH, name="twin"))
    w.run()
    w.configure(SECRETS, "db", password="Mg==")
    w.run()
    stored = [json.loads(base64.b64decode(each["data"]["restart-record"])) for each in records(w)]
    hidden = [text for each in stored for text in (each["key"], *each["digests"])]
    visible = json.dumps([w.events, [item for (_, namespace, _), item in w.objects.items() if namespace == "n"]])
    assert len(set(hidden)) == 6 and not any(text in visible for text in hidden)
    assert w.web()["spec"]["template"]["metadata"]["annotations"][RESTARTED].endswith("Z: Secret db changed")


def test_an_object_of_that_name_in_another_namespace_does_not_count():
    w = running()
    w.reads.clear()
    w.put(CONFIG_MAPS, {"metadata": {"name": "app", "namespace": "other"}, "data": {"a": "2"}})
    w.configure(name="unused", a="2")
    w.run()
    assert rollouts(w) == 1 and not w.reads


@pytest.mark.parametrize("name", ["../../other/secrets/db", "..", "db?watch=1", "a b"])
def test_a_name_cannot_lead_to_another_path(name):
    item = workload(sources=())
    pod = item["spec"]["template"]["spec"]
    pod["volumes"] = [{"name": "v", "secret": {"secretName": name}}]
    pod["containers"][0]["volumeMounts"] = [{"name": "v", "mountPath": "/v"}]
    w = running(item)
    assert not w.reads and len(records(w)) == 1


def test_a_failed_read_is_not_taken_for_a_missing_object():
    w = running(workload(sources=[{"configMapRef": {"name": "app", "optional": True}}]))
    w.configure(a="1")
    w.respond = lambda _: ApiError(500, "InternalError", "no leader")
    with pytest.raises(ApiError, match="no leader"):
        w.run()
    del w.respond
    w.look_again("restart-on-change", "n/web")
    w.run()
    assert rollouts(w) == 1


def test_many_sources_are_read_in_batches_and_too_many_are_reported():
    def sources(count):
        return [{"configMapRef": {"name": f"c{number}", "optional": True}} for number in range(count)]

    w = running(workload(sources=sources(40)))
    for number in range(5, 10):
        w.configure(name=f"c{number}", a="1")
    w.run()
    assert w.messages("Restarted")[0].endswith("ConfigMap c5, ConfigMap c6, ConfigMap c7 and 2 more changed")
    w = running(workload(sources=sources(SOURCES_MAX + 1), replicas=0))
    assert f"more than {SOURCES_MAX}" in w.messages("InvalidAnnotation")[0] and not w.reads


@pytest.mark.parametrize(("value", "is_reported"), [(None, False), ("false", False), ("True", True), ("", True)])
def test_it_is_off_unless_the_value_is_true(value, is_reported):
    w = running(workload({} if value is None else {RESTART_ON_CHANGE: value}))
    w.configure(a="2")
    w.run()
    assert rollouts(w) == 1 and not w.reads and not records(w) and not w.views["restart-on-change"].memory
    assert bool(w.messages("InvalidAnnotation")) == is_reported


@ALL_KINDS
@pytest.mark.parametrize("how", ["deleted", "deleted unseen", "switched off"])
def test_nothing_stays_behind(resource, how):
    w = running(resource=resource)
    if how == "switched off":
        w.edit({"metadata": {"annotations": {RESTART_ON_CHANGE: None}}}, resource)
    else:
        w.remove(resource, "n", "web")
    if how == "deleted unseen":
        w.restart_controllers()
    w.run()
    assert not records(w) and not w.views["restart-on-change"].memory
    assert not any("hold n/web" in views.memory for views in w.views.values())


def test_a_new_workload_of_the_same_name_starts_afresh():
    w = running()
    w.remove(DEPLOYMENTS, "n", "web")
    w.configure(a="2")
    w.put(DEPLOYMENTS, workload())
    w.run()
    assert not w.messages("Restarted")
