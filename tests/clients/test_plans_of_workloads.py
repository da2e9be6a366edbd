"""Goal: a plan sees lost paths, missing images, and what a workload's next pod would lack, and is quiet otherwise.
Method: plans of one cluster with hollow nodes."""

import pytest
from knarr import Cluster

from tests.support import plans
from tests.support.polling import DEADLINE_SECONDS

CLAIM = plans.core(
    "PersistentVolumeClaim",
    "data",
    spec={"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}},
)
PASSWORD = {"env": [{"name": "P", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}]}
PRIORITY = plans.core("PriorityClass", "high", value=10) | {"apiVersion": "scheduling.k8s.io/v1"}


def mounting(name, source, path="/data", **fields):
    container = {"volumeMounts": [{"name": "v", "mountPath": path}]}
    return plans.deployment(name, container=container, volumes=[{"name": "v", **source}], **fields)


def files(path="/data"):
    return mounting("files", {"persistentVolumeClaim": {"claimName": "data"}}, path)


def database(name):
    made = plans.database(name, container={"volumeMounts": [{"name": "data", "mountPath": "/db"}]})
    made["spec"]["template"]["metadata"]["labels"]["role"] = "db"
    return made


def cron_job(name, **pod):
    template = plans.template(name, restartPolicy="Never", **pod)
    spec = {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": template}}}
    return plans.core("CronJob", name, spec=spec) | {"apiVersion": "batch/v1"}


@pytest.fixture(scope="module")
def client():
    with Cluster() as cluster:
        client = cluster.client
        cluster.add_nodes(2, cpu=4)
        secrets = [plans.core("Secret", name, stringData={"password": "x"}) for name in ("login", "registry", "spare")]
        client.apply([*secrets, CLAIM, PRIORITY, plans.core("ServiceAccount", "robot")])
        pod = {"serviceAccountName": "robot", "priorityClassName": "high", "imagePullSecrets": [{"name": "registry"}]}
        running = [
            plans.deployment("web", container=PASSWORD, **pod),
            files(),
            database("db"),
            mounting("notes", {"emptyDir": {}}),
            mounting("cached", {"emptyDir": {}}, "/var/cache/app"),
            mounting("local", {"hostPath": {"path": "/srv/local"}}),
        ]
        broken = cron_job("broken", container=PASSWORD, serviceAccountName="nobody")
        service = plans.service("db", selector={"role": "db"})
        client.apply([*running, cron_job("nightly", container=PASSWORD), broken, service])
        for each in running:
            client.wait(f"{each['kind'].lower()}/{each['metadata']['name']}", timeout=DEADLINE_SECONDS)
        yield client


def found(report, kind):
    return {each.name: each.message for each in (*report.harms, *report.unknowns) if each.type == kind}


def test_paths_that_lose_their_data_are_harms_and_doubtful_ones_unknown(client):
    report = client.plan_apply(
        [
            files("/var/data"),
            database("renamed"),
            mounting("notes", {"emptyDir": {}}, image="app:2"),
            mounting("cached", {"emptyDir": {}}, "/var/cache/app", image="app:2"),
        ]
    )
    assert {(each.type, each.name, each.impact) for each in report.harms} == {
        ("data-hidden", "files", "data"),
        ("data-hidden", "db", "data"),
    }
    assert "the volume data at /data" in found(report, "data-hidden")["files"]
    assert list(found(report, "data-at-risk")) == ["notes"]


def test_a_deadline_ends_a_running_pod_and_a_debug_pod_replaces_nothing(client):
    [pod] = [each for each in client.list("pods") if each["metadata"]["labels"]["app"] == "web"]
    limited = plans.core("Pod", pod["metadata"]["name"], spec={"activeDeadlineSeconds": 5})
    debug = plans.core("Pod", "debug", spec=plans.template("debug")["spec"])
    debug["metadata"]["labels"] = {"role": "db"}
    report = client.plan_apply([limited, debug])
    assert [(each.type, each.name) for each in report.harms] == [("pod-lost", pod["metadata"]["name"])]
    assert list(found(report, "ungated")) == ["debug"]


def test_a_pod_that_may_leave_its_host_directory_gets_no_all_clear(client):
    report = client.plan_apply(mounting("local", {"hostPath": {"path": "/srv/local"}}, image="app:2"))
    assert "/srv/local" in (found(report, "data-hidden") | found(report, "data-at-risk"))["local"]


def test_a_deleted_secret_keeps_those_from_starting_that_could_before(client):
    report = client.plan_delete(["secret/login", "secret/spare"])
    assert {each.name: each.message for each in report.harms} == {
        "web": "it could not start again: Secret login does not exist",
        "nightly": "its next run cannot start: Secret login does not exist",
    }


def test_a_deleted_class_and_an_edited_cron_job_are_seen(client):
    assert list(found(client.plan_delete(["priorityclass/high"]), "cannot-start")) == ["web"]
    assert list(found(client.plan_apply(cron_job("nightly", nodeSelector={"a": "b"})), "cannot-start")) == ["nightly"]


def test_a_deleted_pull_secret_is_unknown(client):
    report = client.plan_delete(["secret/registry"])
    assert (report.harms, list(found(report, "pull-secret"))) == ((), ["web"])


ALL = {"web", "files", "db", "notes", "cached", "local", "nightly"}
ENFORCED = {"metadata": {"name": "default", "labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}
RULES = {
    "a full quota": (plans.core("ResourceQuota", "q", spec={"hard": {"pods": "6"}}), {"nightly"}),
    "an overdrawn quota": (plans.core("ResourceQuota", "q", spec={"hard": {"requests.cpu": "500m"}}), ALL),
    "a LimitRange": (plans.core("LimitRange", "l", spec={"limits": [{"type": "Container", "min": {"cpu": "1"}}]}), ALL),
    "Pod Security": (plans.core("Namespace", "default") | ENFORCED, {"local"}),
}


@pytest.mark.parametrize("name", RULES)
def test_a_new_rule_is_tried_on_each_workload(client, name):
    rule, refused = RULES[name]
    assert found(client.plan_apply(rule), "cannot-start").keys() == refused


def test_a_taint_shuts_out_the_workloads_whose_volumes_are_there(client):
    name = client.get("pod/db-0").spec.nodeName
    report = client.plan_apply(plans.core("Node", name, spec={"taints": [{"key": "a", "effect": "NoSchedule"}]}))
    assert found(report, "cannot-start").keys() - {"files"} == {"db"}


def test_the_deletion_of_the_password_of_backups_is_a_harm(client):
    name = "knarr-volume-password-0123abcd"
    for each in (name, "other"):
        client.apply(plans.core("Secret", each, stringData={"password": "x"}), namespace="kube-system")
    report = client.plan_delete(f"secret/{name}", namespace="kube-system")
    assert "knarr volume password --saved" in found(report, "backups")[name]
    assert not client.plan_delete("secret/other", namespace="kube-system").harms


def test_a_lost_node_is_judged_with_its_volumes_and_backups(client):
    node = client.get("pod/db-0").spec.nodeName
    listing = plans.core("ConfigMap", "knarr-volume-backups", data={node: '{"location": "/backups"}'})
    client.apply(listing, namespace="kube-system")
    report = client.plan_lose(node)
    assert "holds the backups of all volumes in /backups" in found(report, "backups")[node]
    message = found(report, "stranded")[client.get("pvc/data-db-0").spec.volumeName]
    assert message.endswith("StatefulSet db has it at /db; it has no backup")
