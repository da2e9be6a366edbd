"""Goal: `knarr status` names a damaged file, a wrong clock, a lost address or a full disk, with a cure that deletes
nothing. Method: the data directories of stopped hosts, damaged in one way each."""

import dataclasses
import datetime
import json
import os
import shutil
import socket
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from knarr import checks
from knarr.checks import network
from knarr.checks.host import Host
from knarr.client import tunnel
from knarr.cluster import address
from knarr.cluster.api import admin_client, masters
from knarr.cluster.config import Config
from knarr.cluster.pki import credentials, host_certificates, kubeconfig, renewal
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import failures
from knarr.kits.crypto.certificates import is_issued_by, key_hash, pem_of
from knarr.kits.system.paths import short_socket_path
from knarr.kits.system.process import Process
from knarr.network.virtual.record import ANNOTATION, API_PREFIX, Record
from knarr.status import address_status, host_faults, master_status
from knarr.volumes.disk.local_volumes import LocalVolumes

from tests.support.status import first_finding, status_error, status_text

DAY = datetime.timedelta(days=1)


@pytest.fixture(autouse=True)
def no_network(monkeypatch: pytest.MonkeyPatch) -> None:
    async def no_time(*_: object) -> None:
        return None

    monkeypatch.setattr(admin_client, "probe", lambda *_: (None, "connection refused"))
    monkeypatch.setattr(master_status, "server_time", no_time)


@pytest.fixture
def master(tmp_path: Path) -> Config:
    config = Config(str(tmp_path / "master"), "m", "127.0.0.1", runtime="hollow")
    host_certificates.ensure(config)
    config.save()
    return config


@pytest.fixture
def node(master: Config, tmp_path: Path) -> Config:
    config = dataclasses.replace(master, data_dir=str(tmp_path / "node"), role="node", join="127.0.0.1:1")
    config.paths.pki.mkdir(parents=True)
    for name in ("ca.crt", *(f"{each}.{suffix}" for each in credentials.NODE_FILES for suffix in ("crt", "key"))):
        shutil.copy(master.paths.pki / name, config.paths.pki)
    host_certificates.ensure(config)
    config.save()
    return config


def told(config: Config) -> str:
    problem = status_error(config)
    assert problem is not None and not any(word in problem.hint for word in ("reset", "purge", "leave", "delete"))
    return problem.text()


def damage(path: Path, how: str) -> None:
    if how == "missing":
        path.unlink()
    else:
        path.write_bytes({"empty": b"", "cut": path.read_bytes()[:90], "binary": b"\xff\0" * 50}[how])


@pytest.mark.parametrize("how", ["missing", "empty", "cut", "binary"])
@pytest.mark.parametrize("name", ["ca.crt", "agent.crt", "agent.key", "proxy.key", "kubelet.crt"])
def test_a_node_with_a_damaged_file_is_told_to_join_again(node: Config, name: str, how: str) -> None:
    damage(node.paths.pki / name, how)
    assert name in told(node) and "`knarr join` again" in told(node)
    with pytest.raises(Refusal, match=name):
        host_certificates.ensure(node)


@pytest.mark.parametrize("name", ["ca.crt", "ca.key", "sa.key"])
def test_the_cure_for_a_damaged_key_depends_on_other_masters(master: Config, name: str) -> None:
    damage(master.paths.pki / name, "cut")
    assert name in told(master) and "knarr snapshot restore" in told(master)
    masters.save_addresses(master, ["127.0.0.2:1"])
    assert "knarr join --master" in told(master)


def test_what_a_start_mends_is_no_certificate_problem(master: Config) -> None:
    damage(master.paths.pki / "apiserver.crt", "empty")
    assert credentials.certificate_problem(master) is None and "nothing is running" in told(master)
    assert credentials.renewable_certificate_problem(master).hint == "run `knarr certs renew`"
    renewal.renew(master, due=False)
    assert credentials.renewable_certificate_problem(master) is None


def test_a_master_without_keys_and_store_makes_no_new_ca(master: Config) -> None:
    shutil.rmtree(master.paths.pki)
    with pytest.raises(Refusal, match=r"ca\.crt is missing"):
        host_certificates.ensure(master)
    assert not any(master.paths.pki.iterdir())


@pytest.mark.parametrize("days", [-20_000, 1])
def test_a_renewal_extends_a_ca_that_was_made_under_a_wrong_clock(master: Config, days: int) -> None:
    path, key = master.paths.pki / "ca.crt", host_certificates.read_key(master.paths.pki / "ca.key")
    made = datetime.datetime.now(datetime.UTC) + days * DAY
    path.write_text(pem_of(host_certificates.self_signed("kubernetes", key, made, made + 3650 * DAY)))
    pinned, issued = key_hash(path.read_bytes()), host_certificates.read_certificate(master.paths.pki / "admin.crt")
    assert "clock" in told(master) and "knarr certs renew" in told(master)
    renewal.renew(master, due=True)
    assert credentials.certificate_problem(master) is None
    assert key_hash(path.read_bytes()) == pinned and is_issued_by(issued, host_certificates.read_certificate(path))


def test_a_clock_that_differs_from_the_masters_is_named(node: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    async def server_time(*_: object) -> datetime.datetime:
        return datetime.datetime.now(datetime.UTC) + 700.5 * DAY

    monkeypatch.setattr(master_status, "server_time", server_time)
    assert "clock is 700d behind" in told(node)
    with pytest.raises(Refusal, match="clock is 700d behind"):  # no certificate is valid, so no master is found
        master_status.refuse_unverified(node, ["127.0.0.1:1"], [])


def test_a_master_that_accepts_connections_but_is_silent_may_still_work(node, monkeypatch) -> None:
    monkeypatch.setattr(master_status, "server_time", tunnel.server_time)
    monkeypatch.setattr(master_status, "CLOCK_RESPONSE_SECONDS_MAX", 0.2)
    monkeypatch.setattr(master_status.peers, "SECONDS_MAX", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        asked = [f"127.0.0.1:{silent.getsockname()[1]}"]
        with pytest.raises(Refusal, match=f"a master runs at {asked[0]}, but is too slow"):
            master_status.refuse_unverified(node, asked, [])
    assert master_status.refuse_unverified(node, asked, []) == []  # A refused connection shows that nothing listens.
    monkeypatch.setattr(socket, "create_connection", Mock(side_effect=TimeoutError))
    assert master_status.refuse_unverified(node, asked, []) == asked


def test_a_given_address_that_is_gone_is_named(master: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(address, "is_local", lambda _: False)
    assert "is not an address of this host any more" in told(master) and "--node-ip" in told(master)


def test_a_full_disk_is_named(master: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    full = SimpleNamespace(f_frsize=4096, f_blocks=100, f_bfree=0, f_bavail=0, f_files=9, f_ffree=1, f_flag=0)
    monkeypatch.setattr(os, "statvfs", lambda _: full)
    assert "is full" in told(master)


def test_the_refusal_of_the_last_start_is_shown_until_it_is_forgotten(master: Config) -> None:
    failures.save_refusal(master, "server", Refusal("this master has lost data", "run `knarr join --master`"))
    assert told(master).startswith(
        "error: the last start failed: this master has lost data\nhint: run `knarr join --master`"
    )
    failures.forget_refusal(master)
    assert "nothing is running" in told(master)


def test_a_refusal_of_a_key_ends_when_the_key_is_back(master: Config) -> None:
    failures.save_refusal(master, failures.UP, Refusal(f"{master.paths.pki}/ca.key is missing", "restore a backup"))
    assert "nothing is running" in told(master)


@pytest.mark.parametrize("content", [b"", b"\xff", b"[1]", b'{"roles": {}, "supervisor": 3}', b'{"server": [1]}'])
def test_damaged_records_are_ignored(master: Config, content: bytes) -> None:
    for folder in (master.paths.run, master.paths.store):
        folder.mkdir()
    (master.paths.store / "log-00000001.seg").touch()
    for name in (
        "run/state.json",
        "run/refusals.json",
        "group.json",
        "masters.json",
        "backups.json",
        "pki/rotation.state",
    ):
        (master.paths.data_dir / name).write_bytes(content)
    assert "nothing is running" in told(master)


def test_a_master_that_hands_over_its_nodes_is_not_reported_as_lost():
    stopping, down = {"name": "m1", "problem": admin_client.STOPPING}, {"name": "m2", "problem": "refused"}
    problem = first_finding(master_status.faults([stopping]))
    assert problem.message.startswith("master m1 is stopping") and "remove" not in problem.hint
    assert [each.reason for each in master_status.faults([stopping, down])] == ["MasterStopping", "MasterDown"]


@pytest.mark.parametrize(("stopping", "said"), [(True, "knarr is stopping on this host"), (False, "are not running")])
def test_roles_that_a_stop_has_ended_are_not_reported_as_failed(master, stopping, said):
    master.paths.run.mkdir(exist_ok=True)
    state = {"supervisor": Process.of(os.getpid()).to_json(), "stopping": stopping, "roles": {}}
    master.paths.state.write_text(json.dumps(state))
    assert said in told(master)


def test_status_and_check_name_a_volumes_disk_that_is_not_mounted(master: Config, tmp_path: Path) -> None:
    (disk := tmp_path / "disk").mkdir()
    config = dataclasses.replace(master, volumes_dir=str(disk))
    LocalVolumes(config.paths.data_dir, disk).scan()
    check = checks.select_checks(config, starting=True)["volumes"]
    assert [each.status for each in check(config, Host())] == ["ok"] and "not mounted" not in status_text(config)
    disk.rename(tmp_path / "unmounted")
    disk.mkdir()
    (result,) = check(config, Host())
    assert result.status == "error" and not result.fatal and "is not mounted" in result.message
    assert f"warning     {result.message}" in status_text(config)


def test_the_administrators_kubeconfig_does_not_depend_on_the_virtual_address(master: Config) -> None:
    kubeconfig.write_admin(dataclasses.replace(master, api_address="127.0.0.200"))
    assert f"server: {master.server_url}" in master.paths.admin_kubeconfig.read_text()


@pytest.mark.parametrize(
    ("own", "third", "holder"),
    [
        (Record(beacon="1"), Record(beacon="3"), "m2"),
        (Record(beacon="1", missed=frozenset({"m2"})), Record(beacon="3"), ""),
        (Record(beacon="1"), Record(beacon="3", claims={"127.0.0.200": 2}), "m3"),
        (Record(beacon="1", claims={"127.0.0.200": 2}), Record(beacon="3"), ""),
    ],
    ids=["idle", "this master misses it", "it has a successor", "this master lacks the address"],
)
def test_an_unchanged_lease_shows_the_holder_unless_something_contradicts_it(
    master: Config, monkeypatch: pytest.MonkeyPatch, own: Record, third: Record, holder: str
) -> None:
    records = {master.node_name: own, "m2": Record(beacon="2", claims={"127.0.0.200": 1}), "m3": third}
    leases = {
        name: {"metadata": {"name": API_PREFIX + name, "annotations": {ANNOTATION: record.encode()}}}
        for name, record in records.items()
    }
    monkeypatch.setattr(address_status, "list_all", lambda *_, **__: list(leases.values()))
    monkeypatch.setattr(address_status, "find", lambda _, path: leases[path.partition(API_PREFIX)[2]])
    monkeypatch.setattr(address_status, "time", SimpleNamespace(sleep=lambda _: None))
    (entry,) = address_status.status(dataclasses.replace(master, api_address="127.0.0.200"), is_ready=True)
    assert entry["holder"] == holder


def test_after_renumbering_kubectl_works_and_the_hints_name_the_flags(master: Config) -> None:
    config = dataclasses.replace(master, api_address="198.51.100.200")
    kubeconfig.write_admin(config)
    assert f"server: {config.server_url}" in config.paths.admin_kubeconfig.read_text()
    unheld = first_finding(
        address_status.faults([{"address": config.api_address, "for": address_status.API, "holder": ""}])
    )
    assert unheld is not None
    for hint in (unheld.hint, list(network.check_virtual_addresses(config, Host()))[-1].fix):
        assert "--api-address and --load-balancer-pool" in hint


def test_controllers_that_run_but_do_not_respond_are_a_fault(master: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    roles = {"supervisor": {"running": True}, "controllers": {"running": True, "pid": 42}}
    survey = SimpleNamespace(config=master, roles=roles, host=None, why_not_ready="")
    master.paths.run.mkdir(exist_ok=True)
    assert list(host_faults.processes(survey)) == []  # They bind the socket anew for new settings.
    with socket.socket(socket.AF_UNIX) as listener, short_socket_path(master.paths.controllers_metrics) as path:
        listener.bind(path)
        listener.listen(0)

        def respond() -> None:
            with listener.accept()[0] as connection:
                connection.recv(1024)
                connection.sendall(b"HTTP/1.1 200 OK")

        (responder := threading.Thread(target=respond)).start()
        assert list(host_faults.processes(survey)) == []
        responder.join()
        monkeypatch.setattr(host_faults, "CONTROLLERS_SECONDS_MAX", 0.01)
        for _ in range(2):  # The first connection fills the queue.
            (finding,) = host_faults.processes(survey)
            assert (finding.reason, finding.severity) == ("ControllersStuck", "error") and "kill -9 42" in finding.hint
