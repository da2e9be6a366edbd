"""Goal: the plan of a Compose project speaks of services and keys, and its exit code obeys `--accept`."""

import json

from knarr import Cluster
from knarr.codec import yaml_dump
from knarr.compose.names import NAME
from knarr.compose.plan_terms import ProjectChange
from knarr.planning.report import Harm, PlanReport

from tests.support.clusters import KNARR, run
from tests.support.compose import search_path, write_files
from tests.support.polling import DEADLINE_SECONDS


def test_an_unchanged_project_changes_nothing_and_a_restart_is_one_brief_harm(tmp_path):
    def knarr(level, *arguments):
        worker = {"image": "app:1", "restart": "always", "healthcheck": {"test": "true"}, "environment": {"L": level}}
        write_files(tmp_path, {"compose.yaml": yaml_dump({"name": "blog", "services": {"my_worker": worker}})})
        variables = {"PATH": search_path(), "COMPOSE_FILE": str(tmp_path / "compose.yaml")}
        return run(KNARR, "--kubeconfig", cluster.kubeconfig, *arguments, **variables)

    with Cluster() as cluster:
        cluster.add_nodes(1)
        assert knarr("info", "compose", "up", "--watch=0").code == 0
        unchanged = knarr("info", "plan", "compose", "up")
        edited = knarr("debug", "plan", "compose", "up")
        accepted = knarr("debug", "plan", "compose", "up", "--accept=brief,operator", "-o", "json")
        mistyped = knarr("debug", "plan", "compose", "up", "--accept=breif")
    assert (unchanged.code, unchanged.out) == (0, "Plan for compose up: nothing changes.\n")
    assert edited.code == 2 and edited.out.startswith("Plan for compose up: 1 brief harm."), edited.out
    assert "update service my_worker: environment.L\n" in edited.out
    assert "Deployment" not in edited.out and "Service" not in edited.out
    assert accepted.code == 0
    assert [(each["kind"], each["impact"]) for each in json.loads(accepted.out)["harms"]] == [("Deployment", "brief")]
    assert (mistyped.code, mistyped.out) == (1, "") and 'cannot accept "breif"' in mistyped.err


def test_a_renamed_service_is_named_as_in_the_file_and_a_finished_task_may_leave(tmp_path):
    def knarr(services, *arguments):
        write_files(tmp_path, {"compose.yaml": yaml_dump({"name": "blog", "services": {"web": server} | services})})
        variables = {"PATH": search_path(), "COMPOSE_FILE": str(tmp_path / "compose.yaml")}
        return run(KNARR, "--kubeconfig", cluster.kubeconfig, *arguments, "compose", "up", "--watch=0", **variables)

    server = {"image": "web:1", "restart": "always", "healthcheck": {"test": "true"}}
    db = {"image": "db:1", "restart": "always", "scale": 0, "volumes": ["/data"]}
    task = {"image": "app:1", "restart": "no", "annotations": {"knarr.dev/exit-code": "0"}}
    with Cluster() as cluster:
        cluster.add_nodes(1)
        assert knarr({"db": db, "task": task}).code == 0
        cluster.client.wait("job/task", "condition=Complete", namespace="blog", timeout=DEADLINE_SECONDS)
        without_task = knarr({"db": db}, "plan")
        renamed = knarr({"store": db, "task": task}, "plan")
    assert without_task.code == 0 and "delete service task\n" in without_task.out, without_task.out
    cause = "no service uses it, and nothing is copied to the volume store-data, which starts empty"
    assert f"harm (data, data-hidden): volume db-data: {cause}" in " ".join(renamed.out.split())
    assert "delete pvc" not in renamed.err


def test_up_refuses_a_forgotten_file_and_its_plan_still_shows_what_would_be_lost(tmp_path):
    def knarr(*arguments):
        return run(KNARR, "--kubeconfig", cluster.kubeconfig, *arguments, "--watch=0", PATH=search_path())

    web = {"image": "web:1", "restart": "always", "healthcheck": {"test": "true"}}
    db = {"image": "db:1", "restart": "always", "scale": 0}
    parts = {"app.yaml": {"web": web}, "production.yaml": {"db": db}}
    write_files(tmp_path, {name: yaml_dump({"name": "blog", "services": each}) for name, each in parts.items()})
    compose = ("compose", "-f", str(tmp_path / "app.yaml"))
    with Cluster() as cluster:
        cluster.add_nodes(1)
        assert knarr(*compose, "-f", str(tmp_path / "production.yaml"), "up").code == 0
        refused = knarr(*compose, "up")
        planned = knarr("plan", *compose, "up")
        meant = knarr("plan", *compose, "up", "--remove-orphans")
    for each in (refused, planned):
        assert each.code == 1 and f"also read {tmp_path / 'production.yaml'}" in each.err, each.err
    assert "delete service db\n" in planned.out
    assert (meant.code, meant.out) == (2, planned.out)  # The name db is lost.


def test_a_lost_alias_does_not_read_as_a_deleted_service():
    service = {"kind": "Service", "metadata": {"name": "backend", "labels": {NAME: "api"}}, "spec": {}}
    message = "it is deleted, with its name"
    harm = Harm(type="address-lost", kind="Service", namespace="shop", name="backend", message=message)
    report = PlanReport(change="compose up", objects=(), workloads=(), harms=(harm,), assumptions=(), unread=())
    [reworded] = ProjectChange("shop", {"api": "api"}, [service]).reword(report).harms
    assert (reworded.name, reworded.message) == ("api", "it loses the name backend")
