"""Goal: states that are intended or pass by themselves fail no verdict, and faults that last do so steadily. Method:
objects from memory."""

import pytest
from knarr.conventions.faults import is_lasting
from knarr.kits import clock

from tests.unit.diagnosis.fake_api import (
    READY,
    FakeApi,
    ago,
    api_group,
    container,
    event,
    node,
    owned_by,
    pod,
    service,
    stored,
    verdicts,
    waiting,
    workload,
)

IMPORTED_AT = clock.now()
TARGET = {"namespace": "team", "name": "web", "port": 1}
WEBHOOK = stored("ValidatingWebhookConfiguration", "h", webhooks=[{"name": "h", "clientConfig": {"service": TARGET}}])
INGRESS = stored(
    "Ingress",
    "web",
    {"defaultBackend": {"service": {"name": "web", "port": {"number": 1}}}},
    {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}},
)
BUDGET = stored("PodDisruptionBudget", "web", {"selector": {"matchLabels": {"app": "web"}}}, {"observedGeneration": 1})
PROBE = {"tcpSocket": {"port": 80}, "periodSeconds": 10, "failureThreshold": 3}


class Cluster(FakeApi):
    groups = (api_group("example.com", "Database"), api_group("metrics.k8s.io", "Usage"))


def lasting(*objects):
    diagnosis = Cluster(objects).why()
    assert not diagnosis.unchecked
    return [each.reason for each in diagnosis.findings if is_lasting(each)]


def aged(item, seconds):
    return item | {"metadata": item["metadata"] | {"creationTimestamp": ago(seconds)}}


def autoscaler(reason, seconds=3600):
    active = {"type": "ScalingActive", "status": "False", "reason": reason, "lastTransitionTime": ago(seconds)}
    target = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web"}
    return stored("HorizontalPodAutoscaler", "web", {"scaleTargetRef": target}, {"conditions": [active]})


def starting(**fields):
    return aged(pod(containers=[container(**fields)], state=waiting("ContainerCreating")), 5)


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
def test_a_parked_application_has_only_warnings(kind):
    diagnosis = Cluster([workload(kind, 0), service("web"), INGRESS, BUDGET, autoscaler("ScalingDisabled")]).why()
    assert diagnosis.status == "healthy" and "warning NoEndpoints" in verdicts(diagnosis)


def test_a_parked_webhook_still_rejects_requests():
    assert lasting(workload(replicas=0), service("web"), WEBHOOK) == ["WebhookDown"]


@pytest.mark.parametrize(
    "objects",
    [
        [workload(available=0)],
        [workload()],  # Its status is a moment older than the list of pods.
        [starting()],
        [starting(ports=[{"containerPort": 9090, "protocol": "TCP"}])],
    ],
)
def test_a_restart_of_all_pods_is_only_progressing(objects):
    unavailable = {"conditions": [{"type": "Available", "status": "False", "reason": "MissingEndpoints"}]}
    api = stored("APIService", "v1.shop", {"group": "shop", "version": "v1", "service": TARGET}, unavailable)
    assert Cluster([*objects, service("web"), INGRESS, WEBHOOK, api]).why().status == "progressing"


@pytest.mark.parametrize(("age", "expected"), [(5, []), (60, ["SelectorMismatch"])])
def test_a_service_may_be_created_before_its_workload(age, expected):
    assert lasting(aged(service("web"), age)) == expected


@pytest.mark.parametrize(("age", "expected"), [(20, []), (600, ["NoMetrics"])])
def test_an_autoscaler_may_wait_for_the_first_metrics_of_new_pods(age, expected):
    assert lasting(autoscaler("FailedGetResourceMetric", age)) == expected


@pytest.mark.parametrize(("is_stopping", "expected"), [(True, []), (False, ["HostPortInUse"])])
def test_a_new_pod_may_wait_for_the_place_of_its_predecessor(is_stopping, expected):
    owner = owned_by("ReplicaSet", "web")
    old = pod("old", metadata=owner | ({"deletionTimestamp": ago(-20)} if is_stopping else {}))
    verdict = {"type": "PodScheduled", "status": "False", "message": "1 node(s) didn't have free ports"}
    new = aged(pod(metadata=owner, nodeName=""), 10) | {"status": {"phase": "Pending", "conditions": [verdict]}}
    assert lasting(old, new) == expected


@pytest.mark.parametrize(
    ("has_started", "unready_seconds", "expected"), [(False, 400, []), (True, 400, []), (True, 60, ["ProbeFailed"])]
)
def test_a_slow_starter_gets_the_time_of_its_startup_probe_until_it_was_ready(has_started, unready_seconds, expected):
    slow = container(startupProbe=PROBE | {"failureThreshold": 60}, readinessProbe=PROBE)
    made = pod(containers=[slow], state={"running": {"startedAt": ago(390)}})
    made["status"]["containerStatuses"][0]["started"] = has_started
    made["status"]["conditions"] = [{"type": "Ready", "status": "False", "lastTransitionTime": ago(unready_seconds)}]
    assert lasting(made, event("e", "Unhealthy", "Readiness probe failed", "c")) == expected


def database(conditions, age=3600):
    return aged(stored("Database", "db", status={"conditions": conditions}), age)


def spare_service():
    made = service("web")
    made["metadata"] |= owned_by("Database", "db")
    made["metadata"]["ownerReferences"][0]["apiVersion"] = "example.com/v1"
    return made


NOT_READY = [{"type": "Ready", "status": "False"}]


@pytest.mark.parametrize(
    ("owner", "expected"),
    [
        (database(READY), ["warning SelectorMismatch"]),
        (database(NOT_READY, 15), ["progressing SelectorMismatch", "progressing Condition"]),
        (database(NOT_READY), ["error SelectorMismatch", "error Condition"]),
    ],
)
def test_an_operators_service_is_judged_by_its_owner_and_is_not_to_be_edited(owner, expected):
    diagnosis = Cluster([owner, spare_service()]).why()
    assert verdicts(diagnosis) == expected and "its operator decides" in diagnosis.findings[0].hint


def test_a_new_spare_service_does_not_keep_its_healthy_owner_progressing():
    assert Cluster([database(READY), aged(spare_service(), 1)]).why().status == "healthy"


def test_a_service_that_gets_requests_is_not_spare():
    assert lasting(database(READY), spare_service(), INGRESS) == ["SelectorMismatch"]


@pytest.mark.parametrize(
    ("item", "expected"),
    [
        (database(None), []),
        (database([{"type": "Succeeded", "status": "Unknown", "lastTransitionTime": ago(3600)}]), []),
        (database([{"type": "Stalled", "status": "True"}], 15), ["Condition"]),
    ],
)
def test_a_custom_object_fails_only_by_what_it_reports(item, expected):
    assert lasting(item) == expected


@pytest.mark.parametrize(
    ("reason", "restarts", "lasted", "running", "is_fault"),
    [
        ("OOMKilled", 1, 70, 30, False),
        ("OOMKilled", 2, 70, 69, True),
        ("OOMKilled", 5, 1500, 1400, True),
        ("OOMKilled", 5, 70, 200, False),  # It has recovered.
        ("OOMKilled", 5, 86_400, 30, False),
        ("Error", 2, 70, 30, True),
        ("Error", 2, 1, 30, False),  # It has waited for its database.
        ("Error", 3, 1, 30, True),
        ("Error", 3, 1, 150, False),
        ("Unknown", 3, 200, 30, False),  # Its host has restarted.
    ],
)
def test_a_series_of_crashes_is_an_error_between_them_until_it_is_over(reason, restarts, lasted, running, is_fault):
    last = {"reason": reason, "exitCode": 1, "startedAt": ago(running + lasted), "finishedAt": ago(running)}
    made = pod()
    made["status"]["containerStatuses"][0] |= {
        "restartCount": restarts,
        "state": {"running": {"startedAt": ago(running)}},
        "lastState": {"terminated": last},
    }
    assert bool(lasting(made)) == is_fault


@pytest.mark.parametrize(
    ("ages", "replicas", "expected"),
    [((30, 60, 90), 1, ["PodsKeepFailing"]), ((30, 60), 1, []), ((30, 60, 90), 3, []), ((30, 4000, 5000), 1, [])],
)
def test_evicted_pods_are_a_fault_once_their_replacements_keep_failing(ages, replicas, expected):
    owner = owned_by("StatefulSet", "web")
    evicted = {"status": {"phase": "Failed", "reason": "Evicted"}}
    failed = [aged(pod(f"old-{age}", metadata=owner), age) | evicted for age in ages]
    running = [pod(f"web-{number}", metadata=owner) for number in range(replicas)]
    assert lasting(workload("StatefulSet", replicas), *failed, *running) == expected


@pytest.mark.parametrize(
    ("log", "age", "severity"),
    [("nc: bad address 'db'", 30, "progressing"), ("nc: bad address 'db'", 100, "error"), ("busy", 100, "progressing")],
)
def test_an_init_container_waits_in_vain_for_a_host_without_a_service(log, age, severity):
    made = pod(initContainers=[container() | {"name": "wait"}], state=waiting("PodInitializing"))
    init = {"name": "wait", "state": {"running": {"startedAt": ago(age)}}, "restartCount": 0}
    made["status"] |= {"phase": "Pending", "initContainerStatuses": [init]}
    assert verdicts(Cluster([made], log).why()) == [f"{severity} Initializing"]


@pytest.mark.parametrize(("ready_seconds", "severity"), [(5, "progressing"), (100, "error")])
def test_a_node_that_is_back_has_time_to_report_its_pods(ready_seconds, severity):
    back = node("n") | {"status": {"conditions": [READY[0] | {"lastTransitionTime": ago(ready_seconds)}]}}
    marked = pod()
    marked["status"]["conditions"] = [
        {"type": "ContainersReady", "status": "True"},
        {"type": "Ready", "status": "False", "lastTransitionTime": ago(200)},
    ]
    diagnosis = Cluster([back, marked, event("e", "NodeNotReady", "Node is not ready")]).why()
    assert verdicts(diagnosis) == [f"{severity} NodeNotReady"]
