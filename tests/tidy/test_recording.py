"""Goal: only figures from an idle machine and optimised peers are recorded, and a second run does what is missing.
Method: a temporary repository, a file in place of /proc/stat, and trivial measurements."""

import os
import subprocess
from types import SimpleNamespace

import pytest

from bench.harness import capacity, machine, main, results
from bench.harness.results import Figure, Origin
from tests.support.processes import TICKS
from tests.support.programs import ROOT

FIGURES = [Figure("get", "/s", {"knarr": 1})]


@pytest.fixture(autouse=True)
def checkout(tmp_path, monkeypatch):
    for name in ("bench", "python"):
        (tmp_path / name).mkdir()
    monkeypatch.setattr(results, "FILE", tmp_path / "bench" / "results.json")
    monkeypatch.setattr(main, "ROOT", tmp_path)
    monkeypatch.setattr(main, "exit_on_sigterm", lambda: None)
    monkeypatch.setattr(os, "environ", dict(os.environ))
    results.FILE.write_text("{}")
    commit(tmp_path)


def commit(directory):
    script = "git init -q && git add . && git -c user.name=a -c user.email=a@example.com commit -qm a --no-gpg-sign"
    subprocess.run(["sh", "-c", script], cwd=directory, check=True)


@pytest.mark.parametrize(
    ("counters", "is_idle"),
    [("0 0 0 {0} {0} 0 0 0", True), ("{0} 0 0 {0} 0 0 0 0", False), ("0 {0} 0 {0} 0 0 0 0", False)],
    ids=["waiting", "busy", "busy-at-low-priority"],
)
def test_only_an_idle_machine_records(tmp_path, monkeypatch, counters, is_idle):
    slept = []

    def sleep(seconds):
        slept.append(seconds)
        machine.STAT.write_text(f"cpu  {counters.format(sum(slept) * TICKS)}\n")

    monkeypatch.setattr(machine, "STAT", tmp_path / "stat")
    monkeypatch.setattr(machine, "time", SimpleNamespace(sleep=sleep))
    sleep(0)
    code = main.run("rates", "bench rates", lambda _: FIGURES, record=True)
    assert (code, list(results.load())) == ((0, ["rates"]) if is_idle else (1, []))


@pytest.mark.parametrize(("directory", "code"), [("etcd-1", 0), ("etcd-1-quick", 1)])
def test_a_benchmark_gets_only_an_optimised_peer(tmp_path, directory, code):
    def measure(_):
        subprocess.run(["sh", ROOT / "tests/programs/etcd.sh"], env=os.environ, check=True)
        return FIGURES

    (tmp_path / directory).mkdir()
    for name in ("etcd", "etcdctl"):
        (tmp_path / directory / name).touch(0o755)
    os.environ.update(PROGRAMS_DIR=str(tmp_path), QUICK_BUILD="1", VERSION="1", ETCD=str(tmp_path / directory / "etcd"))
    assert main.run("rates", "bench rates", measure, record=False) == code
    assert ("ETCD" in os.environ) == (code == 0)


def test_an_origin_is_current_until_the_product_changes(tmp_path):
    first = Origin.now("bench rates")
    results.record("rates", FIGURES, first)
    commit(tmp_path)
    assert first.is_current()
    (tmp_path / "python" / "new.py").touch()
    assert not first.is_current()
    second = Origin.now("bench node")
    commit(tmp_path)
    assert not first.is_current() and not second.is_current()


@pytest.mark.parametrize(
    ("arguments", "measured", "code"),
    [([], "node memory", 1), (["rates"], "rates", 0), (["--all"], "rates node memory", 1)],
    ids=["missing", "named", "all"],
)
def test_capacity_records_what_is_named_or_missing_and_goes_on_after_a_failure(
    tmp_path, monkeypatch, arguments, measured, code
):
    log = tmp_path / "log"
    monkeypatch.setattr(capacity, "SECTIONS", ("rates", "node", "memory"))
    monkeypatch.setattr(capacity, "BUILD", ["true"])
    monkeypatch.setattr(capacity, "commands", lambda name: [["sh", "-c", f"echo {name} >>{log}; [ {name} != node ]"]])
    results.record("rates", FIGURES, Origin.now("bench rates"))
    (tmp_path / "python" / "new.py").touch()
    commit(tmp_path)
    assert capacity.main(arguments) == code
    assert log.read_text().split() == measured.split()
