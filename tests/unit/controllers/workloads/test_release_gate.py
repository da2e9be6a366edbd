"""Goal: the controllers give a release's gate to the pods of its template and to no others, and drain the old pods.

Method: a real server with two Nodes. The test plays their agents, on which one port never answers.
"""

import itertools

import pytest
from knarr import Cluster
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.resources import DAEMON_SETS, DEPLOYMENTS, NODES, PODS, STATEFUL_SETS
from knarr.client.wire import Blocking, finish
from knarr.conventions.release_gate import ANSWERING, DRAIN, GATE, Check, gate_annotation, has_answered, parse_gate
from knarr.kits.objects import annotations_of, condition, is_condition_true, is_terminating, name_of

from tests.support.polling import eventually

CLOSED = 8001
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def http():
    with Cluster(controllers=("deployment", "replicaset", "statefulset", "daemonset", "serviceaccount")) as cluster:
        client = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
        for name in "ab":
            finish(client.create(NODES, {"metadata": {"name": name}, "status": {"allocatable": {"pods": "99"}}}))
        yield client


class Workload:
    """Begins with two pods."""

    def __init__(self, http, resource):
        self._http = http
        self._resource = resource
        self._name = f"web-{next(NUMBERS)}"
        self.stopped = []  # the pods, as their agents saw them at their deletion
        labels = {"app": self._name}
        template = {"metadata": {"labels": labels}, "spec": pod_spec("v1")}
        spec = {"selector": {"matchLabels": labels}, "template": template}
        spec |= {} if resource is DAEMON_SETS else {"replicas": 2}
        finish(http.create(resource, {"metadata": {"name": self._name}, "spec": spec}, "default"))
        self.await_version("v1")

    def change(self, version, port=None, **spec):
        body = {"spec": {"template": {"spec": pod_spec(version)}, **spec}}
        if port:
            path = self._resource.path("default", self._name)
            stored = finish(self._http.call("PATCH", path, {"dryRun": "All"}, body, "application/merge-patch+json"))
            body["metadata"] = {"annotations": gate_annotation(stored["spec"]["template"], [Check(port)])}
        finish(self._http.patch(self._resource, self._name, body, "default"))

    def pods(self, version=""):
        pods = finish(self._http.list(PODS, "default", label_selector=f"app={self._name}"))["items"]
        return [pod for pod in pods if pod["spec"]["containers"][0]["image"].endswith(version)]

    def _play_agents(self):
        for pod in self.pods():
            if is_terminating(pod):
                self.stopped.append(pod)
                finish(self._http.delete(PODS, name_of(pod), "default", grace_period=0))
            elif pod["spec"].get("nodeName") and not is_condition_true(pod, "Ready"):
                gate = parse_gate(annotations_of(pod).get(GATE))
                status = str(not gate or gate.checks[0].port != CLOSED)
                conditions = [{"type": kind, "status": status} for kind in ["Ready", *[ANSWERING] * bool(gate)]]
                body = {"status": {"phase": "Running", "conditions": conditions}}
                finish(self._http.patch(PODS, name_of(pod), body, "default", subresource="status"))

    def await_version(self, version, count=2):
        def is_done():
            self._play_agents()
            pods = self.pods()
            are_ready = all(is_condition_true(pod, "Ready") for pod in pods)
            return len(pods) == count and pods == self.pods(version) and are_ready

        eventually(is_done)
        eventually(lambda: GATE not in annotations_of(finish(self._http.get(self._resource, self._name, "default"))))

    def await_held_pod(self):
        eventually(lambda: self._play_agents() or any(condition(pod, ANSWERING, "False") for pod in self.pods()))


def pod_spec(version):
    return {"containers": [{"name": "web", "image": f"web:{version}"}], "tolerations": [{"operator": "Exists"}]}


@pytest.fixture(params=[DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS], ids=lambda each: each.kind)
def web(http, request):
    return Workload(http, request.param)


def test_a_held_release_goes_on_when_its_gate_is_corrected(web):
    web.change("v2", CLOSED)
    web.await_held_pod()
    assert any(is_condition_true(pod, "Ready") and not is_terminating(pod) for pod in web.pods("v1"))
    web.change("v2", 8000)
    web.await_version("v2")
    assert all(map(has_answered, web.pods()))
    assert [DRAIN in annotations_of(pod) for pod in web.stopped] == [True, True]


@pytest.mark.parametrize("count", [1, 4])
@pytest.mark.parametrize("resource", [DEPLOYMENTS, STATEFUL_SETS], ids=lambda each: each.kind)
def test_a_release_that_also_scales_starts_no_old_pod_and_drains_the_surplus(http, resource, count):
    web = Workload(http, resource)
    web.change("v2", 8000, replicas=count)
    web.await_version("v2", count)
    assert all(map(has_answered, web.pods()))
    is_last_pod_drained = count > 1 or resource is DEPLOYMENTS  # A StatefulSet's only pod has no successor yet.
    assert [DRAIN in annotations_of(pod) for pod in web.stopped] == [True, is_last_pod_drained]


@pytest.mark.parametrize("resource", [DEPLOYMENTS, STATEFUL_SETS], ids=lambda each: each.kind)
def test_a_release_that_only_scales_gates_new_pods_and_drains_the_surplus(http, resource):
    web = Workload(http, resource)
    web.change("v1", 8000, replicas=3)
    web.await_version("v1", 3)
    assert sorted(map(has_answered, web.pods())) == [False, False, True]
    web.change("v1", 8000, replicas=1)
    web.await_version("v1", 1)
    assert [DRAIN in annotations_of(pod) for pod in web.stopped] == [True, True]


@pytest.mark.parametrize("version", ["v1", "v3"])
def test_a_plain_apply_replaces_a_held_release_without_gate_or_drain(web, version):
    web.change("v2", CLOSED)
    web.await_held_pod()
    web.stopped.clear()
    web.change(version)
    web.await_version(version)
    assert not any(GATE in annotations_of(pod) for pod in web.pods())
    assert not any(DRAIN in annotations_of(pod) for pod in web.stopped)
    assert not any(map(has_answered, web.stopped))
