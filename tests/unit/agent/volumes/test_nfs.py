"""Goal: NFS volumes are mounted with the right arguments, and failures are reported. Method: a script in place of
`mount`. `tests/manual.sh vm` has a real server."""

import os
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from knarr.agent.host import mounts
from knarr.agent.pods.env import Sources
from knarr.agent.volumes import Context, PodVolumes, nfs

EXPORT = {"server": "files", "path": "/export"}
CLAIM = {"persistentVolumeClaim": {"claimName": "c"}}


@pytest.fixture
def setup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")

    async def run(source: dict[str, Any], script: str = "") -> dict[str, str]:
        (tmp_path / "mount").write_text(f'#!/bin/sh\necho "$@" >>{tmp_path}/calls\n{script}\n')
        (tmp_path / "mount").chmod(0o755)
        volume = {"metadata": {"name": "pv"}, "spec": {"nfs": EXPORT, "mountOptions": ["nfsvers=4.2", "noexec"]}}
        pod = {"metadata": {"name": "p", "uid": "u"}, "spec": {"volumes": [{"name": "v", **source}]}}
        return await PodVolumes(Context(pod, tmp_path, Sources, AsyncMock(), AsyncMock(return_value=volume))).setup()

    return run


@pytest.mark.parametrize(
    ("source", "arguments", "name"),
    [
        ({"nfs": EXPORT}, "-- files:/export", "v"),
        ({"nfs": {"server": "fd00::1", "path": "/", "readOnly": True}}, "-o ro -- [fd00::1]:/", "v"),
        (CLAIM, "-o nfsvers=4.2,noexec -- files:/export", "pv"),
    ],
)
async def test_the_mount_command(setup: Any, tmp_path: Path, source: Any, arguments: str, name: str) -> None:
    assert await setup(source) == {}
    assert (tmp_path / "calls").read_text() == f"-t nfs {arguments} {tmp_path}/volumes/kubernetes.io~nfs/{name}\n"


async def test_an_export_is_not_mounted_twice(setup: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mounts, "mount_points", lambda below: [str(below / "v")])
    assert await setup({"nfs": EXPORT}) == {} and not (tmp_path / "calls").exists()


async def test_a_failure_has_the_output_of_mount(setup: Any) -> None:
    errors = await setup(CLAIM, "echo access denied >&2; exit 32")
    assert errors["v"].startswith("mount of files:/export failed: access denied")


async def test_a_mount_that_hangs_is_ended(setup: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(nfs, "MOUNT_SECONDS", 0.1)
    assert await setup(CLAIM, "sleep 3600") == {"v": "mount of files:/export failed: no response within 0.1 s"}
