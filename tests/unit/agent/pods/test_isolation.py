"""Goal: a container gets the isolation that its pod requires, or does not start. Method: tables, from a pod's spec to
the CRI's request."""

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.pods.container_start import ContainerStarter
from knarr.agent.pods.env import ConfigError
from knarr.agent.pods.isolation import RECURSIVE_MOUNTS, IsolationSupport, enforce, thermal_paths
from knarr.agent.pods.podspec import NodeFacts, container_spec
from knarr.agent.pods.security import APPARMOR_ANNOTATION
from knarr.agent.pools import Pools
from knarr.agent.runtime import ContainerSpec, Image, Mount, RuntimeCallError, SandboxSpec
from knarr.agent.runtime.cri import container_config

NOTHING = IsolationSupport()
EVERYTHING = IsolationSupport(apparmor=True, host_selinux=True, runtime_selinux=True, recursive_readonly=True)


def request(
    support: IsolationSupport, own: Any = None, recursive: str = "Disabled", annotation: str = "", **spec: Any
) -> Any:
    mount = {"name": "v", "mountPath": "/v", "readOnly": True, "recursiveReadOnly": recursive}
    container = {"name": "c", "securityContext": own, "volumeMounts": [mount]}
    metadata = {"name": "p", "namespace": "n", "uid": "u", "annotations": {f"{APPARMOR_ANNOTATION}c": annotation}}
    pod = {"metadata": metadata, "spec": {"containers": [container], **spec}}
    facts = NodeFacts("i", "n", (), 1 << 30, Path("/pods"), Path("/logs"))
    mounts = (Mount("/v", "/host", readonly=True, selinux_relabel=True),)
    desired = container_spec(pod, container, 0, 0, "image", Image("image"), mounts, facts)
    return container_config(enforce(pod, container, desired, support))


def profile(name: str) -> dict[str, Any]:
    return {"appArmorProfile": {"type": "Localhost", "localhostProfile": name}}


@pytest.mark.parametrize(
    ("support", "fields", "reason"),
    [
        (EVERYTHING, {"hostUsers": False}, "user namespace"),
        (NOTHING, {"own": profile("a")}, "AppArmor is not enabled"),
        (NOTHING, {"annotation": "runtime/default"}, "AppArmor is not enabled"),
        (NOTHING, {"securityContext": {"seLinuxOptions": {"type": "web_t"}}}, "not enabled on the host"),
        (IsolationSupport(host_selinux=True), {"own": {"seLinuxOptions": {"level": "s0"}}}, "in the container runtime"),
        (NOTHING, {"securityContext": {"supplementalGroupsPolicy": "Strict"}}, "Strict is not supported"),
        (NOTHING, {"recursive": "Enabled"}, "not supported by the runtime"),
    ],
)
def test_isolation_that_the_node_lacks_is_rejected(
    support: IsolationSupport, fields: dict[str, Any], reason: str
) -> None:
    with pytest.raises(ConfigError, match=reason):
        request(support, **fields)


@pytest.mark.parametrize("label", [{}, {"level": "s0"}, {"type": "spc_t"}])
def test_optional_isolation_is_left_out_where_it_is_missing(label: dict[str, str]) -> None:
    (mount,) = request(NOTHING, {"seLinuxOptions": label}, "IfPossible", "unconfined", hostUsers=True).mounts
    assert mount.readonly and not mount.recursive_read_only and not mount.selinux_relabel


@pytest.mark.parametrize("mode", ["Enabled", "IfPossible"])
def test_labels_and_mount_options_reach_the_runtime(mode: str) -> None:
    sent = request(EVERYTHING, recursive=mode, securityContext={"seLinuxOptions": {"type": "web_t", "level": "s0"}})
    label = sent.linux.security_context.selinux_options
    assert (label.type, label.level, sent.annotations[RECURSIVE_MOUNTS]) == ("web_t", "s0", '["/v"]')
    assert sent.mounts[0].recursive_read_only and sent.mounts[0].selinux_relabel


@pytest.mark.parametrize(
    ("own", "annotation", "expected"),
    [(profile("own"), "localhost/old", "own"), (None, "localhost/old", "old"), (None, "", "pod")],
)
def test_the_most_specific_apparmor_profile_is_used(own: Any, annotation: str, expected: str) -> None:
    sent = request(EVERYTHING, own, annotation=annotation, securityContext=profile("pod"))
    assert sent.linux.security_context.apparmor.localhost_ref == expected


def test_a_group_alone_runs_as_root_if_the_image_has_no_user() -> None:
    sent = request(NOTHING, {"runAsGroup": 3000}).linux.security_context
    assert sent.HasField("run_as_user") and (sent.run_as_user.value, sent.run_as_group.value) == (0, 3000)


async def test_a_name_conflict_removes_only_the_pods_own_container() -> None:
    runtime = AsyncMock()
    runtime.create_container.side_effect = [RuntimeCallError('name "c" is reserved for "foreign"'), "new"]
    runtime.containers.return_value = [Mock(id="previous", attempt=0), Mock(id="lost", attempt=1)]
    starter = ContainerStarter(runtime, Mock(), Mock(), Pools())
    assert await starter._create("s", ContainerSpec("c", 1, "i"), SandboxSpec("p", "n", "u", 0)) == "new"
    runtime.remove_container.assert_awaited_once_with("lost")


@pytest.mark.parametrize("privileged", [False, True])
def test_thermal_counters_are_masked_like_the_other_paths(tmp_path: Path, privileged: bool) -> None:
    for name in ("cpu0/thermal_throttle", "cpu1", "cpufreq/thermal_throttle"):
        (tmp_path / name).mkdir(parents=True)
    made = request(IsolationSupport(masked_paths=thermal_paths(tmp_path)), {"privileged": privileged})
    thermal = [path for path in made.linux.security_context.masked_paths if "thermal" in path]
    assert thermal == ([] if privileged else [str(tmp_path / "cpu0/thermal_throttle")])
