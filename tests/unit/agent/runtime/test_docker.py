"""Goal: Docker is asked for what a pod's configuration says, and an Engine that is too old is named. Method: documents
for given values; an Engine of this test that only knows its version."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest
from knarr.agent import AgentError
from knarr.agent.daemons.docker import wait_for_engine
from knarr.agent.runtime import (
    ContainerSpec,
    ContainerState,
    Limits,
    Mount,
    Namespaces,
    RuntimeCallError,
    SandboxSpec,
    Security,
    SELinuxLabel,
)
from knarr.agent.runtime.docker import convert, plugins
from knarr.agent.runtime.docker.engine import Engine
from knarr.agent.runtime.docker.unified import apply_unified

HERE = convert.Machine()
BOX = SandboxSpec("p", "ns", "u", 1, hostname="h", log_directory="/logs", annotations={"a": "b"})
SPEC = ContainerSpec("c", 2, "sha256:1", image_name="web:1", log_path="c/2.log", labels={"own": "x"})


def test_a_container_joins_its_sandbox() -> None:
    made = convert.container_document("box", SPEC, BOX, "/group", convert.Machine(0, 10, 3))
    host = made["HostConfig"]
    assert (host["NetworkMode"], host["IpcMode"], host["PidMode"]) == ("container:box", "container:box", "")
    assert host["CgroupParent"] == "/group" and host["LogConfig"]["Config"] == {"max-size": "10", "max-file": "3"}
    shared = replace(SPEC, namespaces=Namespaces(share_process=True, target=""))
    assert convert.container_document("box", shared, BOX, "", HERE)["HostConfig"]["PidMode"] == "container:box"
    debug = replace(SPEC, namespaces=Namespaces(target="other"))
    assert convert.container_document("box", debug, BOX, "", HERE)["HostConfig"]["PidMode"] == "container:other"
    assert convert.sandbox_document(BOX, "pause", "", HERE)["HostConfig"]["NetworkMode"] == "none"


def test_settings_of_a_container() -> None:
    spec = replace(
        SPEC,
        command=("sh",),
        mounts=(Mount("/in", "/out", True, "HostToContainer"),),
        limits=Limits(cpu_shares=2, cpu_quota=50_000, cpu_period=100_000, memory=1 << 20),
        security=Security(user=5, group=6, supplemental_groups=(7,), no_new_privs=True, masked_paths=("/m",)),
    )
    made = convert.container_document("box", spec, BOX, "", HERE)
    host = made["HostConfig"]
    assert (made["Entrypoint"], made["Cmd"], made["User"]) == (["sh"], None, "5:6")
    assert host["SecurityOpt"] == ["no-new-privileges", "seccomp=unconfined"]
    assert host["GroupAdd"] == ["7"] and host["MaskedPaths"] == ["/m"]
    [mount] = host["Mounts"]
    assert (mount["ReadOnly"], mount["BindOptions"]) == (True, {"Propagation": "rslave", "ReadOnlyNonRecursive": True})
    assert {name: host[name] for name in convert.limits(spec.limits)} == {
        "Memory": 1 << 20,
        "MemorySwap": 1 << 20,
        "CpuShares": 2,
        "CpuQuota": 50_000,
        "CpuPeriod": 100_000,
    }
    strict = replace(SPEC, security=Security(supplemental_groups_strict=True))
    with pytest.raises(RuntimeCallError, match="supplementalGroupsPolicy Strict"):
        convert.container_document("box", strict, BOX, "", HERE)


def test_a_container_is_read_back() -> None:
    made = convert.container_document("box", SPEC, BOX, "", HERE)
    state = {
        "Status": "created",
        "ExitCode": 127,
        "Error": "no such program",
        "OOMKilled": False,
        "StartedAt": "0001-01-01T00:00:00Z",
        "FinishedAt": "0001-01-01T00:00:00Z",
    }
    created = "2026-01-01T00:00:01.5Z"
    document = {"Id": "i", "Created": created, "State": state, "Config": {"Labels": made["Labels"]}}
    found = convert.container(document, "web@sha256:2")
    assert (found.state, found.reason, found.message) == (ContainerState.EXITED, "StartError", "no such program")
    assert (found.name, found.attempt, found.sandbox_id, found.labels) == ("c", 2, "box", {"own": "x"})
    assert (found.image, found.log_path, found.started_at) == ("web:1", "/logs/c/2.log", 0)
    assert found.finished_at == found.created_at == 1_767_225_601_500_000_000


@pytest.mark.parametrize(
    ("text", "nanoseconds"),
    [
        ("0001-01-01T00:00:00Z", 0),
        ("1970-01-01T00:00:02Z", 2_000_000_000),
        ("1970-01-01T00:00:02.000000001Z", 2_000_000_001),
        ("1970-01-01T01:00:02.5+01:00", 2_500_000_000),
    ],
)
def test_times(text: str, nanoseconds: int) -> None:
    assert convert.nanoseconds(text) == nanoseconds


async def fake_engine(directory: Path, body: bytes) -> asyncio.Server:
    """Gives the same response to every request."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n" % len(body) + body)
        writer.close()

    return await asyncio.start_unix_server(answer, directory / "docker.sock")


async def test_a_docker_that_is_too_old_is_named(tmp_path: Path) -> None:
    async with await fake_engine(tmp_path, b'{"Version": "19.03.15", "ApiVersion": "1.40", "MinAPIVersion": "1.12"}'):
        with pytest.raises(AgentError, match=r"Docker 19\.03\.15 is too old: 20\.10 or later is needed"):
            await wait_for_engine(f"unix://{tmp_path}/docker.sock")


@pytest.mark.parametrize("field", [b'"error": "denied"', b'"errorDetail": {"message": "denied"}'])
async def test_a_failure_among_progress_lines_is_raised(field: bytes, tmp_path: Path) -> None:
    engine = Engine(f"unix://{tmp_path}/docker.sock")
    async with await fake_engine(tmp_path, b'{"ApiVersion": "1.48", %s}' % field):
        with pytest.raises(RuntimeCallError, match="denied"):
            await engine.complete("/images/create", {})
    await engine.close()


def test_the_systemd_driver_gets_the_name_of_a_slice() -> None:
    assert convert.docker_cgroup_parent("systemd", "/a.slice/a-pod1.slice") == "a-pod1.slice"
    assert convert.docker_cgroup_parent("systemd", "/a/pod1") == ""
    assert convert.docker_cgroup_parent("cgroupfs", "/a/pod1") == "/a/pod1"


@pytest.mark.parametrize(
    ("security", "user"), [(Security(), ""), (Security(group=3), "0:3"), (Security(username="www", group=3), "www:3")]
)
def test_the_group_is_kept_without_a_numeric_user(security: Security, user: str) -> None:
    assert convert.container_document("box", replace(SPEC, security=security), BOX, "", HERE)["User"] == user


def test_apparmor_and_selinux_are_passed_on() -> None:
    security = Security(seccomp="RuntimeDefault", apparmor="Localhost:web", selinux=SELinuxLabel(level="s0:c1,c2"))
    spec = replace(SPEC, security=security, mounts=(Mount("/in", "/out", True, selinux_relabel=True),))
    host = convert.container_document("box", spec, BOX, "", HERE)["HostConfig"]
    assert host["SecurityOpt"] == ["apparmor=web", "label=level:s0:c1,c2"]
    assert (host["Mounts"], host["Binds"]) == ([], ["/out:/in:ro,Z"])


def test_unified_settings_go_only_into_the_cgroup_of_the_container(tmp_path: Path) -> None:
    group = tmp_path / "sys/fs/cgroup/a.slice/docker-c0ffee.scope"
    for directory in (group / "init.scope", tmp_path / "proc/7"):
        directory.mkdir(parents=True)
    (tmp_path / "proc/7/cgroup").write_text("0::/a.slice/docker-c0ffee.scope/init.scope\n")
    apply_unified("c0ffee", 7, {"memory.oom.group": "1"}, tmp_path)
    apply_unified("reused-pid", 7, {"memory.swap.max": "0"}, tmp_path)
    apply_unified("ended", 0, {"memory.swap.max": "0"}, tmp_path)
    assert {path: path.read_text() for path in tmp_path.rglob("memory.*")} == {group / "memory.oom.group": "1"}


async def test_a_cni_plugin_that_hangs_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plugins, "PLUGIN_SECONDS", 0.05)
    (tmp_path / "a.conflist").write_text('{"name": "a", "plugins": [{"type": "bridge"}]}')
    (tmp_path / "loopback").write_text("#!/bin/sh\nexec sleep 600\n")
    (tmp_path / "loopback").chmod(0o755)
    with pytest.raises(RuntimeCallError, match="CNI plugin loopback did not finish"):
        await plugins.Plugins(str(tmp_path), tmp_path, tmp_path).add("box", BOX, "")
