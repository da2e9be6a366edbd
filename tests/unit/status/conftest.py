"""A healthy master for `knarr status`: real certificates and files, an API in memory, and made-up processes."""

import dataclasses
import json
import os
import shutil
from functools import partial
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from knarr.cli.verbs import status
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import NAMESPACES, NODES
from knarr.client.wire import finish
from knarr.cluster import address
from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.cluster.pki import host_certificates
from knarr.cluster.refusal import Refusal
from knarr.kits import polling
from knarr.kits.build_stamp import BUILD
from knarr.kits.deadline import Deadline
from knarr.kits.system.process import Process
from knarr.status import address_status, ingress_status, master_status, readiness, roles

from tests.support.memory_api import MemoryApi, condition


class Host:
    def __init__(self, config):
        self.config = config
        self.api = MemoryApi()
        self.servers = {"192.0.2.1:6443": self.api}
        self.disk = SimpleNamespace(
            f_frsize=4096, f_blocks=9000, f_bfree=900, f_bavail=900, f_files=9, f_ffree=1, f_flag=0
        )
        self.now = 0.0
        self.on_sleep = lambda: None
        pids = enumerate(config.processes, 11)
        self.state = {"supervisor": {"pid": 10}, "version": str(BUILD)}
        self.state["roles"] = {name: {"pid": pid, "ready": True, "version": str(BUILD)} for pid, name in pids}
        self.cluster = {"cluster": "c1", "members": [], "etcd": None, "live_bytes": 3 << 20}
        self.cluster["standing"] = {"term": 4, "leader": 1, "leads": True, "applied": 100}
        self.add_member("m1", self.api)
        self.api.responses |= {"/readyz": b"ok", admin_client.MEMBERS: lambda: self.cluster}
        self.api.put(NAMESPACES, "kube-system")
        self.set_conditions()

    def add_member(self, name, api=None, **fields):
        ip = f"192.0.2.{name[1]}"
        member = {"name": name, "address": f"{ip}:6444", "voter": True, "leads": name == "m1", "heard": True, "lag": 0}
        self.cluster["members"].append(member | fields)
        api = self.servers[f"{ip}:6443"] = api or MemoryApi()
        api.responses["/readyz"] = b"ok"
        api.responses["/knarr/v1/security"] = {"fingerprints": {}}
        return api

    def configure(self, **settings):
        self.config = dataclasses.replace(self.config, **settings)

    def become_node(self):
        self.configure(role="node", join="192.0.2.1:6443")

    def set_conditions(self, *conditions):
        self.api.put(NODES, "m1", status={"conditions": [*conditions, condition("Ready")]})

    def send(self, connection, request, _seconds):
        server = self.servers.get(connection.servers[0].removeprefix("https://"))
        if server is None:
            raise ConnectionFailed("refused")
        return finish(request(server))

    def sleep(self, seconds):
        self.now += seconds and max(seconds, 2)  # fewer polls
        self.on_sleep()
        self.save_state()

    def save_state(self):
        self.config.paths.state.write_text(json.dumps(self.state))

    def invoke(self, *flags):
        self.save_state()
        result = CliRunner().invoke(status.command, flags)
        if result.exception and not isinstance(result.exception, Refusal | SystemExit):
            raise result.exception
        return result

    def run(self, *flags):
        """The command's output, and its error or ""."""
        result = self.invoke(*flags)
        return result.output, result.exception.text() if result.exception else ""

    def lines(self, label):
        return [line[12:] for line in self.run()[0].splitlines() if line[:12].rstrip() == label]

    def problem(self):
        return self.run()[1]

    def report(self):
        return json.loads(self.run("-o", "json")[0])


def _process(entry):
    if not entry or not entry["pid"]:
        return None
    figures = {"resident_bytes": 20 << 20, "cpu_seconds": 1.5, "age_seconds": 1e6}
    return SimpleNamespace(pid=entry["pid"], **{name: partial(float, value) for name, value in figures.items()})


@pytest.fixture(scope="session")
def master_files(session_tmp_path):
    data_dir = session_tmp_path / "master"
    data_dir.mkdir(0o700)
    config = Config(str(data_dir), "m1", "192.0.2.1", runtime="hollow")
    host_certificates.ensure(config)
    config.paths.run.mkdir(exist_ok=True)
    return config


@pytest.fixture
def host(master_files, tmp_path, monkeypatch):
    async def no_time(*_):
        return None

    shutil.copytree(master_files.data_dir, tmp_path / "data")
    host = Host(dataclasses.replace(master_files, data_dir=str(tmp_path / "data"), snapshot_schedule_cron="none"))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.setattr(status, "load", lambda _: host.config)
    monkeypatch.setattr(admin_client, "send", host.send)
    monkeypatch.setattr(address, "is_local", lambda ip: ip == "192.0.2.1")
    monkeypatch.setattr(os, "statvfs", lambda _: host.disk)
    monkeypatch.setattr(Process, "from_json", _process)
    monkeypatch.setattr(master_status, "server_time", no_time)
    monkeypatch.setattr(master_status.peers, "probe", lambda *_: [])
    monkeypatch.setattr(roles, "find_by_command_line", lambda *_: [])
    monkeypatch.setattr(address_status, "virtual_addresses", set)
    for module in (roles, readiness):
        monkeypatch.setattr(module, "containerd_of", lambda _: None)
    for module in (address_status, polling, readiness):
        monkeypatch.setattr(module, "time", SimpleNamespace(sleep=host.sleep, monotonic=lambda: host.now))
    for module in (ingress_status, readiness):
        monkeypatch.setattr(module, "Deadline", lambda seconds, *_: Deadline(seconds, clock=lambda: host.now))
    return host
