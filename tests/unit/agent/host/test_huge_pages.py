"""Goal: huge pages are offered, admitted and limited as by a kubelet. Method: directories instead of the kernel's."""

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.host import huge_pages, mounts
from knarr.agent.host.cgroups import Cgroups
from knarr.agent.node.machine import allocatable, measure
from knarr.agent.pods.admission import admit, demands
from knarr.agent.pods.env import Sources, resource_value
from knarr.agent.pods.resources import container_limits
from knarr.agent.volumes import Context, PodVolumes

from tests.cluster.agent.node import config_for

SMALL, LARGE = {"hugepages-2Mi": "6Mi"}, {"hugepages-1Gi": "1Gi"}


@pytest.fixture(autouse=True)
def pools(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(huge_pages, "POOLS", tmp_path)
    for kilobytes, pages in ((2048, "5\n"), (1 << 20, "0\n")):
        (pool := tmp_path / f"hugepages-{kilobytes}kB").mkdir()
        (pool / "nr_hugepages").write_text(pages)


def pod_with(*amounts: dict[str, str], **spec: Any) -> dict[str, Any]:
    containers = [{"name": f"c{n}", "resources": {"requests": each, "limits": each}} for n, each in enumerate(amounts)]
    return {"metadata": {}, "spec": {"containers": containers, **spec}}


def test_the_pools_are_allocatable_once_and_not_as_memory(tmp_path: Path) -> None:
    offered = allocatable(replace(measure(tmp_path), memory=1110 << 20), config_for(tmp_path))
    assert [offered[name] for name in (*SMALL, *LARGE, "memory")] == ["10Mi", "0", "1024000Ki"]
    node, pod = {"metadata": {"name": "n"}, "status": {"allocatable": offered}}, pod_with(SMALL)
    assert admit(pod, node, []) is None
    rejection = admit(pod, node, [demands(pod)])
    assert rejection and rejection.reason == "OutOfhugepages-2Mi" and f"used: {6 << 20}" in rejection.message


def test_a_container_without_a_limit_gets_only_the_pod_level_one() -> None:
    total = {"hugepages-2Mi": "8Mi"}
    for resources, inherited in (({}, 0), ({"requests": total, "limits": total}, 8 << 20)):
        pod = pod_with(SMALL, {}, resources=resources)
        limits = [container_limits(pod, each, 1 << 30).huge_pages for each in pod["spec"]["containers"]]
        assert limits == [{2 << 20: 6 << 20}, {2 << 20: inherited}]
        selector, sources = {"resource": "limits.hugepages-2Mi", "divisor": "1Mi"}, Sources(allocatable=total)
        assert [resource_value(pod, name, selector, sources) for name in ("c0", "c1")] == ["6", "0"]


@pytest.mark.parametrize(("hierarchy", "suffix"), [("", "max"), ("unified", "max"), ("hugetlb", "limit_in_bytes")])
def test_the_cgroups_allow_only_the_requested_pages(tmp_path: Path, hierarchy: str, suffix: str) -> None:
    (group := tmp_path / hierarchy / "pod/id").mkdir(parents=True)
    if suffix == "max":
        (tmp_path / hierarchy / "cgroup.controllers").write_text("hugetlb")
    Cgroups.detect(tmp_path).limit_pod_huge_pages("/pod", {2 << 20: 6})
    Cgroups.detect(tmp_path).limit_container_huge_pages("/pod/id", {2 << 20: 4})
    names = ("hugetlb.2MB", "hugetlb.2MB.rsvd", "hugetlb.1GB", "id/hugetlb.2MB")
    assert [(group.parent / f"{name}.{suffix}").read_text() for name in names] == ["6", "6", "0", "4"]


def test_without_the_controller_only_a_pod_with_huge_pages_fails(tmp_path: Path) -> None:
    Cgroups.detect(tmp_path).limit_pod_huge_pages("/pod", {})
    with pytest.raises(OSError, match="the hugetlb cgroup controller is not available"):
        Cgroups.detect(tmp_path).limit_pod_huge_pages("/pod", {2 << 20: 2 << 20})


@pytest.mark.parametrize(
    ("medium", "amounts", "expected"),
    [
        ("HugePages", SMALL, f"pagesize={2 << 20}"),
        ("HugePages-1Gi", SMALL | LARGE, f"pagesize={1 << 30}"),
        ("HugePages", SMALL | LARGE, "multiple huge page sizes"),
        ("HugePages-1Gi", SMALL, "no resource request"),
        ("HugePages", {}, "no resource request"),
        ("HugePages-x", SMALL, "quantit"),
    ],
)
async def test_an_empty_dir_has_a_requested_page_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, medium: str, amounts: dict[str, str], expected: str
) -> None:
    monkeypatch.setattr(mounts, "mount", mount := Mock())
    pod = pod_with(amounts, volumes=[{"name": "v", "emptyDir": {"medium": medium}}])
    errors = await PodVolumes(Context(pod, tmp_path, Sources, AsyncMock())).setup()
    assert expected in (errors.get("v") or mount.call_args.kwargs["data"])
