"""Goal: an undo follows a custom object to the claims that its StatefulSet deletes, and says if no bin
keeps them. Method: hand-written histories, and a control plane in this process on which the tests play the operator."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from knarr.client.errors import NotFound
from knarr.client.kubeconfig import load_kubeconfig
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster
from knarr.undo import outcome, run
from knarr.values import merged
from knarr.volumes.bin_forecast import BinProblem

from tests.support.polling import eventually
from tests.unit.undo import test_operators as live
from tests.unit.undo.manifests import DEFINITION, RBAC
from tests.unit.undo.stories import Story, check, new, terminating
from tests.unit.undo.test_claims import CLAIM, CREATE, DELETES, volume
from tests.unit.undo.test_holds import DATABASE, IN_BIN, NO_INSTANCES, OPERATED, OPERATOR, POD, SET_SPEC, final_plan

POLICY = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}
RUNNING = merged(OPERATED, {"spec": POLICY})
STOPPED = merged(RUNNING, {"spec": {"replicas": 0}})
DOOMED = new("PersistentVolumeClaim", "data-db-0", POD, spec=CLAIM["spec"])
NO_BIN: Any = {"volumes": {"pvc-1": volume()}, "bin_problems": {"pvc-1": BinProblem("no-bin", "host1")}}


def scaled_down(*existing: Any) -> Story:
    """The history no longer has the operator's own write."""
    return Story(STOPPED, *existing).write("ann", DATABASE, NO_INSTANCES)


def test_a_claim_that_went_with_an_operators_scale_down_comes_back() -> None:
    check(final_plan(scaled_down().delete("controller", DOOMED), **IN_BIN), CREATE, "restore", "update Database")
    check(final_plan(scaled_down().delete("bob", CLAIM), **IN_BIN), "update Database")


@pytest.mark.parametrize(
    ("pods", "expected"), [([], "wait until"), ([terminating(POD)], "wait until"), ([POD], "update Database")]
)
def test_the_undo_waits_for_a_claim_that_goes_with_a_stopping_pod(pods: list[Any], expected: str) -> None:
    story = scaled_down(DOOMED, *pods).write(OPERATOR, RUNNING, STOPPED, category="controller")
    check(final_plan(story, volumes={"pvc-1": volume()}), expected)


def test_a_volume_is_retained_while_the_undo_waits_on_a_node_without_a_bin() -> None:
    plan = Story().write("ann", CLAIM, terminating(CLAIM)).plan(**NO_BIN)
    check(plan, "update PersistentVolume pvc-1", "wait until", "gets the policy Retain")


@pytest.mark.parametrize(
    "story",
    [
        Story().write("ann", None, CLAIM),
        Story(CLAIM).write("ann", STOPPED, RUNNING),
        Story(CLAIM).write("ann", NO_INSTANCES, DATABASE).write(OPERATOR, STOPPED, RUNNING, category="controller"),
    ],
    ids=["claim", "StatefulSet", "custom object"],
)
def test_the_plan_says_whether_the_bin_keeps_the_data(story: Story) -> None:
    plan = story.plan(**NO_BIN)
    assert f"{DELETES}; its data is deleted for good, because the bin of host1 is switched off" in str(plan)
    plan = story.plan(volumes=NO_BIN["volumes"])
    assert "stays in the bin" in str(plan)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as started:
        started.add_nodes(1)
        started.client.create(DEFINITION)
        started.client.wait(DEFINITION, "condition=Established")
        role = {"apiGroup": RBAC, "kind": "ClusterRole", "name": "cluster-admin"}
        subjects = [{"kind": "User", "name": OPERATOR}]
        started.client.create(live.new(f"{RBAC}/v1/ClusterRoleBinding", "operator", roleRef=role, subjects=subjects))
        yield started


client = live.client


def provide_volume(client: SyncClient, policy: str) -> Any:
    """Returns the spec of a claim for it."""
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": client.namespace}
    place = {"capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}, "persistentVolumeReclaimPolicy": policy}
    annotations = {"pv.kubernetes.io/provisioned-by": "csi.example.com"}
    client.create(
        live.new("v1/PersistentVolume", client.namespace, metadata={"annotations": annotations}, spec=common | place)
    )
    return common | {"resources": {"requests": {"storage": "1Gi"}}}


def operated_database(client: SyncClient) -> Any:
    database = client.create(live.new("example.com/v1/Database", "db", spec={"instances": 1}))
    template = {"metadata": {"name": "data"}, "spec": provide_volume(client, "Retain")}
    spec = SET_SPEC | POLICY | {"selector": {"matchLabels": {"app": "db"}}, "volumeClaimTemplates": [template]}
    client.create(live.new("apps/v1/StatefulSet", "db", database, spec=spec))
    client.wait("statefulset/db", "jsonpath={.status.readyReplicas}=1")
    return database


def scale_as_operator(cluster: Cluster, client: SyncClient, replicas: int) -> None:
    connection = replace(load_kubeconfig(cluster.kubeconfig), headers=(("Impersonate-User", OPERATOR),))
    with SyncClient(connection, namespace=client.namespace) as operator:
        operator.patch("statefulset/db", patch={"spec": {"replicas": replicas}})


def await_release(client: SyncClient) -> None:
    def is_gone() -> bool:
        try:
            client.get("pvc/data-db-0")
        except NotFound:
            return True
        return False

    eventually(is_gone)
    client.wait(f"pv/{client.namespace}", "jsonpath={.status.phase}=Released")


def test_an_operators_pods_start_on_their_former_volume(cluster: Cluster, client: SyncClient) -> None:
    client.patch(operated_database(client), {"spec": {"instances": 0}})
    entry = live.last_entry(client)
    scale_as_operator(cluster, client, 0)
    await_release(client)
    assert not client.undo(entry).missing
    assert client.wait("pvc/data-db-0", "jsonpath={.status.phase}=Bound").spec.volumeName == client.namespace


def test_an_operator_that_acts_on_the_entry_after_its_undo_is_noticed(cluster, client, monkeypatch) -> None:
    async def check_later(*arguments: Any) -> Any:
        scale_as_operator(cluster, client, 0)
        return await outcome.check_outcome(*arguments)

    client.patch(operated_database(client), {"spec": {"instances": 0}})
    monkeypatch.setattr(run, "check_outcome", check_later)
    monkeypatch.setattr(outcome, "_OPERATOR_SECONDS", 0)
    monkeypatch.setattr(outcome, "_RELEASE_SECONDS_MAX", 0)
    assert [each.key.name for each in client.undo().missing if each.key] == ["data-db-0"]


def test_a_program_may_undo_the_creation_of_a_claim_that_has_no_bin(client: SyncClient) -> None:
    client.create(live.new("v1/PersistentVolumeClaim", "data", spec=provide_volume(client, "Delete")))
    entry = live.last_entry(client)
    client.wait("pvc/data", "jsonpath={.status.phase}=Bound")
    plan = client.undo(entry)
    assert plan.is_done and "FOR GOOD" in str(plan)
