"""Goal: rollouts, deletions, field ownership and changes of nodes work as docs/guides/python.md says.
Method: a `Cluster`."""

import asyncio
import math
from datetime import UTC, datetime

import pytest
import yaml
from knarr import Client, Cluster
from knarr.client import Conflict, Forbidden
from knarr.sdk.client import RolloutFailed, WaitTimeout
from knarr.types import Deployment

from tests.support.polling import DEADLINE_SECONDS
from tests.unit.sdk.test_client import pod


@pytest.fixture
def client(knarr_cluster):
    """In a namespace that was created a moment ago."""
    with Client.sync(knarr_cluster.kubeconfig) as made:
        namespace = made.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"generateName": "writing-"}})
        made.namespace = namespace.metadata.name
        yield made
        made.delete(namespace)


def workload(kind):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": pod("")["spec"]}
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "web"}, "spec": spec}


def secret(name, **labels):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "labels": labels}}


@pytest.mark.parametrize("verb", ["create", "apply"])
def test_a_pod_waits_only_for_the_default_service_account(client, verb):
    assert getattr(client, verb)(pod("a")).spec.serviceAccountName == "default"
    with pytest.raises(Forbidden, match='"other" not found'):
        client.create(pod("b") | {"spec": pod("")["spec"] | {"serviceAccountName": "other"}})


def test_a_wait_for_an_account_that_nothing_creates_names_the_controller(monkeypatch, caplog):
    monkeypatch.setattr("knarr.sdk.writing._SILENT_SECONDS", 0)
    monkeypatch.setattr("knarr.sdk.writing._PREREQUISITE_SECONDS", 0.1)
    with Cluster(controllers=()) as cluster:
        cluster.client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}})
        with pytest.raises(Forbidden, match="ServiceAccount controller"):
            cluster.client.create(pod("a"), namespace="new")
    assert caplog.text.count("ServiceAccount controller") == 1


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_a_wait_for_a_workload_ends_with_its_rollout(client, kind):
    status = client.wait(client.create(workload(kind)), timeout=DEADLINE_SECONDS).status
    assert status.get("readyReplicas") or status.numberReady


def test_an_update_whose_pod_fits_no_node_is_no_rollout(client):
    web = client.wait(client.create(workload("Deployment")), timeout=DEADLINE_SECONDS)
    client.patch(web, {"spec": {"template": {"spec": {"nodeSelector": {"no": "where"}}}}})
    client.wait(web, "jsonpath={.status.replicas}=2", timeout=DEADLINE_SECONDS)
    with pytest.raises(WaitTimeout, match="no rollout within 0 s: 1 old replicas"):
        client.wait(Deployment, "rollout", name="web", timeout=0)
    with pytest.raises(WaitTimeout, match=r"its conditions are .*Available=True"):
        client.wait(web, "condition=Ready", timeout=0)
    client.patch(web, {"spec": {"progressDeadlineSeconds": 1}})
    with pytest.raises(RolloutFailed, match="progress deadline"):
        client.wait(web, "rollout", timeout=DEADLINE_SECONDS)


def test_apply_takes_over_fields_unless_force_is_off(client):
    client.create(secret("a", owner="other"))
    with pytest.raises(Conflict):
        client.apply(secret("a", owner="me"), force=False)
    assert client.apply(secret("a", owner="me")).metadata.labels.owner == "me"


@pytest.mark.filterwarnings("error::UserWarning")
def test_apply_warns_when_it_takes_replicas_from_an_autoscaler(client):
    def autoscale(name):
        target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
        hpa = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": f"of-{name}"}}
        client.create(hpa | {"spec": {"scaleTargetRef": target, "maxReplicas": 9}})

    def apply_after_scaling(replicas):
        client.scale(web, 3)
        return client.apply(web | {"spec": web["spec"] | {"replicas": replicas}}).spec.get("replicas")

    web = workload("Deployment")
    client.create(web)
    autoscale("other")
    assert apply_after_scaling(2) == 2
    autoscale("web")
    assert apply_after_scaling(3) == 3
    with pytest.warns(UserWarning, match="to 2, although the autoscaler of-web manages") as caught:
        assert apply_after_scaling(2) == 2
    assert [each.filename for each in caught] == [__file__]
    assert apply_after_scaling(0) == 0  # This is the way to pause an autoscaler.


@pytest.mark.parametrize("form", [list, yaml.dump_all, lambda items: {"kind": "List", "items": items}])
def test_delete_takes_what_apply_takes(client, form):
    manifest = form([secret("a"), secret("b")])
    client.apply([manifest, secret("c")])
    client.delete(manifest)
    assert [each.metadata.name for each in client.list("secrets")] == ["c"]


def test_delete_collection_deletes_only_the_selection(client):
    client.create([secret("a", app="web"), secret("b"), secret("c")])
    assert sorted(client.delete_collection("secrets", all=True, dry_run=True)) == ["a", "b", "c"]
    assert client.delete_collection("secrets", fields={"metadata.name": "a,"}) == []
    assert client.delete_collection("secrets", labels={"app": "web"}) == ["a"]
    assert client.delete_collection("secrets", fields={"metadata.name": "b"}) == ["b"]
    assert client.delete_collection("secrets", all=True) == ["c"]


async def test_a_node_is_cordoned_and_concurrent_taints_are_all_kept(knarr_cluster):
    async with Client(knarr_cluster.kubeconfig) as client:
        node = (await client.list("nodes"))[0]

        async def taints():
            found = (await client.get(node)).spec.get("taints", [])
            return sorted((each.key, each.value) for each in found if "/" not in each.key)

        await client.cordon(node.metadata.name)
        assert (await client.get(node)).spec.unschedulable
        await client.uncordon(node)
        assert "unschedulable" not in (await client.get(node)).spec
        await asyncio.gather(*(client.taint(node, f"{key}=1:NoSchedule") for key in "abc"))
        await client.taint(node, "a=2:NoSchedule")
        await client.untaint(node, "b:NoExecute")
        assert await taints() == [("a", "2"), ("b", "1"), ("c", "1")]
        await asyncio.gather(*(client.untaint(node, each) for each in ("a", "b:NoSchedule", "c")))
        assert await taints() == []


@pytest.mark.parametrize(
    "delete", [lambda client: client.delete("job/web"), lambda client: client.delete_collection("jobs", all=True)]
)
def test_deleting_a_job_ends_its_pods(client, delete):
    template = {"spec": pod("")["spec"] | {"restartPolicy": "Never"}}
    client.create(
        {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "web"}, "spec": {"template": template}}
    )
    running = next(client.watch("pods", timeout=DEADLINE_SECONDS)).object
    delete(client)
    client.wait(running, "delete", timeout=DEADLINE_SECONDS)
    assert client.list("pods") == []


@pytest.mark.parametrize("value", [datetime.now(UTC), b"x", {"x"}, math.nan])
def test_an_unsupported_value_is_refused_with_its_field(client, value):
    item = pod("a")
    item["spec"] = {"containers": [{"name": "c", "args": ["x", value]}]}
    for write in (client.create, client.apply, client.update, lambda body: client.patch("pod/a", body)):
        with pytest.raises((TypeError, ValueError), match=r"^spec\.containers\[0\]\.args\[1\]: .* JSON"):
            write(item)


def test_the_sync_client_reads_a_page_only_when_it_is_needed(client, monkeypatch):
    client.create([secret(name) for name in "abc"])
    http, requests = client._client.http, []
    read = http._list_page
    monkeypatch.setattr(http, "_list_page", lambda *arguments: requests.append(arguments) or read(*arguments))
    assert [(each.metadata.name, len(requests)) for each in client.iter_list("secrets", page=2)] == [
        ("a", 1),
        ("b", 1),
        ("c", 2),
    ]
    assert client.list("secrets") == list(client.iter_list("secrets"))
