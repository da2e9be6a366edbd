"""Goal: the memory limits of cgroups and of the process are found. Method: the kernel's files in a directory, and a
child with a resource limit."""

import subprocess
import sys
from pathlib import Path

import pytest
from knarr.kits.system.memory_limit import cgroup_limits, memory_limit

V1, V2 = "cgroup cgroup rw,memory", "cgroup2 cgroup2 rw"


@pytest.mark.parametrize(
    ("mount", "root", "line", "files", "limits"),
    [
        (V2, "/", "0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "7", "c/memory.max": "1"}, [7]),
        (V2, "/", "0::/", {"memory.max": "9", "memory.high": "8"}, [9, 8]),
        (V1, "/", "4:memory:/a", {"a/memory.limit_in_bytes": "5", "memory.limit_in_bytes": "6"}, [5, 6]),
        (V1, "/docker/x", "4:memory:/docker/x", {"memory.limit_in_bytes": "5"}, [5]),
        (V1, "/docker/x", "4:memory:/other", {"memory.limit_in_bytes": "5"}, []),
        (V1, "/", "3:cpu:/a", {"a/memory.limit_in_bytes": "5"}, []),
    ],
)
def test_the_limits_of_the_cgroup_and_its_ancestors_are_found(
    tmp_path: Path, mount: str, root: str, line: str, files: dict[str, str], limits: list[int]
) -> None:
    for name, text in files.items():
        (tmp_path / "c groups" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "c groups" / name).write_text(f"{text}\n")
    (tmp_path / "cgroup").write_text(f"{line}\n")
    (tmp_path / "mountinfo").write_text(f"30 20 0:26 {root} {tmp_path}/c\\040groups rw shared:4 - {mount}\n")
    assert list(cgroup_limits(tmp_path)) == limits
    assert not limits or memory_limit(tmp_path) == min(limits)


def test_without_cgroups_the_host_has_a_limit(tmp_path: Path) -> None:
    assert memory_limit(tmp_path) > 1 << 20


@pytest.mark.parametrize("kind", ["RLIMIT_DATA", "RLIMIT_AS"])
def test_a_resource_limit_counts(kind: str) -> None:
    script = (
        "import resource; from knarr.kits.system.memory_limit import memory_limit;"
        f"resource.setrlimit(resource.{kind}, (limit := memory_limit() - 4096, limit)); assert memory_limit() == limit"
    )
    subprocess.run([sys.executable, "-c", script], check=True)
