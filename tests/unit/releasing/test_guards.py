"""Goal: a check that cannot be made stops a release, and what stays unchecked is no success. Method: releases on
hollow nodes, by users who lack one right, or with a plan or a node that fails."""

import json
from unittest.mock import Mock

import pytest
from knarr.apiserver.routes import images as route
from knarr.client.errors import Forbidden
from knarr.conventions.image_reports import ImageReport
from knarr.kits.objects import name_of
from knarr.planning.errors import PlanError
from knarr.releasing import trial_pods
from knarr.releasing.probes import Probes, Verification

from tests.support import plans
from tests.support.polling import eventually
from tests.unit.releasing import atomic
from tests.unit.releasing.atomic import claim, database, image_of, settings, web
from tests.unit.releasing.test_transaction import failure_of, release, run, unknowns_of

cluster = atomic.cluster
client = atomic.client

RIGHTS = {
    "": "configmaps persistentvolumeclaims pods pods/log secrets services",
    "apps": "daemonsets deployments replicasets statefulsets",
    "coordination.k8s.io": "leases",
    "discovery.k8s.io": "endpointslices",
    "networking.k8s.io": "ingresses networkpolicies",
}
RECREATE = {"strategy": {"type": "Recreate"}}


@pytest.fixture
def as_user(cluster, client, tmp_path, capsys):
    """Runs `apply --atomic` as a user who lacks the rights to one resource. Returns the exit code and the messages."""

    def apply(without, objects, *flags):
        rules = [
            {"apiGroups": [group], "resources": sorted({*names.split()} - {without}), "verbs": ["*"]}
            for group, names in RIGHTS.items()
            if names != without
        ]
        head = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": "ann"}}
        role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "ann"}
        binding = {"kind": "RoleBinding", "roleRef": role, "subjects": [{"kind": "User", "name": "ann"}]}
        client.apply([head | {"kind": "Role", "rules": rules}, head | binding])
        code = run(cluster, client, tmp_path, objects, "--as=ann", "--watch=0", *flags)
        return code, capsys.readouterr().err

    return apply


@pytest.mark.parametrize(
    "error", [PlanError("too large"), Forbidden(403, "Forbidden", "no"), OSError("no space")], ids=repr
)
def test_a_plan_that_fails_stops_the_release_until_that_is_accepted(client, monkeypatch, error):
    plans.break_plans(monkeypatch, error)
    failure = failure_of(client, web(1))
    assert (failure.state, failure.hint.partition("--accept ")[2]) == ("unchanged", "not-read")
    assert not client.list("deployments")
    release(client, web(1), accept=["not-read"])
    assert image_of(client) == "app:1"


def test_hidden_data_stops_a_release_that_goes_on_without_a_plan(client, monkeypatch):
    plans.break_plans(monkeypatch, PlanError("too large"))
    release(client, claim(client, "data"), database(1), accept=["not-read"])
    failure = failure_of(client, claim(client, "other"), database(1, claim="other"), accept=["not-read"])
    assert (failure.state, failure.hint.partition("--accept ")[2]) == ("unchanged", "data-hidden")


def with_files(version):
    mounts = {"volumeMounts": [{"name": "files", "mountPath": "/uploads"}]}
    return web(version, container=mounts, volumes=[{"name": "files", "emptyDir": {}}])


def asking_for(version, cpu):
    return web(version, cpu=cpu, spec=RECREATE)


@pytest.mark.parametrize(
    ("without", "before", "after", "question"),
    [
        ("replicasets", [], [settings(1)], "no plan could be made"),
        ("leases", [web(1)], [web(2)], "whether another release is running"),
        ("statefulsets", [settings(1)], [settings(2)], "which workloads read the changed configuration"),
        ("pods/log", [with_files(1)], [with_files(2)], "its node does not tell whether there is data"),
        ("nodes", [asking_for(1, "10m")], [asking_for(2, "20m")], "whether there is room"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_forbidden_read_stops_the_release_until_that_is_accepted(client, as_user, without, before, after, question):
    for each in before:
        release(client, each, accept=["data-at-risk"])
    code, said = as_user(without, after)
    assert code == 1 and question in said and "nothing was changed" in said
    code, said = as_user(without, after, "--accept=not-read")
    assert code == 0 and question in said


def test_a_user_who_cannot_see_the_nodes_may_replace_a_pod_with_one_that_needs_no_more_room(client, as_user):
    release(client, asking_for(1, "20m"))
    code, said = as_user("nodes", [asking_for(2, "10m")])
    assert code == 0 and "warning" not in said


def answer_for_images(monkeypatch, **reports):
    """reports: the state and the configuration for an image's tag, such as `v2`. All others are present."""

    def ask(_context, node, _namespace, body, _count):
        tags = ("v" + each["image"].rpartition(":")[2] for each in json.loads(body)["containers"])
        found = (reports.get(tag, ("present", {})) for tag in tags)
        return [ImageReport(name_of(node), state, config=config)._asdict() for state, config in found]

    monkeypatch.setattr(route, "_ask", ask)


def test_a_node_that_cannot_be_asked_for_an_image_matters_only_if_the_old_pods_stop_first(client, monkeypatch):
    plans.skip_plans(monkeypatch)
    answer_for_images(monkeypatch, v2=("unknown", None))
    release(client, web(1), web(1, "single", spec=RECREATE))
    assert "whether the nodes get the image app:2" in failure_of(client, web(2, "single", spec=RECREATE)).message
    release(client, web(2))
    assert image_of(client) == "app:2"


@pytest.mark.parametrize(
    ("earlier", "later", "unread"),
    [({}, None, "db:2"), (None, {"Volumes": {"/other": {}}}, "db:1"), (None, {"Volumes": {"/data": {}}}, "")],
)
def test_an_image_that_no_node_describes_stops_a_release_that_might_hide_data(
    client, monkeypatch, earlier, later, unread
):
    plans.skip_plans(monkeypatch)
    release(client, claim(client, "data"), database(1))
    answer_for_images(monkeypatch, v1=("present", earlier), v2=("present", later))
    if unread:
        assert failure_of(client, database(2)).message.endswith(f"no node describes {unread}")
    release(client, database(2), accept=["not-read"] if unread else [])
    assert image_of(client, "deployment/db") == "db:2"


def test_a_volume_of_the_image_stops_a_user_who_may_not_ask_its_node_for_data(client, as_user, monkeypatch):
    plans.skip_plans(monkeypatch)
    answer_for_images(monkeypatch, v2=("present", {"Volumes": {"/data": {}}}))
    release(client, web(1))
    assert as_user("pods/log", [web(2)])[0] == 0
    code, said = as_user("pods/log", [web(3)])
    assert code == 1 and "whether web has data in /data" in said
    assert as_user("nodes", [web(3)])[0] == 0


@pytest.fixture
def with_trials(client, monkeypatch):
    """A workload that stops first. A hollow pod would get no trial, and its own trial would never end."""
    plans.skip_plans(monkeypatch)
    release(client, web(1, spec=RECREATE))
    ended = [{"name": "app", "state": {"terminated": {"exitCode": 0}}}]
    monkeypatch.setattr(trial_pods, "container_statuses", lambda pod: ended if pod["spec"].get("nodeName") else [])


def test_a_trial_of_a_command_that_cannot_run_stops_the_release(client, with_trials):
    nowhere = web(2, spec=RECREATE, container={"command": ["serve"]}, nodeSelector={"disk": "none"})
    assert "has its command: no node takes the trial pod" in failure_of(client, nowhere).message
    quota = plans.core("ResourceQuota", "full", spec={"hard": {"pods": "1"}})
    client.apply(quota)
    eventually(lambda: client.get("resourcequota/full").get("status", {}).get("used"))
    assert "quota" in failure_of(client, web(2, spec=RECREATE, container={"command": ["serve"]})).message


def test_the_trial_pod_names_no_node_because_a_tenant_may_not(client, with_trials, monkeypatch):
    monkeypatch.setattr(trial_pods, "_run", run_trial := Mock(wraps=trial_pods._run))
    release(client, web(2, spec=RECREATE, container={"command": ["serve"]}))
    assert "nodeName" not in run_trial.call_args.args[1]["spec"]
    assert image_of(client) == "app:2"


def test_an_entrance_that_could_not_be_tried_is_no_success(client, monkeypatch):
    plans.skip_plans(monkeypatch)
    monkeypatch.setattr(Probes, "verify", lambda *_, **__: Verification(untried=["web:80 could not be tried"]))
    assert unknowns_of(client, web(1)) == ["not-read: web:80 could not be tried"]


def test_the_next_run_of_a_cron_job_is_no_success_and_its_image_must_exist(client, monkeypatch):
    def cron_job(version, schedule="0 0 1 1 *"):
        template = plans.template("report", image=f"report:{version}", restartPolicy="Never")
        spec = {"schedule": schedule, "jobTemplate": {"spec": {"template": template}}}
        return plans.core("CronJob", "report", spec=spec) | {"apiVersion": "batch/v1"}

    plans.skip_plans(monkeypatch)
    answer_for_images(monkeypatch, v2=("failed", None))
    assert unknowns_of(client, cron_job(1))[0].startswith("not-judged: whether the next run of")
    assert "cannot pull the image report:2" in failure_of(client, cron_job(2)).message
    release(client, cron_job(1, "0 0 2 1 *"))
