"""Goal: after a restore no claim starts empty beside its earlier directory, and no other claim is kept waiting. Method:
the storage controllers on plain dicts, with the agents' own reports of their volumes."""

import copy
from datetime import timedelta

import pytest
from knarr.client.resources import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.controllers.storage._rows import SELECTED_NODE
from knarr.conventions.volume_reports import UNCONFIRMED_MAX, UNCONFIRMED_PREFIX, unconfirmed_volumes
from knarr.kits.text.timestamps import format_time
from knarr.volumes.disk.listed_claims import has_unknown_claim
from knarr.volumes.disk.local_volumes import Record
from knarr.volumes.node.report import wanted_annotations

from tests.unit.controllers.storage.test_storage import MODULES, change, claim, state, world
from tests.unit.controllers.support import World


class Cluster:
    """The nodes n1 and n2, and the claim a/c."""

    def __init__(self) -> None:
        self.w = world()
        self.w.put(NODES, {"metadata": {"name": "n2", "annotations": {"knarr.dev/volumes": "/v"}}})
        self.disks: dict[str, dict[str, Record]] = {"n1": {}, "n2": {}}

    def annotations(self, node: str) -> dict[str, str]:
        return self.w.objects[NODES, "", node]["metadata"]["annotations"]

    def report(self, *nodes: str) -> None:
        self.w.settle()
        for node in nodes:
            changes = wanted_annotations(self.annotations(node), self.disks[node], 0)
            change(self.w, NODES, node, metadata={"annotations": {key: text or None for key, text in changes.items()}})
        self.w.settle()

    def set_ready(self, node: str) -> None:
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": format_time(self.w.now.timestamp())}
        change(self.w, NODES, node, status={"conditions": [ready]})

    def create_claim(self, node: str) -> str:
        """Returns its phase."""
        claim(self.w, "c", **{SELECTED_NODE: node})
        return self.phase_after(0)

    def use_claim(self, node: str) -> str:
        """Create the claim and its directory. Returns the volume's name."""
        assert self.create_claim(node) == "Bound"
        name = state(self.w)["c"][1]
        self.disks[node][name] = Record(claim="a/c")
        self.report(node)
        return name

    def phase_after(self, seconds: float) -> str:
        self.w.now += timedelta(seconds=seconds)
        self.w.look_again("local-path", "a/c")
        self.w.settle()
        return state(self.w)["c"][0]

    def snapshot(self):
        return copy.deepcopy(self.w.objects)

    def start_from(self, snapshot, group: str = "restored") -> None:
        before, self.w = self.w, World(*(each.CONTROLLER for each in MODULES), settings={"restored_group": group})
        self.w.revision, self.w.now = before.revision, before.now
        for (resource, _, _), item in snapshot.items():
            self.w.put(resource, item)


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.mark.parametrize("new_node", ["n1", "n2"])
def test_a_claim_waits_beside_its_earlier_directory_until_that_is_discarded(cluster: Cluster, new_node: str) -> None:
    snapshot, name = cluster.snapshot(), cluster.use_claim("n2")
    cluster.start_from(snapshot)
    assert cluster.create_claim(new_node) == "Pending"
    cluster.report("n1")
    assert cluster.phase_after(100) == "Pending" and "reported their volumes: n2." in cluster.w.events[-1][1]
    cluster.report("n2")
    assert cluster.phase_after(3600) == "Pending"
    reason, text = cluster.w.events[-1]
    assert reason == "EarlierVolumeFound" and f"node n2 has the directory {name}" in text
    assert f"`knarr volume restore c -n a --from {name}`" in text and f"`knarr volume discard {name}`" in text
    del cluster.disks["n2"][name]
    cluster.report("n2")
    assert cluster.phase_after(5) == "Bound"


def test_a_node_that_is_newer_than_the_snapshot_has_time_to_return(cluster: Cluster) -> None:
    snapshot, _ = cluster.snapshot(), cluster.use_claim("n2")
    late = snapshot.pop((NODES, "", "n2"))
    cluster.start_from(snapshot)
    cluster.report("n1")
    assert cluster.create_claim("n1") == cluster.phase_after(29) == "Pending"
    cluster.w.put(NODES, late)
    cluster.report("n2")
    assert cluster.phase_after(3600) == "Pending"


def test_the_wait_ends_and_does_not_begin_again_with_the_controllers(cluster: Cluster) -> None:
    cluster.set_ready("n2")
    cluster.start_from(cluster.snapshot())
    cluster.report("n1", "n2")
    assert cluster.create_claim("n1") == cluster.phase_after(29) == "Pending"
    cluster.start_from(cluster.snapshot())
    assert cluster.phase_after(1) == "Bound"


@pytest.mark.parametrize("outcome", ["has the data", "has nothing", "is removed"])
def test_a_claim_waits_for_a_node_that_is_down_however_long_that_takes(cluster: Cluster, outcome: str) -> None:
    snapshot = cluster.snapshot()
    if outcome == "has the data":
        cluster.use_claim("n2")
    cluster.start_from(snapshot)
    cluster.report("n1")
    assert cluster.create_claim("n1") == cluster.phase_after(86400) == "Pending"
    assert "`knarr host remove n2`" in cluster.w.events[-1][1]
    if outcome == "is removed":
        cluster.w.end(cluster.w.objects[NODES, "", "n2"], NODES)
    else:
        cluster.set_ready("n2")
        assert cluster.phase_after(5) == "Pending"
        cluster.report("n2")
    assert cluster.phase_after(3600) == ("Pending" if outcome == "has the data" else "Bound")


def test_a_node_that_joins_long_after_the_restore_holds_no_claim(cluster: Cluster) -> None:
    cluster.start_from(cluster.snapshot())
    cluster.report("n1", "n2")
    cluster.w.now += timedelta(seconds=180)
    cluster.w.put(NODES, {"metadata": {"name": "n3", "annotations": {"knarr.dev/volumes": "/v"}}})
    assert cluster.create_claim("n1") == "Bound"


def test_the_answers_of_an_earlier_restore_do_not_count(cluster: Cluster) -> None:
    cluster.start_from(cluster.snapshot(), "first")
    cluster.report("n1", "n2")
    cluster.start_from(cluster.snapshot(), "second")
    assert cluster.create_claim("n1") == cluster.phase_after(100) == "Pending"


@pytest.mark.parametrize("is_restored_since", [False, True])
@pytest.mark.parametrize("deletes_volume", [False, True])
def test_a_retained_directory_holds_no_claim(cluster: Cluster, deletes_volume: bool, is_restored_since: bool) -> None:
    name, w = cluster.use_claim("n1"), cluster.w
    change(w, PERSISTENT_VOLUMES, name, spec={"persistentVolumeReclaimPolicy": "Retain"})
    for resource in (PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES)[: 1 + deletes_volume]:
        w.end(w.of(resource)[0], resource)
        cluster.report("n1")
    if is_restored_since:
        cluster.start_from(cluster.snapshot())
        cluster.report("n1", "n2")
        cluster.w.now += timedelta(seconds=30)
    assert cluster.use_claim("n1") != name


def test_a_claim_that_was_unbound_in_the_snapshot_gets_its_own_directory(cluster: Cluster) -> None:
    name = f"pvc-{claim(cluster.w, 'c', **{SELECTED_NODE: 'n1'})['metadata']['uid']}"
    cluster.disks["n1"][name] = Record(claim="a/c")
    cluster.start_from(cluster.snapshot())
    cluster.report("n1", "n2")
    assert cluster.phase_after(30) == "Bound" and not unconfirmed_volumes("n1", cluster.annotations("n1"))


@pytest.mark.parametrize(("node", "phase"), [("n1", "Bound"), ("n2", "Pending")])
def test_without_a_restore_a_node_holds_only_the_claims_that_it_gets(cluster: Cluster, node: str, phase: str) -> None:
    cluster.disks["n2"]["pvc-x"] = Record(claim="a/c")
    cluster.report("n2")
    assert cluster.create_claim(node) == phase


def test_a_released_volume_of_the_snapshot_keeps_the_data_of_its_next_claim(cluster: Cluster) -> None:
    name, w = cluster.use_claim("n1"), cluster.w
    change(w, PERSISTENT_VOLUMES, name, spec={"persistentVolumeReclaimPolicy": "Retain"})
    w.end(w.of(PERSISTENT_VOLUME_CLAIMS)[0], PERSISTENT_VOLUME_CLAIMS)
    w.settle()
    snapshot = cluster.snapshot()
    change(w, PERSISTENT_VOLUMES, name, spec={"claimRef": {"uid": None}})
    assert cluster.create_claim("n1") == "Bound"
    uid = w.of(PERSISTENT_VOLUME_CLAIMS)[0]["metadata"]["uid"]
    record = cluster.disks["n1"][name] = Record(claim="a/c", claim_uid=uid, is_reused="true")
    cluster.report("n1")
    assert not has_unknown_claim(cluster.annotations("n1"), name, record)
    cluster.start_from(snapshot)
    assert has_unknown_claim(cluster.annotations("n1"), name, record)
    cluster.report("n1", "n2")
    assert has_unknown_claim(cluster.annotations("n1"), name, record)
    assert cluster.create_claim("n2") == cluster.phase_after(3600) == "Pending"


def test_the_marks_are_limited_and_the_others_follow_later(cluster: Cluster) -> None:
    disk = cluster.disks["n1"] = {f"pvc-{number:03}": Record(claim="a/c") for number in range(UNCONFIRMED_MAX + 1)}
    cluster.report("n1")
    last = f"{UNCONFIRMED_PREFIX}pvc-{UNCONFIRMED_MAX}"
    assert last not in cluster.annotations("n1")
    del disk["pvc-000"]
    cluster.report("n1")
    assert last in cluster.annotations("n1")


@pytest.mark.parametrize("value", ["", "a", "a/c; reboot", "a/--all", "a/c/d/e"])
def test_a_mark_that_is_not_a_claims_name_is_ignored(value: str) -> None:
    assert unconfirmed_volumes("n1", {f"{UNCONFIRMED_PREFIX}pvc-1": value}) == []
