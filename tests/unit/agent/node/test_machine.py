"""Goal: reservations and eviction thresholds reduce what pods may request. Method: a machine with round numbers."""

from pathlib import Path

import pytest
from knarr.agent import AgentError
from knarr.agent.node.machine import Machine, allocatable, check_reserved, measure
from knarr.settings.declarations import Settings

from tests.cluster.agent.node import config_for

MACHINE = Machine(cpus=4, memory=8 << 30, memory_available=0, disk=10**11, disk_available=0, pids=0, pids_max=32768)


def amounts(**settings: object) -> list[str]:
    found = allocatable(MACHINE, config_for(Path(), **settings))
    return [found[name] for name in ("cpu", "memory", "ephemeral-storage", "pods")]


def test_allocatable_is_capacity_less_reserved_and_eviction_thresholds() -> None:
    assert amounts() == ["4", f"{(8192 - 100) << 10}Ki", str(90 * 10**9), "110"]
    assert amounts(
        settings=Settings(system_reserved=("cpu=500m", "memory=1Gi", "ephemeral-storage=5G"), max_pods=7),
        eviction_hard={"memory.available": "25%", "nodefs.available": "1G"},
    ) == ["3500m", f"{5 << 20}Ki", str(94 * 10**9), "7"]


def test_a_reservation_of_the_whole_machine_is_rejected() -> None:
    with pytest.raises(AgentError, match="system-reserved memory=8Gi leaves nothing"):
        check_reserved(MACHINE, config_for(Path(), settings=Settings(system_reserved=("memory=8Gi",))))


def test_free_huge_pages_are_not_available_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sizes = {"MemTotal": 8192, "MemFree": 90, "MemAvailable": 100, "AnonPages": 1000, "Hugetlb": 6144}
    meminfo, read = "".join(f"{name}: {size} kB\n" for name, size in sizes.items()), Path.read_text
    monkeypatch.setattr(Path, "read_text", lambda path, **_: meminfo if path.name == "meminfo" else read(path))
    assert measure(tmp_path).memory_available == 100 << 10
