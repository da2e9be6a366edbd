"""Goal: the containers and pods that kubectl debug creates with each profile."""

from typing import Any

import pytest
from knarr.kubectl.errors import CommandError
from knarr.kubectl.generators.debug import DebugOptions, copy_pod, ephemeral_container, may_lack_capabilities, node_pod

POD: dict[str, Any] = {
    "metadata": {"name": "web", "namespace": "here", "uid": "1", "labels": {"app": "web"}, "annotations": {"a": "b"}},
    "spec": {
        "nodeName": "one",
        "initContainers": [{"name": "first", "image": "app:1"}],
        "containers": [
            {
                "name": "app",
                "image": "app:1",
                "args": ["serve"],
                "livenessProbe": {},
                "securityContext": {"runAsUser": 7},
            },
            {"name": "side", "image": "side:1"},
        ],
        "ephemeralContainers": [{"name": "old", "image": "tools"}],
    },
}


def test_an_ephemeral_container() -> None:
    wanted = DebugOptions("legacy", "tools", ["sh"], stdin=True, tty=True, environment={"A": "b"})
    assert ephemeral_container(wanted, "debugger", "app") == {
        "name": "debugger",
        "image": "tools",
        "command": ["sh"],
        "env": [{"name": "A", "value": "b"}],
        "stdin": True,
        "tty": True,
        "targetContainerName": "app",
        "terminationMessagePolicy": "File",
    }


@pytest.mark.parametrize(
    ("profile", "security"),
    [
        ("legacy", None),
        ("general", {"capabilities": {"add": ["SYS_PTRACE"]}}),
        ("baseline", None),
        ("netadmin", {"capabilities": {"add": ["NET_ADMIN", "NET_RAW"]}}),
        ("sysadmin", {"privileged": True}),
        (
            "restricted",
            {
                "allowPrivilegeEscalation": False,
                "capabilities": {"drop": ["ALL"]},
                "runAsNonRoot": True,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
        ),
    ],
)
def test_the_rights_of_a_profile(profile: str, security: dict[str, Any] | None) -> None:
    container = ephemeral_container(DebugOptions(profile, "tools"), "debugger", "")
    assert container.get("securityContext") == security
    granted = profile in ("general", "netadmin", "sysadmin")
    assert may_lack_capabilities({"spec": {"securityContext": {"runAsUser": 7}}}, container) == granted


def test_a_pod_on_a_node() -> None:
    general = node_pod(DebugOptions("general", "tools"), "one", "debug-one", "debugger")["spec"]
    assert general["hostNetwork"] and general["hostPID"] and general["hostIPC"] and general["nodeName"] == "one"
    assert general["containers"][0]["volumeMounts"] == [{"name": "host-root", "mountPath": "/host"}]
    assert "securityContext" not in general["containers"][0]
    baseline = node_pod(DebugOptions("baseline", "tools"), "one", "debug-one", "debugger")["spec"]
    assert "hostNetwork" not in baseline and "volumes" not in baseline


def test_a_copy_with_a_new_container_is_no_part_of_the_application() -> None:
    copy = copy_pod(DebugOptions("general", "tools", keep=frozenset({"init-containers"})), POD, "copy", "debugger")
    assert copy["metadata"] == {"name": "copy", "namespace": "here"}
    spec = copy["spec"]
    assert [each["name"] for each in spec["containers"]] == ["app", "side", "debugger"]
    assert spec["shareProcessNamespace"] and spec["initContainers"]
    assert not {"nodeName", "ephemeralContainers"} & set(spec) and "livenessProbe" not in spec["containers"][0]
    assert POD["spec"]["nodeName"] == "one" and "livenessProbe" in POD["spec"]["containers"][0]


def test_a_copy_with_a_changed_container_and_other_images() -> None:
    wanted = DebugOptions("legacy", command=["sh"], images={"*": "all:2", "app": "app:2"}, same_node=True)
    copy = copy_pod(wanted, POD, "copy", "app")
    assert copy["metadata"] == {"name": "copy", "namespace": "here", "annotations": {"a": "b"}}
    app, side = copy["spec"]["containers"]
    assert (app["image"], side["image"], app["command"]) == ("app:2", "all:2", ["sh"]) and "args" not in app
    assert copy["spec"]["nodeName"] == "one"
    only_images = copy_pod(wanted, POD, "copy", "")
    assert only_images["metadata"]["labels"] == {"app": "web"} and only_images["spec"]["containers"][0]["args"]
    with pytest.raises(CommandError, match="you must specify image when creating new container"):
        copy_pod(DebugOptions("legacy", command=["sh"]), POD, "copy", "new")
