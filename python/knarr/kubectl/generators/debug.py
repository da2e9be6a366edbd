"""The containers and pods of `kubectl debug`, as values: nothing here talks to a server.

    ephemeral   a new container in a running pod
    copy        a copy of a pod, with a new container or a changed one
    node        a new pod on a node

A profile says which rights the debugging container gets. Source: kubectl `pkg/cmd/debug`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from knarr.client.workloads import container_named
from knarr.kubectl.errors import CommandError
from knarr.kubectl.resource.local_patch import patch_locally
from knarr.kubectl.session import Object

Style = Literal["ephemeral", "copy", "node"]

PROFILES: Final = ("legacy", "general", "baseline", "restricted", "netadmin", "sysadmin")
#: Profiles whose pods on a node share its network, processes and IPC, and those that also see its files.
_HOST_NAMESPACE_PROFILES: Final = ("legacy", "general", "netadmin", "sysadmin")
_HOST_ROOT_PROFILES: Final = ("legacy", "general", "sysadmin")
_RESTRICTED: Final[Object] = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}
_PROBES: Final = {"liveness": "livenessProbe", "readiness": "readinessProbe", "startup": "startupProbe"}


@dataclass(frozen=True, slots=True)
class DebugOptions:
    """The options of `kubectl debug`.
    command: for the container; with arguments_only, arguments for its own command.
    images: new images for the containers of a copy, `*` for all.
    keep: what a copy retains: labels, annotations, liveness, readiness, startup, init-containers.
    custom: a strategic merge patch for the container, after the profile."""

    profile: str
    image: str = ""
    command: Sequence[str] = ()
    arguments_only: bool = False
    environment: Mapping[str, str] = field(default_factory=dict)
    pull_policy: str = ""
    stdin: bool = False
    tty: bool = False
    images: Mapping[str, str] = field(default_factory=dict)
    keep: frozenset[str] = frozenset()
    share_processes: bool | None = None
    same_node: bool = False
    custom: Mapping[str, Any] = field(default_factory=dict)


def ephemeral_container(wanted: DebugOptions, name: str, target: str) -> Object:
    """Build an ephemeral container. target: the container whose processes the new one shall see."""
    container = _new_container(wanted, name) | ({"targetContainerName": target} if target else {})
    _apply_profiles(container, wanted, "ephemeral")
    return container


def node_pod(wanted: DebugOptions, node: str, pod: str, name: str) -> Object:
    container = _new_container(wanted, name)
    spec: Object = {
        "containers": [container],
        "nodeName": node,
        "restartPolicy": "Never",
        "tolerations": [{"operator": "Exists"}],
    }
    if wanted.profile in _HOST_NAMESPACE_PROFILES:
        spec |= {"hostNetwork": True, "hostPID": True, "hostIPC": True}
    if wanted.profile in _HOST_ROOT_PROFILES:
        spec["volumes"] = [{"name": "host-root", "hostPath": {"path": "/"}}]
        container["volumeMounts"] = [{"name": "host-root", "mountPath": "/host"}]
    _apply_profiles(container, wanted, "node")
    labels = {"app.kubernetes.io/managed-by": "kubectl-debug"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod, "labels": labels}, "spec": spec}


def copy_pod(wanted: DebugOptions, pod: Object, name: str, container: str) -> Object:
    """Copy a pod for debugging. name: of the copy. container: a new one, or one of the pod that is changed; "": only
    the images change. Raises CommandError."""
    spec = deepcopy(pod["spec"])
    spec.pop("ephemeralContainers", None)
    if wanted.share_processes is not None:
        spec["shareProcessNamespace"] = wanted.share_processes
    if not wanted.same_node:
        spec.pop("nodeName", None)
    for each in spec["containers"]:
        each["image"] = wanted.images.get(each["name"]) or wanted.images.get("*") or each["image"]
    kept = {key: value for key, value in pod["metadata"].items() if key in ("namespace", "labels", "annotations")}
    copy: Object = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, **kept}, "spec": spec}
    if container:
        changed = _changed_container(wanted, copy, container)
        _strip_copied_pod(copy, wanted)
        _apply_profiles(changed, wanted, "copy")
    return copy


def may_lack_capabilities(pod: Object, container: Object) -> bool:
    """Whether the profile's capabilities have no effect, because the pod runs as another user than root."""
    security = container.get("securityContext") or {}
    user = security.get("runAsUser", 1)
    granted = security.get("privileged") or (security.get("capabilities") or {}).get("add")
    return bool((pod["spec"].get("securityContext") or {}).get("runAsUser") and user != 0 and granted)


def _new_container(wanted: DebugOptions, name: str) -> Object:
    container: Object = {"name": name, "image": wanted.image, "terminationMessagePolicy": "File"}
    container |= {"stdin": True} if wanted.stdin else {}
    container |= {"tty": True} if wanted.tty else {}
    _configure(container, wanted)
    return container


def _changed_container(wanted: DebugOptions, pod: Object, name: str) -> Object:
    container = container_named(pod, name)
    if container is None:
        if not wanted.image:
            raise CommandError("you must specify image when creating new container")
        container = _new_container(wanted, name)
        pod["spec"]["containers"].append(container)
        return container
    if wanted.command and not wanted.arguments_only:
        container.pop("args", None)
    container |= {"stdin": wanted.stdin, "tty": wanted.tty}
    container |= {"image": wanted.image} if wanted.image else {}
    _configure(container, wanted)
    return container


def _configure(container: Object, wanted: DebugOptions) -> None:
    if wanted.command:
        container["args" if wanted.arguments_only else "command"] = list(wanted.command)
    if wanted.environment:
        container["env"] = [{"name": name, "value": value} for name, value in wanted.environment.items()]
    if wanted.pull_policy:
        container["imagePullPolicy"] = wanted.pull_policy


def _apply_profiles(container: Object, wanted: DebugOptions, style: Style) -> None:
    _set_security_context(container, wanted.profile, style)
    if wanted.custom:
        pod = {"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [container]}}
        patch = {"spec": {"containers": [{**wanted.custom, "name": container["name"]}]}}
        container |= patch_locally(pod, patch, "strategic")["spec"]["containers"][0]


def _set_security_context(container: Object, profile: str, style: Style) -> None:
    """Set the container's rights according to the profile."""
    if profile in ("baseline", "restricted") or (profile, style) == ("general", "node"):
        container.pop("securityContext", None)
    if profile == "restricted":
        container["securityContext"] = deepcopy(_RESTRICTED)
    if profile == "sysadmin":
        container.setdefault("securityContext", {})["privileged"] = True
    added = ["SYS_PTRACE"] if profile == "general" and style != "node" else []
    added += ["NET_ADMIN", "NET_RAW"] if profile == "netadmin" else []
    if added:
        capabilities = container.setdefault("securityContext", {}).setdefault("capabilities", {})
        capabilities["add"] = [*(capabilities.get("add") or []), *added]


def _strip_copied_pod(pod: Object, wanted: DebugOptions) -> None:
    """Remove what makes the copy a part of the application: Services find it by its labels, and probes restart it."""
    meta, spec = pod["metadata"], pod["spec"]
    if wanted.profile == "legacy":
        meta.pop("labels", None)
        return
    for name in ("labels", "annotations"):
        if name not in wanted.keep:
            meta.pop(name, None)
    for name, probe in _PROBES.items():
        if name not in wanted.keep:
            for container in spec["containers"]:
                container.pop(probe, None)
    if "init-containers" not in wanted.keep:
        spec.pop("initContainers", None)
    spec.setdefault("shareProcessNamespace", True)
