"""A made-up host for `knarr check`: a directory tree, with fake programs, sockets, routes and nftables."""

import errno
import json
import os
import re
import shutil
import socket
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from knarr import checks
from knarr.checks import firewall, ipv6, node, pod_start, ports, programs
from knarr.checks.host import Host
from knarr.cli.verbs import check
from knarr.cluster.config import Config
from knarr.network.linux.kernel import MODULES

IP = "192.168.1.10"
CONTROLLERS = "/sys/fs/cgroup/cgroup.controllers"
UID_MAP = "/proc/self/uid_map"
MODULES_DEP = "/lib/modules/6.1/modules.dep"
FILES = {
    "/etc/os-release": 'ID=debian\nPRETTY_NAME="Debian 13"',
    "/etc/resolv.conf": "nameserver 192.168.1.1",
    UID_MAP: "0 0 4294967295",
    MODULES_DEP: "".join(f"kernel/net/{name}.ko:\n" for name in MODULES),
    CONTROLLERS: "cpu memory pids",
}
DROPPING = "table inet {} {{\n\tchain {} {{\n\t\ttype filter hook {} priority 0; policy drop;\n{}\n\t}}\n}}\n"
READY = [{"type": "Ready", "status": "True"}]


class Machine:
    """Without arguments, it has no fault."""

    def __init__(self, root, monkeypatch):
        self.root = root
        self.patch = monkeypatch.setattr
        self.config = Config(str(root / "data"), "m1", IP)
        self.files = dict(FILES)
        self.user = 0
        self.missing = ()  # programs
        self.outputs = {"restic": "restic 0.18.0 compiled", "iptables": "", "unshare": ""}
        self.bind_errors = {}  # by port
        self.running = ()
        self.routes = []
        self.links = []
        self.ruleset = ""
        self.tables = SimpleNamespace(run=self._nft, close=lambda: None)
        self.read_only = ()

    def install(self):
        this_os = SimpleNamespace(**vars(os) | {"geteuid": lambda: self.user})
        self.patch(checks, "os", this_os)
        self.patch("knarr.agent.host.requirements.os", this_os)
        self.patch(check.options, "merge_settings", lambda *_: None)
        self.patch(check.startup, "preview_config", lambda *_: self.config)
        self.patch(checks, "Host", lambda: Host(self.root, "6.1"))
        self.patch(Host, "is_read_only", lambda _, name: str(name).startswith(self.read_only))
        self.patch(shutil, "which", lambda name: None if name in self.missing else f"/bin/{name}")
        self.patch(subprocess, "run", self._run)
        self.patch(ports, "socket", SimpleNamespace(**vars(socket) | {"socket": lambda *_: Socket(self)}))
        self.patch(ports, "Path", lambda path: self.root / path[1:])
        self.patch(ports, "os", SimpleNamespace(path=os.path, listdir=self._list, readlink=self._read))
        addresses = [{"local": "10.9.0.1", "prefixlen": 16}, {"local": IP, "prefixlen": 24}]
        self.patch(firewall, "ip_json", lambda *_: [{"addr_info": addresses}])
        self.patch(firewall, "Nft", lambda: self.tables)
        self.patch(programs.nft, "Nft", lambda: self.tables)
        self.patch(programs.nft, "check_nftables_support", lambda: None)
        self.patch(programs.port_guard.PortGuardTable, "is_supported", lambda _: True)
        self.patch(programs, "cni_bin_dir", lambda directories: directories[0])
        self.patch(programs, "require_cri", str)
        self.patch("knarr.checks.ipv6.why_unsupported", lambda *_: "")
        self.patch(programs, "require_docker", str)
        self.patch(pod_start, "require_working_program", lambda name, _: name)
        for module in (ipv6, node, ports, pod_start):
            self.patch(module, "role_process", lambda _, role: role in self.running or None)

    def _run(self, command, **_):
        if command[0] == "ip":
            listed = self.routes if "route" in command else self.links
            return subprocess.CompletedProcess(command, 0, json.dumps(listed), "")
        output = self.outputs[Path(command[0]).name]
        return subprocess.CompletedProcess(command, int(command[0] == "unshare" and bool(output)), output, output)

    def _list(self, path):
        return os.listdir(self.root / path[1:])

    def _read(self, path):
        return (self.root / path[1:]).read_text()

    def _nft(self, command):
        tables = re.findall(r"(?ms)^table .*?^\}\n", self.ruleset)
        return "".join(each for each in tables if command == "list chains" or each.startswith(command[5:]))

    def run(self, *flags):
        for name, text in self.files.items():
            path = self.root / name[1:]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.unlink(missing_ok=True) if text is None else path.write_text(text)
        return CliRunner().invoke(check.command, flags)

    def results(self, settings=(), files=(), **state):
        vars(self).update(state)
        self.config = replace(self.config, **dict(settings))
        self.files.update(files)
        result = self.run("-o", "json")
        assert result.output, result.exception
        report = json.loads(result.output)
        assert report["ok"] == (result.exit_code == 0) == all(each["status"] != "error" for each in report["checks"])
        return [f"{each['status']} {each['name']}: {each['message']} | {each['fix']}" for each in report["checks"]]

    def expect(self, *patterns, **changes):
        """These are all the results of the checks that they name. All other checks pass."""
        named = {pattern.split()[1] for pattern in patterns}
        shown = [each for each in self.results(**changes) if not each.startswith("ok") or each.split()[1] in named]
        assert len(shown) == len(patterns) and all(map(re.match, patterns, shown, strict=True)), shown


class Socket:
    def __init__(self, machine):
        self.machine = machine
        self.reuses = False

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def setsockopt(self, *_):
        self.reuses = True

    def bind(self, endpoint):
        lingers = endpoint[1] == 6443 and not self.reuses  # as after a restart
        if number := self.machine.bind_errors.get(endpoint[1], errno.EADDRINUSE * lingers):
            raise OSError(number, os.strerror(number))


@pytest.fixture
def machine(tmp_path, monkeypatch):
    for name in ("HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
    machine = Machine(tmp_path, monkeypatch)
    machine.install()
    return machine
