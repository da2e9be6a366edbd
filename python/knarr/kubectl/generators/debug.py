"""Builds the containers and pods of `kubectl debug`, without a server. There are three styles:

    ephemeral   a new container in a running pod
    copy        a copy of a pod, with a new container or a changed one
    node        a new pod on a node

A profile says which rights the debugging container gets. Source: kubectl `pkg/cmd/debug`.
"""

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
#: With these profiles, a pod that debugs a node shares the node's network, processes and IPC.
_HOST_NAMESPACE_PROFILES: Final = ("legacy", "general", "netadmin", "sysadmin")
#: With these profiles, the pod also sees the node's files.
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
    profile: str
    image: str = ""
    command: Sequence[str] = ()
    arguments_only: bool = False  # whether `command` holds only the arguments
    environment: Mapping[str, str] = field(default_factory=dict)
    pull_policy: str = ""
    stdin: bool = False
    tty: bool = False
    images: Mapping[str, str] = field(default_factory=dict)  # new images for a copy, by container; `*` for all
    keep: frozenset[str] = frozenset()  # what a copy keeps, by the names of the --keep-* flags
    share_processes: bool | None = None
    same_node: bool = False
    custom: Mapping[str, Any] = field(default_factory=dict)  # a patch for the container, applied after the profile


def ephemeral_container(options: DebugOptions, name: str, target: str) -> Object:
    """Build an ephemeral container that sees the processes of the container `target`."""
    container = _new_container(options, name) | ({"targetContainerName": target} if target else {})
    _apply_profiles(container, options, "ephemeral")
    return container


def node_pod(options: DebugOptions, node: str, pod: str, name: str) -> Object:
    container = _new_container(options, name)
    spec: Object = {
        "containers": [container],
        "nodeName": node,
        "restartPolicy": "Never",
        "tolerations": [{"operator": "Exists"}],
    }
    if options.profile in _HOST_NAMESPACE_PROFILES:
        spec |= {"hostNetwork": True, "hostPID": True, "hostIPC": True}
    if options.profile in _HOST_ROOT_PROFILES:
        spec["volumes"] = [{"name": "host-root", "hostPath": {"path": "/"}}]
        container["volumeMounts"] = [{"name": "host-root", "mountPath": "/host"}]
    _apply_profiles(container, options, "node")
    labels = {"app.kubernetes.io/managed-by": "kubectl-debug"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod, "labels": labels}, "spec": spec}


def copy_pod(options: DebugOptions, pod: Object, name: str, container: str) -> Object:
    """Copy a pod under a new `name`, and add or change `container`. If that is "", only the images change. Raises
    CommandError."""
    spec = deepcopy(pod["spec"])
    spec.pop("ephemeralContainers", None)
    if options.share_processes is not None:
        spec["shareProcessNamespace"] = options.share_processes
    if not options.same_node:
        spec.pop("nodeName", None)
    for each in spec["containers"]:
        each["image"] = options.images.get(each["name"]) or options.images.get("*") or each["image"]
    kept = {key: value for key, value in pod["metadata"].items() if key in ("namespace", "labels", "annotations")}
    copy: Object = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, **kept}, "spec": spec}
    if container:
        changed = _add_or_update_container(options, copy, container)
        _strip_copied_pod(copy, options)
        _apply_profiles(changed, options, "copy")
    return copy


def may_lack_capabilities(pod: Object, container: Object) -> bool:
    """Whether the profile's capabilities have no effect, because the pod runs as a non-root user."""
    security = container.get("securityContext") or {}
    user = security.get("runAsUser", 1)
    granted = security.get("privileged") or (security.get("capabilities") or {}).get("add")
    return bool((pod["spec"].get("securityContext") or {}).get("runAsUser") and user != 0 and granted)


def _new_container(options: DebugOptions, name: str) -> Object:
    container: Object = {"name": name, "image": options.image, "terminationMessagePolicy": "File"}
    container |= {"stdin": True} if options.stdin else {}
    container |= {"tty": True} if options.tty else {}
    _apply_container_options(container, options)
    return container


def _add_or_update_container(options: DebugOptions, pod: Object, name: str) -> Object:
    container = container_named(pod, name)
    if container is None:
        if not options.image:
            raise CommandError("you must specify image when creating new container")
        container = _new_container(options, name)
        pod["spec"]["containers"].append(container)
        return container
    if options.command and not options.arguments_only:
        container.pop("args", None)
    container |= {"stdin": options.stdin, "tty": options.tty}
    container |= {"image": options.image} if options.image else {}
    _apply_container_options(container, options)
    return container


def _apply_container_options(container: Object, options: DebugOptions) -> None:
    if options.command:
        container["args" if options.arguments_only else "command"] = list(options.command)
    if options.environment:
        container["env"] = [{"name": name, "value": value} for name, value in options.environment.items()]
    if options.pull_policy:
        container["imagePullPolicy"] = options.pull_policy


def _apply_profiles(container: Object, options: DebugOptions, style: Style) -> None:
    _set_security_context(container, options.profile, style)
    if options.custom:
        pod = {"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [container]}}
        patch = {"spec": {"containers": [{**options.custom, "name": container["name"]}]}}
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


def _strip_copied_pod(pod: Object, options: DebugOptions) -> None:
    """Strip labels, probes and the like from the copy, so that Services do not select it and probes do not kill it."""
    meta, spec = pod["metadata"], pod["spec"]
    if options.profile == "legacy":
        meta.pop("labels", None)
        return
    for name in ("labels", "annotations"):
        if name not in options.keep:
            meta.pop(name, None)
    for name, probe in _PROBES.items():
        if name not in options.keep:
            for container in spec["containers"]:
                container.pop(probe, None)
    if "init-containers" not in options.keep:
        spec.pop("initContainers", None)
    spec.setdefault("shareProcessNamespace", True)
