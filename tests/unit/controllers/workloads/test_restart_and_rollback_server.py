"""Goal: a real server accepts the restart and the rollback from their own accounts, and warns of useless annotations.

Method: a cluster with hollow nodes, in which these two controllers run apart, with the roles that the server creates.
"""

import asyncio
import contextlib

import pytest
from knarr import Cluster
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.resources import CONFIG_MAPS, DEPLOYMENTS, SECRETS, STATEFUL_SETS
from knarr.client.rollouts import RolloutFailed, standing_rollback
from knarr.client.wire import Blocking, finish
from knarr.controllers.runtime.main import RunConfig, serve
from knarr.conventions import rollouts

from tests.support.polling import eventually
from tests.unit.controllers.workloads.rollout_world import workload

BOTH = {rollouts.RESTART_ON_CHANGE: "true", rollouts.ROLLBACK_ON_FAILURE: "true"}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(controllers=("deployment", "replicaset", "serviceaccount", "node_lifecycle")) as made:
        made.add_nodes(1)
        yield made


@contextlib.contextmanager
def running_apart(cluster, controllers=("restart_on_change", "rollback")):
    stop = asyncio.Event()
    loop = cluster._running()[1]
    config = RunConfig(kubeconfig=cluster.kubeconfig, controllers=controllers)
    serving = asyncio.run_coroutine_threadsafe(serve(config, stop), loop)
    try:
        yield
    finally:
        loop.call_soon_threadsafe(stop.set)
        serving.result()


def manifest(annotations, kind="Deployment"):
    item = workload(annotations, sources=[{"secretRef": {"name": "db"}}]) | {"apiVersion": "apps/v1", "kind": kind}
    item["metadata"]["namespace"] = "default"
    del item["spec"]["progressDeadlineSeconds"]
    return item


def test_a_restart_and_a_rollback(cluster, monkeypatch):
    monkeypatch.setattr("knarr.controllers.workloads.restart_on_change.QUIET_SECONDS", 0)
    monkeypatch.setattr("knarr.controllers.workloads._restart.hold.HOLD_SECONDS", 0)
    http = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())

    def web():
        return finish(http.get(DEPLOYMENTS, "web", "default"))

    def records():
        return finish(http.list(SECRETS, "kube-system", field_selector="type=knarr.dev/restart-record"))["items"]

    finish(http.create(SECRETS, {"metadata": {"name": "db"}, "stringData": {"password": "1"}}, "default"))
    finish(http.create(DEPLOYMENTS, manifest(BOTH), "default"))
    cluster.client.wait("deployment/web", timeout=120)
    with running_apart(cluster):
        eventually(records)
    finish(http.patch(SECRETS, "db", {"stringData": {"password": "2"}}, "default"))
    with running_apart(cluster):
        eventually(lambda: web()["metadata"]["generation"] == 2)
        cluster.client.wait("deployment/web", timeout=120)
        good = web()["spec"]["template"]
        assert good["metadata"]["annotations"][rollouts.RESTARTED].endswith("Secret db changed")

        bad = {"progressDeadlineSeconds": 1, "template": {"spec": {"nodeSelector": {"no": "node"}}}}
        finish(http.patch(DEPLOYMENTS, "web", {"spec": bad}, "default"))
        eventually(lambda: standing_rollback(web()))
        assert web()["spec"]["template"] == good
        assert {"knarr-restart", "knarr-rollback"} <= {each["manager"] for each in web()["metadata"]["managedFields"]}
        with pytest.raises(RolloutFailed, match="rolled back to revision 2"):
            cluster.client.wait("deployment/web", timeout=120)

        finish(http.delete(DEPLOYMENTS, "web", "default"))
        eventually(lambda: not records())


@pytest.mark.parametrize(
    ("resource", "annotations", "in_template", "problem"),
    [
        (DEPLOYMENTS, BOTH | {rollouts.ROLLBACK_ON_FAILURE: "false"}, {}, None),
        (DEPLOYMENTS, {rollouts.RESTART_ON_CHANGE: "True"}, {}, rollouts.INVALID_VALUE),
        (DEPLOYMENTS, {rollouts.ROLLBACK_ON_FAILURE: ""}, {}, rollouts.INVALID_VALUE),
        (DEPLOYMENTS, {}, {rollouts.RESTART_ON_CHANGE: "true"}, rollouts.WRONG_PLACE),
        (STATEFUL_SETS, BOTH, {}, rollouts.WRONG_KIND),
    ],
)
def test_an_annotation_without_effect_gets_a_warning(cluster, resource, annotations, in_template, problem):
    http = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
    item = manifest(annotations, resource.kind)
    item["metadata"]["name"] = "dry"
    item["spec"]["template"]["metadata"]["annotations"] = in_template
    finish(http.call("POST", resource.path("default"), {"dryRun": "All"}, item))
    assert [each.partition("]: ")[2] for each in http.transport.warnings()] == ([problem] if problem else [])


@pytest.mark.parametrize("resource", [CONFIG_MAPS, SECRETS])
def test_the_annotation_on_the_configuration_gets_a_warning(cluster, resource):
    http = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
    metadata = {"name": "dry", "annotations": {rollouts.RESTART_ON_CHANGE: "true"}}
    item = {"apiVersion": "v1", "kind": resource.kind, "metadata": metadata}
    finish(http.call("POST", resource.path("default"), {"dryRun": "All"}, item))
    assert [each.partition("]: ")[2] for each in http.transport.warnings()] == [rollouts.WRONG_OBJECT]
