"""Goal: `why -A` names the host whose settings or clock differ from the majority's, and takes no dead host for a slow
clock. Method: Nodes and Leases in a fake API, in which a wait renews the Leases of the living hosts."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from knarr.cluster.config import Config
from knarr.cluster.settings.shared import published_values
from knarr.conventions.shared_settings import settings_annotation
from knarr.kits.text.timestamps import format_time

from tests.unit.diagnosis.fake_api import FakeApi, stored

NOW = 1_700_000_000
HOUR = 3600
MASTER = Config("/d", "m", "192.0.2.1")


def node(name, config=None, ready="True", revision=1, heartbeat=NOW - 200):
    metadata = {"resourceVersion": str(revision)}
    if config:
        metadata["annotations"] = settings_annotation(published_values(config))
        metadata["labels"] = {"node-role.kubernetes.io/control-plane": ""} if config.master else {}
    condition = {"type": "Ready", "status": ready, "lastHeartbeatTime": format_time(heartbeat)}
    return stored("Node", name, status={"conditions": [condition]}, metadata=metadata)


def lease(name, offset, revision):
    metadata = {"namespace": "kube-node-lease", "resourceVersion": str(revision)}
    return stored("Lease", name, {"renewTime": format_time(NOW + offset)}, metadata=metadata)


def found(api, reason):
    return [(each.object.name, each.severity) for each in api.why().findings if each.reason == reason]


def worker(**settings):
    return replace(MASTER, role="node", **settings)


@pytest.mark.parametrize(
    ("configs", "expected"),
    [
        ({"a": worker(cluster_domain="other"), "m": MASTER}, [("a", "error")]),
        ({"a": worker(cluster_domain="other"), "b": worker(cluster_domain="other"), "m": MASTER}, [("m", "error")]),
        ({"m": MASTER, "z": replace(MASTER, service_node_port_range="20000-21000")}, [("z", "error")]),
        ({"a": worker(pod_routing="vxlan"), "m": MASTER}, [("a", "warning")]),
        ({"a": worker(service_node_port_range="20000-21000"), "m": MASTER}, []),
        ({"m": MASTER, "z": replace(MASTER, node_cidr_mask_size=24)}, []),
        ({"a": None, "b": None, "m": MASTER}, []),  # release 0.5
    ],
)
def test_the_host_with_another_setting_is_named(configs, expected):
    assert found(FakeApi([node(name, each) for name, each in configs.items()]), "SettingDiffers") == expected


def test_the_settings_of_a_silent_host_do_not_count():
    api = FakeApi([node("a", worker(cluster_domain="other"), ready="Unknown"), node("m", MASTER)])
    assert found(api, "SettingDiffers") == []


def test_a_receiver_of_logs_is_published_without_its_address_or_login():
    urls = ("https://a:secret@logs.example", "https://b:other@logs.example,ca=/ca.crt", "https://other.example")
    first, second, third = (published_values(replace(MASTER, logs_store=each)) for each in urls)
    assert first == second != third and "example" not in str(first)


@pytest.mark.parametrize(
    ("offsets", "dead", "expected", "waits"),
    [
        ({"a": 0, "b": -10, "c": -45}, "", [], 0),
        ({"a": 3 * HOUR, "b": 0, "c": 0}, "", ["a"], 0),
        ({"a": 0, "b": 0, "c": 3 * HOUR}, "", ["c"], 0),
        ({"a": -HOUR, "b": 0, "c": 0}, "", ["a"], 0),
        ({"a": -100, "b": 0, "c": 0}, "", ["a"], 1),
        ({"a": -100, "b": 0, "c": 0}, "a", [], 1),
        ({"a": 0, "b": HOUR}, "", ["b"], 0),
    ],
)
def test_the_host_with_another_clock_is_named(offsets, dead, expected, waits):
    """The Leases were written in the order of their names, and after all Nodes."""
    nodes = [node(name, heartbeat=NOW + offset - 200) for name, offset in offsets.items()]
    leases = [lease(name, offset, 10 + index) for index, (name, offset) in enumerate(offsets.items())]
    api, slept = with_waits([*nodes, *leases], {name: each for name, each in offsets.items() if name != dead})
    assert (found(api, "ClockDiffers"), len(slept)) == ([(name, "error") for name in expected], waits)


def test_hosts_that_have_yet_to_start_after_a_night_off_have_no_wrong_clock():
    nodes = [node("a", heartbeat=NOW - 9 * HOUR), node("b", heartbeat=NOW - 9 * HOUR), node("m", None, "True", 12, NOW)]
    leases = [lease("a", -9 * HOUR, 10), lease("b", -9 * HOUR, 11), lease("m", 0, 13)]
    assert found(with_waits([*nodes, *leases], {"m": 0})[0], "ClockDiffers") == []


@pytest.mark.parametrize(("offset", "expected"), [(115, []), (125, [("b", "error")])])
def test_leases_with_a_long_interval_may_differ_by_more(offset, expected):
    leases = [lease("a", 0, 11), lease("b", offset, 10)]
    for each in leases:
        each["spec"]["leaseDurationSeconds"] = 240
    assert found(FakeApi([node("a"), node("b"), *leases]), "ClockDiffers") == expected


def with_waits(objects, living):
    api, slept = FakeApi(objects), []

    async def sleep(seconds):
        slept.append(seconds)
        for name, offset in living.items():
            api.add(lease(name, offset + seconds, 20))

    api.wire = SimpleNamespace(sleep=sleep)
    return api, slept
