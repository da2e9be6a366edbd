"""Goal: pods get ranges of ids that nobody else has, or do not start. Method: the manager with a mock runtime."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from knarr.agent.pods.env import ConfigError
from knarr.agent.pods.isolation import IsolationSupport, enforce
from knarr.agent.pods.podspec import HOST_IDS_LABEL, NodeFacts, sandbox_spec
from knarr.agent.runtime import (
    ContainerSpec,
    HandlerFeatures,
    Mount,
    RuntimeCallError,
    RuntimeInfo,
    Sandbox,
    SandboxSpec,
    Security,
)
from knarr.agent.runtime.cri import container_config, sandbox_config
from knarr.agent.user_namespaces import id_ranges
from knarr.agent.user_namespaces.id_ranges import IDS_PER_POD
from knarr.agent.user_namespaces.manager import UserNamespaces

from tests.cluster.agent.node import config_for


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> UserNamespaces:
    """Of the blocks 0 to 6 of its pool, the host has 0, a user has parts of 1 and 2, and a process has 3."""
    monkeypatch.setattr(id_ranges, "SUBORDINATE_FILES", (tmp_path / "subuid", tmp_path / "subgid"))
    monkeypatch.setattr(id_ranges, "_mapped_ids", lambda: [range(200_000, 200_001)])
    for path in id_ranges.SUBORDINATE_FILES:
        path.write_text(f"# comment\nalice:100000:65536\nkubelet:0:{7 * IDS_PER_POD}\n")
    features = {"": HandlerFeatures(user_namespaces=True), "old": HandlerFeatures()}
    info = AsyncMock(return_value=RuntimeInfo("containerd", "2", handler_features=features))
    return UserNamespaces(config_for(tmp_path), AsyncMock(info=info))


async def block_of(manager: UserNamespaces, uid: str, handler: str = "") -> float:
    spec = await manager.assign(SandboxSpec(uid, "n", uid, 0, runtime_handler=handler))
    return spec.namespaces.host_ids.start / IDS_PER_POD


def sandbox(uid: str, block: int, ready: bool = True) -> Sandbox:
    return Sandbox(uid, uid, "n", uid, 0, ready, 0, labels={HOST_IDS_LABEL: str(block * IDS_PER_POD)})


async def test_ranges_overlap_nothing_and_are_reused_after_their_release(manager: UserNamespaces) -> None:
    assert await asyncio.gather(*(block_of(manager, uid) for uid in "abca")) == [4, 5, 6, 4]
    with pytest.raises(RuntimeCallError, match="no 65536 ids are free"):
        await block_of(manager, "d")
    manager.release("b")
    assert await block_of(manager, "d") == 5


@pytest.mark.parametrize("blocks", [2, 5], ids=["ends at 2^32", "goes beyond it"])
async def test_no_range_has_the_invalid_last_id(manager: UserNamespaces, blocks: int) -> None:
    for path in id_ranges.SUBORDINATE_FILES:
        path.write_text(f"kubelet:{2**32 - 2 * IDS_PER_POD}:{blocks * IDS_PER_POD}\n")
    assert await block_of(manager, "a") == 2**32 / IDS_PER_POD - 2
    with pytest.raises(RuntimeCallError, match="no 65536 ids are free"):
        await block_of(manager, "b")


async def test_ranges_are_restored_from_sandboxes(manager: UserNamespaces, tmp_path: Path) -> None:
    (tmp_path / "agent/pods/rebooted").mkdir(parents=True)
    invalid = sandbox("twin", 4), sandbox("root", 0)
    manager.restore([sandbox("running", 4), sandbox("rebooted", 5, False), sandbox("finished", 6, False), *invalid])
    assert [await block_of(manager, uid) for uid in ("new", "rebooted", "running")] == [6, 5, 4]
    assert not any(map(manager.is_assigned, invalid))


async def test_a_group_outside_of_the_range_is_reported(manager: UserNamespaces) -> None:
    namespaces = (await manager.assign(SandboxSpec("p", "n", "u", 0))).namespaces
    spec = ContainerSpec("c", 0, "i", namespaces=namespaces, security=Security(supplemental_groups=(IDS_PER_POD,)))
    with pytest.raises(ConfigError, match="must be below 65536"):
        enforce({"spec": {}}, {}, spec, IsolationSupport())


def test_a_pod_cannot_choose_its_range() -> None:
    metadata = {"name": "p", "namespace": "n", "uid": "u", "labels": {HOST_IDS_LABEL: "65536"}}
    facts = NodeFacts("i", "n", (), 1 << 30, Path("/pods"), Path("/logs"))
    assert HOST_IDS_LABEL not in sandbox_spec({"metadata": metadata, "spec": {"containers": []}}, facts, 0).labels


@pytest.mark.parametrize("handler", ["old", "unknown"])
async def test_a_handler_without_user_namespaces_is_rejected(manager: UserNamespaces, handler: str) -> None:
    with pytest.raises(RuntimeCallError, match=f'handler "{handler}" does not support user namespaces'):
        await block_of(manager, "p", handler)


@pytest.mark.parametrize(("line", "error"), [("", "different ranges"), ("kubelet:65536", "invalid line")])
async def test_a_wrong_pool_is_reported(manager: UserNamespaces, tmp_path: Path, line: str, error: str) -> None:
    (tmp_path / "subgid").write_text(line)
    with pytest.raises(RuntimeCallError, match=error):
        await block_of(manager, "p")


async def test_the_range_reaches_sandbox_container_and_mounts(manager: UserNamespaces) -> None:
    spec = await manager.assign(SandboxSpec("p", "n", "u", 0))
    sent = container_config(ContainerSpec("c", 0, "i", mounts=(Mount("/v", "/v"),), namespaces=spec.namespaces))
    options = sent.linux.security_context.namespace_options.userns_options
    assert options == sandbox_config(spec).linux.security_context.namespace_options.userns_options
    for [ids] in (options.uids, options.gids, sent.mounts[0].uidMappings, sent.mounts[0].gidMappings):
        assert (ids.container_id, ids.host_id, ids.length) == (0, 4 * IDS_PER_POD, IDS_PER_POD)
