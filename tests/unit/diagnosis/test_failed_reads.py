"""Goal: no failed request leaves `why` healthy, and neither a limit nor a reported fault counts as a failed request.
Method: a healthy application with most kinds, from memory; each of its requests fails in turn."""

import json
from unittest.mock import AsyncMock

import pytest
from knarr.client import resources
from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, ServerTimeout, TooManyRequests
from knarr.client.protocol import Resource
from knarr.client.wire import finish
from knarr.conventions.planned_stops import STOPPED_AT
from knarr.diagnosis import diagnose, diagnose_all
from knarr.kits import clock

from tests.unit.diagnosis.fake_api import (
    NAMESPACE,
    READY,
    FakeApi,
    ago,
    api_group,
    claim_volume,
    container,
    exited,
    node,
    owned_by,
    pod,
    service,
    stored,
    verdicts,
    workload,
)
from tests.unit.diagnosis.test_certificates import GOOD, gateway, ingress, secret
from tests.unit.diagnosis.test_false_alarms import spare_service

IMPORTED_AT = clock.now()
TROUBLE = "this request has failed"
FAILURES = [
    ApiError(500, "InternalError", TROUBLE),
    TooManyRequests(429, "TooManyRequests", TROUBLE),
    ServerTimeout(504, "Timeout", TROUBLE),
    ConnectionFailed(TROUBLE),  # also the client's own timeout
]
FACTS = {"listeners": [["TCP", "0.0.0.0", 80]], "redirects": False, "oldImages": [], "sources": {}, "missing": []}


def real_pod(name="p", **fields):
    made = pod(name, **fields)
    made["status"]["containerStatuses"][0]["containerID"] = "containerd://1"
    return made


def application():
    env = [
        {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}},
        {"name": "DB_HOST", "value": "web"},
    ]
    app = container(env=env, volumeMounts=[{"name": "data", "mountPath": "/data"}])
    spec = {"containers": [app], "volumes": [claim_volume("data")], "serviceAccountName": "web"}
    web = real_pod(metadata=owned_by("ReplicaSet", "web"), priorityClassName="high", **spec)
    restarted = {"restartCount": 1, "lastState": {"terminated": {"exitCode": 1, "finishedAt": ago(60)}}}
    web["status"]["containerStatuses"][0] |= restarted
    spare = spare_service()
    spare["metadata"] |= {"name": "spare", "uid": "spare"}
    spare["spec"]["selector"] = {"role": "replica"}
    template = {"spec": {"template": {"spec": spec}}}
    labels = {"labels": {"kubernetes.io/service-name": "web"}}
    replica_set = stored("ReplicaSet", "web", metadata=owned_by("Deployment", "web") | {"labels": {"app": "web"}})
    return [
        *(workload(), replica_set, web, service("web")),
        stored("EndpointSlice", "web", metadata=labels, addressType="IPv4", endpoints=[{}]),
        *(ingress(), gateway(), secret(GOOD), stored("Secret", "db", data={"password": ""})),
        *(stored("ServiceAccount", "web"), stored("PriorityClass", "high")),
        stored("PersistentVolumeClaim", "data", {"volumeName": "v"}, {"phase": "Bound"}),
        stored("PersistentVolume", "v", status={"phase": "Bound"}),
        stored("CronJob", "dump", {"schedule": "@daily", "jobTemplate": template}, {"lastSuccessfulTime": ago(0)}),
        *(stored("Database", "db", status={"conditions": READY}), spare),
    ]


class Cluster(FakeApi):
    """failing: whether a request fails, given its number and its path."""

    groups = (api_group("example.com", "Database"), api_group("gateway.networking.k8s.io", "Gateway"))

    def __init__(self, objects, failing=lambda _number, _path: False, error=FAILURES[0]):
        super().__init__(objects)
        self.failing, self.error, self.paths = failing, error, []

    async def request(self, method, path, params=None, **options):
        self.paths.append(path)
        if self.failing(len(self.paths) - 1, path):
            raise self.error
        if path.endswith("pod-facts"):
            return json.dumps({each["metadata"]["uid"]: FACTS for each in self.of("pods")})
        return await super().request(method, path, params, **options)


def of_object(resource, name):
    return lambda api: finish(diagnose(api, resource, name, NAMESPACE))


COMMANDS = {
    "-A": lambda api: finish(diagnose_all(api)),
    "-n": lambda api: finish(diagnose_all(api, NAMESPACE)),
    "namespace": of_object(resources.NAMESPACES, NAMESPACE),
    "node": of_object(resources.NODES, "n"),
    "deployment": of_object(resources.DEPLOYMENTS, "web"),
    "pod": of_object(resources.PODS, "p"),
    "service": of_object(resources.SERVICES, "web"),
    "ingress": of_object(resources.INGRESSES, "web"),
    "gateway": of_object(Resource("gateway.networking.k8s.io", "v1", "gateways", "Gateway"), "web"),
    "claim": of_object(resources.PERSISTENT_VOLUME_CLAIMS, "data"),
    "cronjob": of_object(resources.CRON_JOBS, "dump"),
    "custom": of_object(Resource("example.com", "v1", "databases", "Database"), "db"),
}


@pytest.mark.parametrize("error", FAILURES, ids=lambda each: type(each).__name__)
@pytest.mark.parametrize("command", COMMANDS)
def test_each_failed_request_is_reported(command, error):
    objects, why = application(), COMMANDS[command]
    healthy = Cluster(objects)
    assert why(healthy).status == "healthy"
    for number, path in enumerate(healthy.paths):
        try:
            diagnosis = why(Cluster(objects, lambda each, _, number=number: each == number, error))
        except ApiError as raised:  # Nothing could be read, so the command fails with this message.
            assert TROUBLE in raised.message and number <= 2, path
        else:
            assert diagnosis.status != "healthy", path
            assert any(each.startswith("cannot ") and TROUBLE in each for each in diagnosis.unchecked), path


def test_a_server_that_stops_responding_ends_the_diagnosis():
    api = Cluster(application(), lambda number, _: number >= 5, ConnectionFailed(TROUBLE))
    with pytest.raises(ConnectionFailed, match=f"cannot read .*: {TROUBLE}"):
        api.why()
    assert len(api.paths) == 7


def test_a_denial_is_reported_when_a_check_needs_what_an_earlier_one_could_do_without():
    needs = {"containers": [container(envFrom=[{"secretRef": {"name": "web"}}])]}
    api = Cluster([pod(**needs), ingress()], lambda _, path: "secrets" in path, Forbidden(403, "Forbidden", "no"))
    assert api.why().unchecked == ("you may not get secrets in namespace team",)


def test_the_limits_of_a_large_cluster_are_notes(monkeypatch):
    monkeypatch.setattr("knarr.diagnosis.run.disagreement_causes", AsyncMock(return_value=[]))
    names = [f"n{number}" for number in range(110)]
    metrics = [container(ports=[{"containerPort": 9090, "protocol": "TCP"}])]
    pods = [real_pod(each, containers=metrics, nodeName=each) for each in names]
    for each in pods:
        each["status"]["containerStatuses"][0] |= {
            "restartCount": 1,
            "lastState": {"terminated": {"exitCode": names.index(each["metadata"]["name"]), "finishedAt": ago(60)}},
        }
    web = [each for each in application() if each["kind"] == "EndpointSlice"]
    diagnosis = Cluster([*map(node, names), *pods, service("web"), *web]).why()
    assert diagnosis.status == "healthy"
    assert [each.split()[:3] for each in diagnosis.notes] == [["only", "the", "first"], ["only", "some", "nodes"]]


def test_a_node_that_is_down_is_not_also_unchecked():
    down = node("down") | {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
    api = Cluster([down, real_pod(nodeName="down")], lambda _, path: path.endswith("pod-facts"))
    assert (verdicts(api.why()), api.why().unchecked) == (["error NodeNotReady"], ())


def test_a_node_that_restarts_on_purpose_is_not_asked():
    stopped = node("n")
    stopped["metadata"]["annotations"][STOPPED_AT] = ago(5)
    api = Cluster([*application(), stopped], lambda _, path: path.endswith(("pod-facts", "/log")))
    assert api.why().status == "healthy"


def test_the_log_of_a_reported_fault_is_not_also_unchecked():
    diagnosis = Cluster([pod(state=exited(1))], lambda _, path: path.endswith("/log")).why()
    assert (verdicts(diagnosis), diagnosis.unchecked) == (["error ContainerExited"], ())
    assert TROUBLE in diagnosis.notes[0]


def test_an_unavailable_api_is_unchecked_only_where_it_is_no_finding():
    status = {"conditions": [{"type": "Available", "status": "False"}]}
    api_service = stored("APIService", "v1.shop", {"group": "shop", "version": "v1"}, status)
    api = Cluster([api_service], lambda _, path: path.startswith("/apis/shop"))
    api.groups = [api_group("shop", "Order", "Stale")]
    assert (verdicts(api.why()), api.why().unchecked) == (["error APIUnavailable"], ())
    assert "the API shop/v1 is unavailable" in COMMANDS["-n"](api).unchecked
