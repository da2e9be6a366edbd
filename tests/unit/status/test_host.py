"""Goal: `knarr status` shows the processes, masters and Node of a host, and names the problem that explains the others.
Method: the whole command runs on the healthy master of conftest.py, after one change each."""

import datetime
import os
import re
from types import SimpleNamespace

import pytest
from knarr.agent.node import status as node_status
from knarr.client.resources import NODES, PODS
from knarr.cluster import encryption, startup, store_guard
from knarr.cluster.api import admin_client, group_record, masters
from knarr.cluster.api.group_record import Group, GroupRecord
from knarr.cluster.api.peers import Peer
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import failures
from knarr.conventions.node_reports import KEY, Report, encode
from knarr.kits.build_stamp import BUILD
from knarr.status import host_status, master_status, roles, survey

from tests.support.memory_api import api_error, condition

SHUTDOWN = api_error(503, "[-]shutdown failed")
KEYS = """version dataDir server node role kubeconfig ready roles counts certificates members masters cluster
store audit encryption history security login parts manifests ingress backups volumeBackups
forgottenVolumes virtualAddresses podRangeShortage ipv6 faults unchecked"""


def test_a_healthy_master(host):
    host.api.put(PODS, "web", "a", status={"conditions": [condition("Ready")]})
    host.api.put(PODS, "job", "a", status={"phase": "Succeeded"})
    host.api.put(PODS, "new", "a")
    host.state["roles"]["agent"]["restarts"] = 2
    text, problem = host.run()
    assert not problem
    assert re.sub(r"(certificate|cluster id) .*", r"\1", text).splitlines() == [
        "ROLE              PID    MEMORY RESTARTS",
        "supervisor         10    20 MiB        0",
        "server             11    20 MiB        0",
        "controllers        12    20 MiB        0",
        "agent              13    20 MiB        2",
        "",
        "server      https://192.0.2.1:6443 (ready)",
        "backup      none yet (not scheduled)",
        "cluster id",
        "node        m1 at 192.0.2.1 (Ready)",
        "nodes       1 (1 ready)",
        "pods        3 (1 ready, 1 completed, 1 not ready: see `knarr why -A`)",
        f"kubeconfig  {host.config.admin_kubeconfig}",
        "certificate",
        f"version     {BUILD}",
        f"data        {host.config.data_dir}",
    ]
    report = host.report()
    assert list(report) == KEYS.split()
    assert report["node"] == {"name": "m1", "address": "192.0.2.1", "ready": True}
    assert list(report["cluster"]) == ["cluster", "live_bytes", "standing"]
    assert report["store"] == {"url": "embedded", "members": []}
    assert list(report["certificates"].values()) == sorted(report["certificates"].values())
    assert not host.api.writes


def test_a_node_reports_only_on_itself(host):
    host.become_node()
    host.api.put(PODS, "here", "a", spec={"nodeName": "m1"})
    host.api.put(PODS, "there", "a", spec={"nodeName": "n2"})
    assert host.lines("pods") == ["1 on this node (1 not ready: see `knarr why -A`)"]
    report = host.report()
    assert list(report["roles"]) == ["supervisor", "agent"] and report["backups"] is report["kubeconfig"] is None
    paths = ("/readyz", "/api/v1/nodes/m1", "/api/v1/pods", master_status.PATH)
    ranges = ("/api/v1/namespaces", "/apis/networking.k8s.io/v1/servicecidrs")
    assert set(host.api.requests) == {f"GET {path}" for path in (*paths, *ranges)}


def test_a_server_that_is_not_ready_is_spared_the_lists(host):
    host.configure(api_address="192.0.2.200", manifests_dir=f"{host.config.data_dir}/manifests")
    host.api.responses["/readyz"] = api_error(500, "[+]ping ok\n[-]store failed\nreadyz check failed")
    text, problem = host.run()
    why = "/readyz returns 500: [-]store failed; readyz check failed"
    assert f"(not ready)\nwhy         {why}\n" in text and "(NotReady)" in text
    assert problem == f"error: the API server is not ready: {why}\nhint: see {host.config.data_dir}/logs/server.log"
    assert set(host.api.requests) == {"GET /readyz", f"GET {admin_client.MEMBERS}"}


@pytest.mark.parametrize(
    ("role", "response", "said"),
    [
        ("master", SHUTDOWN, "master m1 is stopping"),
        ("node", SHUTDOWN, "no master responds: it is stopping"),
        ("master", api_error(503, "starting"), "the API server is not ready: /readyz returns 503: starting"),
        ("master", b"later", "the API server is not ready: /readyz is not ok"),
        ("master", api_error(401), "rejects this host's certificate.*\n.*knarr join --master"),
        ("node", api_error(401), "rejects this host's certificate.*\n.*`knarr join` again"),
    ],
)
def test_why_the_api_does_not_serve(host, role, response, said):
    host.configure(role=role, join="192.0.2.1:6443")
    host.api.responses["/readyz"] = response
    assert re.search(said, host.problem())


def test_a_leader_that_loses_its_majority_meanwhile_is_not_ready(host):
    host.api.responses["/readyz"] = iter([b"ok", api_error(503, "no leader")]).__next__
    host.api.failures["nodes/m1"] = api_error(504)
    assert "the API server is not ready" in host.problem()
    host.api.responses["/readyz"] = iter([b"ok", api_error(503, "no leader")]).__next__
    host.cluster["standing"]["leader"] = None
    assert host.problem().startswith("error: no majority of the masters responds\n")


@pytest.mark.parametrize(
    ("ended", "stopping", "said"),
    [
        ("supervisor server controllers agent", False, "nothing is running here\nhint: start it"),
        ("agent", False, "agent is not running\nhint: see /"),
        ("supervisor agent", True, "supervisor, agent are not running\nhint: start it"),
        ("agent", True, "knarr is stopping on this host"),
        ("", True, "^$"),
    ],
)
def test_processes_that_have_ended(host, ended, stopping, said):
    host.state["stopping"] = stopping
    for name in ended.split():
        (host.state.get(name) or host.state["roles"][name])["pid"] = None
    assert re.search(said, host.problem())


def test_processes_without_a_record_are_found_by_their_command_line(host, monkeypatch):
    process = roles.Process.from_json({"pid": 77})
    monkeypatch.setattr(roles, "find_by_command_line", lambda *_: [process])
    plain = {"pid": 77, "running": True, "memoryBytes": 20 << 20, "cpuSeconds": 1.5, "restarts": 0}
    host.state = {}
    assert list(host.report()["roles"].values()) == [plain] * 4
    host.state = {"roles": {}, "stopping": True}
    assert "stopping" not in host.report()["roles"]["supervisor"]


@pytest.mark.parametrize(("cri", "said"), [(None, "containerd is not running"), ("unix:///run/crio.sock", "^$")])
def test_only_knarrs_own_containerd_is_a_role(host, cri, said):
    host.configure(runtime="cri", cri=cri)
    assert re.search(said, host.problem())


def test_a_role_that_starts_shows_its_log_and_an_old_one_its_version(host):
    host.state["roles"]["agent"]["ready"] = False
    del host.state["roles"]["server"]["version"]
    host.state["version"] = "0.4.0"
    host.config.paths.logs.mkdir(exist_ok=True)
    host.config.paths.log("agent").write_text("first\nwaiting for containerd\n")
    assert "agent is starting: waiting for containerd" in host.problem()
    assert host.lines("")[1:] == ["supervisor: 0.4.0, until it restarts", "server: unknown, until it restarts"]


@pytest.mark.parametrize(
    ("reported", "said"),
    [
        (condition("Ready", "False", message="no runtime"), "m1 is not ready: .*no runtime\nhint: see .*agent.log"),
        (condition("Ready", "False"), "m1 is not ready"),
        (condition("Ready", "False", reason="PodsCannotStart"), "hint: repair that"),
        (condition("MemoryPressure"), "m1 is low on memory\nhint: it evicts pods"),
        (condition("MemoryPressure", "False"), "^$"),
        (
            condition("DiskPressure", "False", reason="NamespaceBeyondShare", message="db is too big"),
            "db is too big\nhint: enlarge",
        ),
        (condition("DiskPressure", "False", message="enough space"), "^$"),
        (
            condition("TasksFailing", message="registries: line 3"),
            "has failing tasks: registries: line 3\nhint: correct",
        ),
        (condition("TasksFailing"), "has failing tasks\nhint: .*agent.log"),
        (condition("TasksFailing", "False", message="none"), "^$"),
    ],
)
def test_the_conditions_of_the_node(host, reported, said):
    host.set_conditions(reported)
    assert re.search(said, host.problem())


def test_the_node_says_what_fills_its_disk(host):
    host.set_conditions(*node_status.conditions(["DiskPressure"], "", ["db"], "db/data (80% of the disk)", "90 MiB"))
    fields = {"unusedImages": "90 MiB", "namespaces": "db", "largestClaims": "db/data (80% of the disk)"}
    host.api.change(NODES, "m1", {"metadata": {"annotations": {KEY: encode([Report("DiskPressure", fields)])}}})
    facts = {"unusedImages": "90 MiB", "namespacesBeyondShare": "db", "largestClaims": "db/data (80% of the disk)"}
    assert host.report()["node"].items() >= (facts | {"pressures": ["DiskPressure"]}).items()
    assert re.search("share: db; unused loaded images take 90 MiB.*db/data.*\n.*knarr image prune", host.problem())
    host.set_conditions(*node_status.conditions((), "", ["db"]))
    assert host.report()["node"]["diskShortage"].endswith("share: db")
    assert re.search("share: db\nhint: enlarge the node's disk", host.problem())


def test_failing_tasks_are_shown_with_their_errors(host):
    host.set_conditions(condition("TasksFailing", message="images: disk full"))
    assert host.lines("failing") == ["images: disk full"]
    assert "error: node m1 has failing tasks: images: disk full\n" in host.problem()


def test_a_node_that_is_deleted_or_unreadable(host):
    host.api.remove(NODES, "m1")
    assert "the Node m1 was deleted" in host.problem()
    host.api.failures["nodes/m1"] = api_error(500, "broken")
    assert "could not check this host's Node: broken" in host.problem()


def test_the_masters_of_a_group(host):
    second = host.add_member("m2", lag=7)
    host.add_member("m3", voter=False, lag=100)
    text, problem = host.run()
    assert not problem and "masters     3, term 4, 3 MiB\n" in text
    assert host.lines("")[1:] == [
        "m1 at 192.0.2.1:6444 (leader)",
        "m2 at 192.0.2.2:6444 (voter, 7 entries behind)",
        "m3 at 192.0.2.3:6444 (learner, 100 entries behind)",
    ]
    host.cluster["members"][1]["heard"] = False
    assert "m2 does not respond" in host.problem()
    host.cluster["standing"]["leads"] = False
    host.cluster["members"][1]["lag"] = None  # Only the leader knows it.
    assert not host.problem()
    second.responses["/readyz"] = SHUTDOWN
    assert host.lines("stopping") == ["master m2 at 192.0.2.2:6443"] and "m2 is stopping" in host.problem()
    del host.servers["192.0.2.3:6443"]
    assert host.lines("down") == ["master m3 at 192.0.2.3:6443"]
    assert "master m3 is down: https://192.0.2.3:6443 does not respond: refused\n" in host.problem()
    host.cluster["standing"]["leader"] = None
    assert "no majority" in host.problem()
    host.cluster["standing"]["removed"] = True
    assert host.problem().startswith(store_guard.removed_error().text())


@pytest.mark.parametrize(("role", "is_probed"), [("master", False), ("node", True)])
def test_the_servers_list_of_masters_is_probed_except_for_this_master(host, role, is_probed):
    host.configure(role=role, join="192.0.2.1:6443")
    host.api.responses[master_status.PATH] = {"masters": [{"name": "m1", "address": "192.0.2.9:6443"}]}
    assert ("master m1 is down" in host.problem()) == is_probed


def test_the_members_of_an_etcd(host):
    healthy = {"address": "e1:2379", "healthy": True, "leads": True, "version": "3.6", "bytes": 5 << 20, "problem": ""}
    host.cluster["etcd"] = [healthy, healthy | {"address": "e2:2379", "version": ""}]
    text, problem = host.run()
    assert "etcd        e1:2379 (3.6, leader, 5 MiB)\n            e2:2379 (healthy)\n" in text and not problem
    host.cluster["etcd"][1] |= {"healthy": False, "problem": "timeout"}
    assert "etcd at e2:2379: timeout" in host.problem()


def test_a_full_store_and_a_lost_key_of_secrets(host):
    state = {"enabled": True, "finished": True, "masters": [{"name": "m2", "problem": "its key file is gone"}]}
    host.api.responses[encryption.PATH] = state
    assert host.lines("secrets") == ["encrypted"] and "master m2: its key file is gone" in host.problem()
    sizes = dict.fromkeys(("used_bytes", "quota_bytes", "event_bytes", "event_bytes_max"), 1 << 20)
    host.cluster["quota"] = sizes | {"master": "m1", "is_set": True}
    assert "the store is full" in host.problem()


@pytest.mark.parametrize(
    ("is_detected", "current", "is_running", "said"),
    [
        (False, "192.0.2.8", True, "given with --node-ip.*\n.*`knarr down`, then `knarr up --node-ip auto`"),
        (True, "192.0.2.8", True, "it now has 192.0.2.8\nhint: wait a minute"),
        (True, "192.0.2.8", False, "it now has 192.0.2.8\nhint: start it"),
        (True, None, True, "no network at all"),
    ],
)
def test_an_address_that_is_gone(host, monkeypatch, is_detected, current, is_running, said):
    host.configure(node_ip="192.0.2.7", node_ip_detected=is_detected)
    host.state["supervisor"]["pid"] = is_running
    monkeypatch.setattr(startup, "detected_address", lambda _: current)
    monkeypatch.setattr(startup, "no_address_error", lambda _: Refusal("no network at all"))
    assert re.search(said, host.problem())


@pytest.mark.parametrize(
    ("user", "disk", "said"),
    [
        (0, {"f_bavail": 0}, "^$"),
        (1000, {"f_bavail": 0}, "is full"),
        (0, {"f_ffree": 0}, "has no inodes left"),
        (0, {"f_ffree": 0, "f_files": 0}, "^$"),
        (0, {"f_bfree": 0, "f_blocks": 0}, "^$"),
    ],
)
def test_a_full_disk(host, monkeypatch, user, disk, said):
    vars(host.disk).update(disk)
    monkeypatch.setattr(os, "geteuid", lambda: user)
    assert re.search(said, host.problem())


def test_a_volumes_disk_that_cannot_be_read(host, monkeypatch):
    def fail(_):
        raise OSError(5, "I/O error")

    host.configure(volumes_dir="/disk")
    monkeypatch.setattr("knarr.checks.volumes.disk_problem", fail)
    assert host.lines("warning") == ["/disk (volumes-dir) cannot be read: I/O error"] and "I/O" in host.problem()


@pytest.mark.parametrize(
    ("is_running", "hint", "said"),
    [
        (True, "free it", "error: server cannot start: no port\nhint: free it"),
        (
            False,
            "free it",
            "error: the last start failed: no port\n"
            "hint: free it; then, if it does not run yet, start it with `knarr up`",
        ),
        (False, "", "error: the last start failed: no port\nhint: start it with `knarr up`"),
    ],
)
def test_the_refusal_of_a_role(host, is_running, hint, said):
    host.state["supervisor"]["pid"] = is_running
    failures.save_refusal(host.config, "server", Refusal("no port", hint))
    assert host.problem() == said


@pytest.mark.parametrize(
    ("offsets", "said"),
    [
        ({"2": 7500, "3": 90_000}, "clock is 12[45]m behind that of the other masters"),
        ({"2": -7500, "3": OSError()}, "clock is 12[45]m ahead of"),
        ({"2": 7500, "3": 0}, "^$"),
        ({"2": None, "3": None}, "^$"),
    ],
)
def test_a_clock_is_wrong_only_if_no_other_master_agrees(host, monkeypatch, offsets, said):
    async def server_time(connection, _seconds):
        offset = offsets.get(connection.servers[0][-6], 0)
        if isinstance(offset, OSError):
            raise offset
        return None if offset is None else datetime.datetime.fromtimestamp(1e9 + offset, datetime.UTC)

    monkeypatch.setattr(store_guard, "local_file_problem", lambda _: None)
    masters.save_addresses(host.config, [f"192.0.2.{number}:6443" for number in "123"])
    monkeypatch.setattr(master_status, "server_time", server_time)
    monkeypatch.setattr(master_status, "time", SimpleNamespace(time=lambda: 1e9))
    assert re.search(said, host.problem())
    master_status.refuse_unverified(host.config, ["192.0.2.1:6443"], [Peer("192.0.2.1:6443", True, None, 0)])
    with pytest.raises(Refusal, match=r"a master runs at 192\.0\.2\.1:6443, but is too slow"):
        master_status.refuse_unverified(host.config, ["192.0.2.1:6443"], [])


@pytest.mark.parametrize(("groups", "is_lost"), [("", False), ("old", True), ("old new", False)])
def test_a_node_that_reaches_only_masters_of_an_earlier_group(host, monkeypatch, groups, is_lost):
    group_record.write(host.config, GroupRecord(Group("new", 1, 50)))
    responding = [Peer("192.0.2.1:6443", True, Group(name), 1) for name in groups.split()]
    monkeypatch.setattr(master_status.peers, "probe", lambda *_: responding)
    assert master_status.group_problem(host.config) is None
    host.become_node()
    assert ("is of an earlier group" in host.problem()) == is_lost


def test_a_rotation_of_keys_and_a_shortage_of_ranges_are_mentioned(host, monkeypatch):
    monkeypatch.setattr(host_status, "rotation_state", SimpleNamespace(read_local=lambda _: SimpleNamespace(stage="x")))
    monkeypatch.setattr(survey, "range_shortage", lambda _: {"taken": 15, "capacity": 16})
    assert host.lines("keys") == ["rotation at the stage x: see `knarr keys status`"]
    assert host.lines("warning")[0].startswith("15 of 16 node ranges")


def test_a_node_that_was_off_for_long_makes_the_command_fail(host):
    silent = condition("Ready", "Unknown", lastTransitionTime="2020-01-01T00:00:00Z")
    for number in range(7):
        host.api.put(NODES, f"n{number}", status={"conditions": [silent]})
    assert "node n0 is off, and its certificates may have expired" in host.problem()
    assert host.lines("warning")[5:] == ["2 more expire soon; see `knarr status -o json`"]
