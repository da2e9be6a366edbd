"""Goal: `knarr check` gives no all-clear for what it could not read. Method: on the made-up host of machine.py, which
runs and has most features in use, each file, program, socket and request fails in turn."""

import errno
import json
import subprocess
from pathlib import Path

import pytest
from knarr.checks import ports
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import NAMESPACES, NODES
from knarr.client.wire import finish
from knarr.cluster.api import admin_client
from knarr.cluster.pki import host_certificates
from knarr.network import nft
from knarr.network.nft import NftError

from tests.support.memory_api import MemoryApi, api_error
from tests.unit.checks.machine import DROPPING, READY, Socket, machine

__all__ = ["machine"]

IO_ERROR = OSError(errno.EIO, "Input/output error")
EXIT_CODE = subprocess.CompletedProcess([], 2, "", "it has failed")


class Failures:
    """Counts the calls of some functions, and lets one of the calls fail."""

    def __init__(self, machine):
        self.machine = machine
        self.calls = []
        self.failing = None

    def intercept(self, owner, name, failure, is_needed=lambda *_: True):
        original = getattr(owner, name)

        def call(*arguments, **options):
            if is_needed(*arguments):
                self.calls.append(arguments)
                if len(self.calls) - 1 == self.failing:
                    if isinstance(failure, Exception):
                        raise failure
                    return failure
            return original(*arguments, **options)

        self.machine.patch(owner, name, call)

    def assert_each_is_reported(self, count_min):
        assert not [each for each in self.machine.results() if not each.startswith("ok")]
        assert len(self.calls) >= count_min
        passed = []
        for index, call in enumerate(list(self.calls)):
            self.failing = index
            self.calls.clear()
            result = self.machine.run("-o", "json")
            assert result.output, (call, result.exception)
            codes = [each.get("code") for each in json.loads(result.output)["checks"] if each["status"] == "error"]
            if result.exit_code != 1 or not codes:
                passed.append(call)
        assert passed == []


@pytest.fixture
def failures(machine):
    api = MemoryApi()
    api.put(NAMESPACES, "kube-system")
    api.put(NODES, "m1", status={"conditions": READY})
    machine.api = api
    machine.patch(admin_client, "send", lambda _connection, request, _seconds: finish(request(api)))
    machine.config.paths.data_dir.mkdir()
    host_certificates.ensure(machine.config)
    machine.config.save()
    machine.running = ["agent"]
    machine.ruleset = DROPPING.format("own", "in", "input", "iifname knarr0 accept")
    return Failures(machine)


@pytest.mark.parametrize("error", [api_error(500), api_error(429), api_error(403), ConnectionFailed("cut")], ids=repr)
def test_each_failed_request_is_reported(machine, failures, error):
    failures.intercept(machine.api, "call", error)
    failures.assert_each_is_reported(3)


@pytest.mark.parametrize("error", [IO_ERROR, PermissionError(errno.EACCES, "Permission denied")], ids=repr)
def test_each_file_that_cannot_be_read_is_reported(machine, failures, error):
    def is_needed(path, *_):
        return path.is_relative_to(machine.root) and path.name != "os-release"  # That only words the fixes.

    failures.intercept(Path, "read_text", error, is_needed)
    failures.assert_each_is_reported(8)


@pytest.mark.parametrize("failure", [IO_ERROR, subprocess.TimeoutExpired("it", 1), EXIT_CODE], ids=repr)
def test_each_failed_program_is_reported(machine, failures, failure, monkeypatch):
    monkeypatch.setattr("knarr.volumes.master.location.holder_of", lambda _: "")  # as on a mount of another machine
    machine.results({"volume_backup_dir": str(machine.root)})
    failures.intercept(subprocess, "run", failure)
    failures.assert_each_is_reported(4)


def test_each_failed_query_of_nftables_is_reported(machine, failures):
    failures.intercept(machine.tables, "run", NftError("out of memory"))
    failures.intercept(nft, "Nft", NftError("out of memory"))
    failures.assert_each_is_reported(4)


def test_each_socket_that_cannot_be_opened_is_reported(machine, failures):
    failures.intercept(ports.socket, "socket", OSError(errno.EMFILE, "Too many open files"))
    failures.intercept(Socket, "bind", OSError(errno.ENOBUFS, "No buffer space available"))
    failures.assert_each_is_reported(8)


def test_a_stopped_host_needs_no_api(machine, failures):
    machine.running = []
    failures.intercept(machine.api, "call", ConnectionFailed("refused"))
    failures.failing = 0
    machine.expect()
