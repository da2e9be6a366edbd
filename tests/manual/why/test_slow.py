"""Goal: `why` explains the faults that need real containers, or take minutes to show. Method: as in test_broken.py.
Only `tests/manual.sh why` runs these; it names the node's agent or kubelet in NODE_PID."""

import json
import os
import signal

import pytest

from tests.cluster.diagnosis.cases import CONTAINER_CASES, NOWHERE, PASSWORD
from tests.cluster.diagnosis.manifests import (
    SLEEP,
    claim,
    container,
    cron_job,
    deployment,
    item,
    job,
    mounting,
    pod,
    workload,
)
from tests.cluster.diagnosis.steps import create, explained, partly_explained, user_who_reads

CLASS = item("storage.k8s.io/v1", "StorageClass", "absent", provisioner="example.com/absent")
FILL = f"dd if=/dev/zero of=/files/data bs=1M count=5; {SLEEP}"


def is_knarr(client):
    return "knarr" in client.http.call("GET", "/version")["gitVersion"]


@pytest.fixture(scope="module", autouse=True)
def broken(client):
    create(client, "cron", cron_job("echo bucket is gone; exit 4"))
    create(client, "gone-pods", job("echo no such table; exit 5", restart="OnFailure", backoffLimit=1))
    create(client, "no-scheduler", pod(schedulerName="batch"))
    create(client, "no-provisioner", CLASS, claim("absent"))
    create(client, "held", item("v1", "Secret", "db", metadata={"finalizers": ["example.com/backup"]}))
    create(client, "gated", pod(readinessGates=[{"conditionType": "example.com/registered"}]))
    create(client, "evicted", pod(**mounting({"emptyDir": {"sizeLimit": "1Mi"}}, script=FILL)))
    create(client, "lost-node", deployment(), pod(container(), "leaving", terminationGracePeriodSeconds=1))
    client.delete("namespace/held")
    for name, case in CONTAINER_CASES.items():
        create(client, name, *case.objects)


@pytest.mark.parametrize("name", CONTAINER_CASES)
def test_the_cause_is_named(client, name):
    case = CONTAINER_CASES[name]
    diagnosis = explained(client, name, case.target, case.reasons, *case.texts, status=case.status)
    assert PASSWORD not in json.dumps(diagnosis.to_dict())


def test_a_namespace_has_one_finding_for_each_cause(client):
    [finding] = explained(
        client, "missing-secret", None, "MissingSecret", "Namespace missing-secret: 1 problem"
    ).findings
    assert finding.affected_counts == {"Deployment": 1, "Service": 1, "Pod": 2}
    explained(client, "readiness", "ingress/web", "ProbeFailed NoAddress")


def test_the_status_stands_in_for_what_the_user_may_not_read(client, kubeconfig):
    with user_who_reads(client, kubeconfig, "pods", "deployments") as user:
        partly_explained(user, "missing-secret", "deployment/web", "MissingSecret", "you may not get secrets")
        partly_explained(user, "missing-key", "pod/web", "MissingKey", "the node reports: couldn't find key pasword")
        partly_explained(user, "crash-loop", "deployment/web", "ContainerExited", "pods/log")
        partly_explained(user, "readiness", "pod/web", "ProbeFailed", "you may not list events")


def test_events_stand_in_for_a_secret_that_the_user_may_not_read(client, kubeconfig):
    with user_who_reads(client, kubeconfig, "pods", "events") as viewer:
        partly_explained(viewer, "missing-file", "pod/web", "MissingKey", "Secret db has no key tls.key")
        partly_explained(viewer, "missing-config-map", None, "MissingConfigMap", "ConfigMap settings does not exist")


def test_an_evicted_pod_says_which_limit_it_exceeded(client):
    if not is_knarr(client):
        pytest.skip("this kubelet does not watch the storage of pods")
    explained(client, "evicted", "pod/web", "Evicted", 'EmptyDir volume "files" exceeds the limit')


def test_a_cron_job_leads_to_the_log_of_its_last_run(client):
    explained(client, "cron", "cronjob/work", "ContainerExited", "its last finished run failed", "| bucket is gone")


def test_a_failed_job_without_pods_has_its_log_only_on_knarr(client):
    text = "| no such table" if is_knarr(client) else "run it with restartPolicy: Never"
    explained(client, "gone-pods", "job/work", "JobFailed", "BackoffLimitExceeded", text)


def test_what_no_controller_takes_up_becomes_an_error(client):
    explained(client, "no-scheduler", "pod/web", "NotScheduled", "the scheduler batch has not placed the pod")
    explained(client, None, "namespace/held", "Finalizer", "Secret waits for the finalizer example.com/backup")


def test_a_pod_that_waits_for_another_controller_names_it(client):
    explained(client, "no-provisioner", "pvc/data", "ClaimUnbound", "the provisioner example.com/absent", status="")
    explained(client, "gated", "pod/web", "ReadinessGate", "example.com/registered is not True", status="")


def test_a_repaired_stateful_set_waits_for_the_deletion_of_its_broken_pod(client):
    create(client, "repaired", workload("StatefulSet", **NOWHERE))
    explained(client, "repaired", "statefulset/web", "NodeSelectorMismatch")
    client.apply(workload("StatefulSet"), namespace="repaired")
    explained(client, "repaired", "sts/web", "NodeSelectorMismatch RolloutStuck", "knarr delete pod web-0 -n repaired")
    client.delete("pod/web-0", namespace="repaired")
    explained(client, "repaired", "sts/web", "", status="healthy")


def test_a_lost_node_explains_its_pods_and_one_that_does_not_terminate(client):
    explained(client, "lost-node", None, "", status="healthy")
    agent = int(os.environ["NODE_PID"])
    os.kill(agent, signal.SIGSTOP)
    try:
        client.delete("pod/leaving", namespace="lost-node")
        explained(
            client, "lost-node", "deployment/web", "NodeNotReady", "does not report its status", "stopped posting"
        )
        explained(client, "lost-node", "pod/leaving", "NodeNotReady", "a deleted pod stays until its node confirms")
        client.apply(pod(name="new"), namespace="lost-node")
        explained(client, "lost-node", "pod/new", "UntoleratedTaint NodeNotReady", "node.kubernetes.io/unreachable")
    finally:
        os.kill(agent, signal.SIGCONT)
