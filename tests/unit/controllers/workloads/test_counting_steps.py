"""The single rules by which DaemonSets, ReplicaSets and Jobs count and replace their pods."""

import pytest
from knarr.client.resources import DAEMON_SETS, JOBS, NODES, PODS, REPLICA_SETS
from knarr.controllers.workloads import daemonset, job, job_orphans, replicaset
from knarr.controllers.workloads._daemonset import nodes as daemons
from knarr.controllers.workloads._daemonset import rollout as daemon_rollout
from knarr.controllers.workloads._job.pods import FAILURES, INDEX, TRACKING

from tests.unit.controllers.rows import row, stamp
from tests.unit.controllers.support import START, World, settle


def daemon_pod(node, letter):
    """n and o are a new and an old pod; capitals are ready. d is an old pod that is being deleted."""
    labels = {daemons.REVISION: "new" if letter in "nN" else "old"}
    deleted = stamp(0) if letter == "d" else None
    return row(daemons.Pod, node + letter, labels=labels, ready=str(letter.isupper()), deleted=deleted)


@pytest.mark.parametrize(
    ("surge", "pods", "deleted", "created"),
    [
        (0, "O O", "aO", ""),
        (0, "N O", "bO", ""),
        (0, "n O", "", ""),
        (0, "d O", "", ""),
        (0, "o o O", "ao bo", ""),
        (0, "NO O", "", ""),
        (0, "No O", "", ""),
        (0, "OO O", "", ""),
        (0, "NN O", "", ""),
        (1, "O O", "", "a"),
        (1, "NO O", "aO", "b"),
        (1, "nO O", "", ""),
        (1, "OO O", "", ""),
        (1, "NN O O", "", ""),
        (1, "nO nO O O", "", ""),
        (1, "nO o", "", "b"),
        (1, "N N N N O", "eO", ""),
        (1, "N N N n O", "", ""),
        (1, "N N N n o", "eo", ""),
    ],
)
def test_the_next_step_of_a_daemon_sets_rollout(surge, pods, deleted, created):
    """The nodes are a to e, and e should not have a pod."""
    strategy = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}}
    daemon_set = row(daemons.DaemonSet, spec={"updateStrategy": strategy})
    on_nodes = {
        node: [daemon_pod(node, each) for each in letters] for node, letters in zip("abcde", pods.split(), strict=False)
    }
    settled = daemon_rollout.SettledCounts(0, 0, 0)
    step = daemon_rollout.plan_rolling_update(daemon_set, on_nodes, on_nodes.keys() - {"e"}, "new", START, {}, settled)
    assert [pod.name for pod in step.delete] == deleted.split()
    assert step.create == created.split()


def test_an_unbound_daemon_pod_belongs_to_the_node_that_it_requires():
    fields = [{"key": "metadata.name", "operator": operator, "values": [operator]} for operator in ("NotIn", "In")]
    assert row(daemons.Pod, terms=[{}, {"matchFields": fields}]).target == "In"
    assert row(daemons.Pod).target == ""


TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
LEAVING = {"deletionTimestamp": stamp(0)}
FAILED = {"phase": "Failed", "conditions": []}
SUCCEEDED = {"phase": "Succeeded", "conditions": []}
UNREADY = {"conditions": []}


def at_rest(module, resource, **spec):
    world = World(module.CONTROLLER)
    world.put(NODES, {"metadata": {"name": "n1"}})
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE} | spec
    world.put(resource, {"metadata": {"namespace": "ns", "name": "w"}, "spec": spec})
    settle(world)
    return world


def change(world, resource, **parts):
    """Update the first object of a kind."""
    item = world.of(resource)[0]
    world.put(resource, item | {part: item.get(part, {}) | fields for part, fields in parts.items()})


def pod_verbs(plan):
    return " ".join(write.verb for write in plan.writes if write.resource == PODS)


@pytest.mark.parametrize(
    ("surge", "metadata", "status", "verbs"),
    [
        (0, {}, {}, ""),
        (0, LEAVING, {}, ""),
        (1, LEAVING, {}, "create"),
        (0, LEAVING, FAILED, "create"),
        (0, {}, FAILED, "delete"),
        (1, {}, FAILED, "create delete"),
        (0, {"ownerReferences": []}, {}, "patch"),
        (0, {"ownerReferences": []} | LEAVING, {}, "create"),
        (0, {"labels": {}}, {}, "patch create"),
    ],
)
def test_a_daemon_set_replaces_a_pod_that_is_lost_to_it(surge, metadata, status, verbs):
    world = at_rest(daemonset, DAEMON_SETS, updateStrategy={"rollingUpdate": {"maxSurge": surge}})
    change(world, PODS, metadata=metadata, status=status)
    assert pod_verbs(world.plan("daemonset", "ns/w")) == verbs


@pytest.mark.parametrize(
    ("effect", "metadata", "verbs"),
    [("NoSchedule", {}, ""), ("NoSchedule", LEAVING, ""), ("NoExecute", {}, "delete"), ("NoExecute", LEAVING, "")],
)
def test_a_tainted_node_gets_no_new_daemon_pod_and_loses_its_own_at_most_once(effect, metadata, verbs):
    world = at_rest(daemonset, DAEMON_SETS, updateStrategy={"rollingUpdate": {"maxSurge": 1}})
    change(world, NODES, spec={"taints": [{"key": "k", "effect": effect}]})
    change(world, PODS, metadata=metadata)
    assert pod_verbs(world.step("daemonset", "ns/w")) == verbs
    assert world.of(DAEMON_SETS)[0]["status"]["numberMisscheduled"] == 1


def test_a_deleted_daemon_set_creates_no_pod():
    world = at_rest(daemonset, DAEMON_SETS)
    world.put(NODES, {"metadata": {"name": "n2"}})
    change(world, DAEMON_SETS, metadata=LEAVING)
    assert not world.plan("daemonset", "ns/w").writes


@pytest.mark.parametrize(
    ("metadata", "status", "counts"),
    [({}, UNREADY, (1, 0, 0)), (LEAVING, {}, (0, 0, 1)), ({}, FAILED, (0, 0, 0)), (LEAVING, FAILED, (0, 0, 0))],
)
def test_a_replica_set_counts_an_ended_pod_nowhere(metadata, status, counts):
    world = at_rest(replicaset, REPLICA_SETS, replicas=1)
    change(world, PODS, metadata=metadata, status=status)
    world.step("replicaset", "ns/w")
    reported = world.of(REPLICA_SETS)[0]["status"]
    assert (reported["replicas"], reported["readyReplicas"], reported["terminatingReplicas"]) == counts


@pytest.mark.parametrize(("metadata", "status"), [(LEAVING, UNREADY), ({}, FAILED), ({"labels": {}}, FAILED)])
def test_a_replica_set_shrinks_by_an_active_pod(metadata, status):
    world = at_rest(replicaset, REPLICA_SETS, replicas=2)
    change(world, PODS, metadata=metadata, status=status)
    change(world, REPLICA_SETS, spec={"replicas": 0})
    deleted = [write.name for write in world.plan("replicaset", "ns/w").writes if write.verb == "delete"]
    assert deleted == [world.of(PODS)[1]["metadata"]["name"]]


INDEXED = {"completionMode": "Indexed"}
PER_INDEX = INDEXED | {"backoffLimitPerIndex": 1}
IGNORING = {"podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}}
DISRUPTED = FAILED | {"conditions": [{"type": "DisruptionTarget", "status": "True"}]}
SECOND_TRY = {"annotations": {INDEX: "0", FAILURES: "1"}}


@pytest.mark.parametrize(
    ("spec", "metadata", "status", "counts", "is_tracked"),
    [
        ({}, {}, SUCCEEDED, {"succeeded": 1}, False),
        ({}, {"finalizers": []}, SUCCEEDED, {}, False),
        ({}, {"finalizers": []}, FAILED, {}, False),
        ({}, {}, FAILED, {"failed": 1}, False),
        ({}, LEAVING, {}, {"failed": 1}, False),
        ({"podReplacementPolicy": "Failed"}, LEAVING, {}, {}, True),
        (IGNORING, LEAVING, {}, {}, True),
        (IGNORING | {"backoffLimit": 0}, {}, DISRUPTED, {}, False),
        (INDEXED, {}, SUCCEEDED, {"succeeded": 1, "completedIndexes": "0"}, False),
        (INDEXED, {"annotations": {INDEX: "7"}}, SUCCEEDED, {}, False),
        (INDEXED, {"annotations": {}}, FAILED, {}, False),
        (PER_INDEX, {}, FAILED, {}, True),
        (PER_INDEX, SECOND_TRY, FAILED, {"failed": 1, "failedIndexes": "0"}, False),
        (PER_INDEX, SECOND_TRY, UNREADY, {}, True),
        (PER_INDEX | IGNORING, SECOND_TRY, DISRUPTED, {}, True),
    ],
)
def test_how_a_job_counts_one_of_its_pods(spec, metadata, status, counts, is_tracked):
    world = at_rest(job, JOBS, parallelism=2, completions=2, **spec)
    change(world, PODS, metadata=metadata, status=status)
    world.step("job", "ns/w")
    reported = world.of(JOBS)[0]["status"]
    fields = ("succeeded", "failed", "completedIndexes", "failedIndexes", "conditions")
    assert {field: reported[field] for field in fields if reported.get(field)} == counts
    assert (TRACKING in world.of(PODS)[0]["metadata"]["finalizers"]) == is_tracked


@pytest.mark.parametrize(
    ("job_parts", "owner", "verbs"),
    [
        ({}, {}, ""),
        ({}, {"uid": "earlier"}, "absent patch"),
        ({}, {"name": "gone", "uid": "gone"}, "absent patch"),
        ({}, {"controller": False}, "patch"),
        ({}, {"kind": "Other", "uid": "other"}, ""),
        ({"status": {"conditions": [{"type": "Failed", "status": "True"}]}}, {}, "patch"),
        ({"status": {"conditions": [{"type": "Failed", "status": "True"}]}, "spec": {"managedBy": "other"}}, {}, ""),
    ],
)
def test_a_pod_loses_its_finalizer_once_no_job_will_count_it(job_parts, owner, verbs):
    world = World(job_orphans.CONTROLLER)
    world.put(JOBS, {"metadata": {"namespace": "ns", "name": "w", "uid": "w"}} | job_parts)
    owners = [{"apiVersion": "batch/v1", "kind": "Job", "name": "w", "uid": "w", "controller": True} | owner]
    for name, finalizers in (("p", [TRACKING]), ("counted", [])):
        world.put(
            PODS, {"metadata": {"namespace": "ns", "name": name, "finalizers": finalizers, "ownerReferences": owners}}
        )
    assert " ".join(write.verb for write in world.plan("job-orphans", "ns/p").writes) == verbs
    assert not world.plan("job-orphans", "ns/counted").writes
