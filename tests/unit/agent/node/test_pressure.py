"""Goal: a node under pressure says so as a kubelet does, and frees what is short in Kubernetes' order. Method: tables
of measurements and of pods; the words are kubelet's."""

from collections import Counter
from typing import Any

import pytest
from knarr.agent.images import garbage_collection
from knarr.agent.images.garbage_collection import ImageRecord
from knarr.agent.node import pressure
from knarr.agent.node.pressure import MEMORY, PIDS, THRESHOLDS, Observation, Pressures, Usage
from knarr.agent.runtime import Image

MI = 1 << 20
ROOMY = {signal: Observation(900, 1000) for signal in THRESHOLDS} | {MEMORY: Observation(900 * MI, 1000 * MI)}


def pod(name: str, priority: int = 0, **resources: Any) -> dict[str, Any]:
    spec = {"priority": priority, "containers": [{"name": "c", "resources": resources}]}
    return {"metadata": {"name": name, "namespace": "ns"}, "spec": spec}


@pytest.mark.parametrize(
    ("seen", "expected"),
    [
        ({}, []),
        ({MEMORY: Observation(99 * MI, 1000 * MI)}, [MEMORY]),
        ({MEMORY: Observation(100 * MI, 1000 * MI)}, []),
        ({"imagefs.available": Observation(149, 1000)}, ["imagefs.available"]),
        ({"nodefs.available": Observation(99, 1000), MEMORY: Observation(0, 1000 * MI)}, [MEMORY, "nodefs.available"]),
    ],
)
def test_which_thresholds_are_met(seen: dict[str, Observation], expected: list[str]) -> None:
    assert pressure.signals_below_threshold(THRESHOLDS, ROOMY | seen) == expected


@pytest.mark.parametrize("signal", THRESHOLDS)
def test_a_pressure_ends_with_its_cause_and_does_not_flap(signal: str) -> None:
    told, capacity = Pressures(), 10_000 * MI
    threshold = pressure.threshold_value(THRESHOLDS[signal], capacity)

    def has_pressure(times_threshold: float, now: float) -> bool:
        seen = {signal: Observation(int(threshold * times_threshold), capacity)}
        short, not_clear = (
            pressure.signals_below_threshold(THRESHOLDS, seen),
            pressure.signals_not_clear(THRESHOLDS, seen),
        )
        told.observe(short, not_clear, now)
        return told.now == (pressure.condition_for_signal(signal),)

    assert [has_pressure(*each) for each in ((1.1, 0), (0, 10), (1.6, 20), (1.1, 30))] == [False, True, False, False]
    assert all(has_pressure(1.1 if now % 40 else 0.9, now) for now in range(40, 410, 10))
    assert has_pressure(1.1, 450) and not has_pressure(1.1, 460)


@pytest.mark.parametrize(
    ("signal", "missing", "freed", "evicted"),
    [
        ("nodefs.available", 142 * MI, [28 << 10, 28 << 10], []),
        ("nodefs.available", 1, [28 << 10], []),
        ("nodefs.available", 5000 * MI, [100 * MI], []),
        ("nodefs.available", 5000 * MI, [28 << 10, 2000 * MI], [2000 * MI]),
        ("imagefs.available", 300 * MI, [20 * MI] * 5, [20 * MI] * 5),
        ("nodefs.inodesFree", 5000, [30, 4000], [4000]),
        (MEMORY, 50 * MI, [MI] * 20, []),
        (MEMORY, 50 * MI, [MI, 30 * MI], [30 * MI]),
        (PIDS, 20, [3, 3, 3], []),
        (PIDS, 20, [3, 500], [500]),
    ],
)
def test_a_pod_is_evicted_only_if_that_helps(signal: str, missing: int, freed: list[int], evicted: list[int]) -> None:
    amounts = {str(index): amount for index, amount in enumerate(freed)}
    pods = [Usage({"metadata": {"uid": uid}}) for uid in amounts]
    victims = pressure.worth_evicting(pods, amounts, signal, "10%", Observation(10_000 * MI - missing, 100_000 * MI))
    assert [amounts[usage.uid] for usage in victims] == evicted


def test_the_order_in_which_pods_go() -> None:
    asked = {"requests": {"memory": "100Mi", "ephemeral-storage": "100Mi"}}
    pods = [
        Usage(pod("modest", **asked), {"c": 50 * MI}, {"c": 1}, 0, 9),
        Usage(pod("important", 10), {"c": 900 * MI}, {"c": 10 * MI}, 0, 1),
        Usage(pod("greedy", **asked), {"c": 300 * MI}, {"c": 2}, 101 * MI, 2),
        Usage(pod("over"), {"c": 10 * MI}, {"c": 3}, 0, 3),
    ]

    def order(signal: str) -> list[str]:
        return [usage.pod["metadata"]["name"] for usage in pressure.rank_for_eviction(signal, pods)]

    assert order(MEMORY) == ["greedy", "over", "important", "modest"]
    assert order("nodefs.available") == ["greedy", "over", "important", "modest"]
    assert order(PIDS) == ["modest", "over", "greedy", "important"]


def test_the_words_of_an_eviction() -> None:
    usage = Usage(pod("p", requests={"memory": "10Mi"}), {"c": 20 * MI})
    assert pressure.eviction_message(MEMORY, THRESHOLDS, {MEMORY: Observation(50 * MI, 1000 * MI)}, usage) == (
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi. "
        "Container c was using 20Mi, request is 10Mi, has larger consumption of memory. "
    )


@pytest.mark.parametrize(
    ("disk", "volumes", "expected"),
    [
        (MI, 0, ""),
        (2 * MI + 1, 0, "Pod ephemeral local storage usage exceeds the total limit of containers 2Mi. "),
        (MI, 2 * MI, "Pod ephemeral local storage usage exceeds the total limit of containers 2Mi. "),
    ],
)
def test_a_pod_beyond_its_ephemeral_storage(disk: int, volumes: int, expected: str) -> None:
    limited = pod("p", limits={"ephemeral-storage": "2Mi"})
    assert pressure.exceeded_limit(Usage(limited, {}, {"c": disk}, volumes)) == (
        ("ephemeralpodfs.limit", expected) if expected else None
    )
    limited["spec"]["containers"].append({"name": "free"})
    alone = ("ephemeralcontainerfs.limit", 'Container c exceeded its local ephemeral storage limit "2Mi". ')
    assert pressure.exceeded_limit(Usage(limited, {}, {"c": disk}, volumes)) == (alone if disk > 2 * MI else None)


def test_a_sidecar_is_held_to_its_ephemeral_storage_limit() -> None:
    subject, limits = pod("p"), {"limits": {"ephemeral-storage": "1Mi"}}
    subject["spec"]["initContainers"] = [{"name": "s", "restartPolicy": "Always", "resources": limits}]
    expected = "ephemeralcontainerfs.limit", 'Container s exceeded its local ephemeral storage limit "1Mi". '
    assert pressure.has_storage_limit(subject)
    assert pressure.exceeded_limit(Usage(subject, {}, {"s": 2 * MI}, 0)) == expected


def test_whom_a_node_under_pressure_still_takes() -> None:
    plain, asks = pod("p"), pod("p", requests={"memory": "1Mi"})
    critical = pod("p", pressure.CRITICAL_PRIORITY)
    tolerant = pod("p")
    tolerant["spec"]["tolerations"] = [{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]
    for one, memory, disk in (
        (plain, False, False),
        (asks, True, False),
        (tolerant, True, False),
        (critical, True, True),
    ):
        assert (pressure.check_admission(one, ["MemoryPressure"]) is None) is memory
        assert (pressure.check_admission(one, ["DiskPressure"]) is None) is disk
        assert pressure.check_admission(one, []) is None
    refused = pressure.check_admission(plain, ["DiskPressure", "MemoryPressure"])
    assert refused is not None and refused.message == "The node had condition: [DiskPressure MemoryPressure]. "


def test_images_go_from_the_longest_unused_until_there_is_room() -> None:
    assert garbage_collection.bytes_to_free(Observation(16, 100)) == 0
    assert garbage_collection.bytes_to_free(Observation(15, 100)) == 5
    images = [Image(name, (name,), size=10) for name in ("new", "used", "older", "old", "loaded")]
    images.append(Image("pause", size=10, pinned=True))
    records = {image.id: ImageRecord(0.0, 0.0) for image in images}
    records |= {"new": ImageRecord(950.0, 0.0), "older": ImageRecord(0.0, 5.0), "old": ImageRecord(0.0, 6.0)}
    records = garbage_collection.update_records(records, images, {"used"}, 1000.0)
    assert records["used"].used == 1000.0

    def gone(wanted: float) -> list[str]:
        return [image.id for image in garbage_collection.select_images(images, records, {"loaded"}, wanted, 1000.0)]

    assert gone(1) == ["older"] and gone(11) == ["older", "old"] and gone(1e9) == ["older", "old"]


@pytest.mark.parametrize("annotation", ["kubernetes.io/config.source", "kubernetes.io/config.mirror"])
def test_an_annotation_does_not_protect_a_pod_from_eviction(annotation: str) -> None:
    claiming = pod("p")
    claiming["metadata"]["annotations"] = {annotation: "file"}
    assert not pressure.is_critical(claiming)


def test_a_memory_hog_goes_first_except_for_critical_pods_and_those_within_their_requests() -> None:
    over, critical = Usage(pod("over", 10), {"c": 20}), Usage(pod("critical", pressure.CRITICAL_PRIORITY), {"c": 30})
    within = Usage(pod("within", requests={"memory": "40"}), {"c": 40})
    other = Usage(pod("other") | {"metadata": {"namespace": "b"}}, {"c": 1})
    assert pressure.select_memory_victims([within, critical, other, over], 100) == [over, other, within]
    assert pressure.select_memory_victims([within, critical, other, over], 600) == [other, over, within], "nobody hogs"


def test_the_namespace_with_most_processes_is_evicted_first_whatever_its_priority() -> None:
    many = [Usage({"metadata": {"namespace": "a"}, "spec": {"priority": 10}}, processes=5)] * 3
    other = Usage({"metadata": {"namespace": "b"}, "spec": {}}, processes=9)
    ranked = pressure.rank_for_eviction(PIDS, [other, *many])
    namespaces = pressure.NamespaceUsage(Counter(a=15, b=9))
    assert pressure.select_victims(ranked, namespaces, 100) == [*many, other]
    assert pressure.select_victims(ranked, namespaces, 1000) == [other, *many], "nobody hogs"
