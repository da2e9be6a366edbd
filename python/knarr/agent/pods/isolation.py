"""Features that only some nodes support: AppArmor, SELinux, recursive read-only mounts, strict supplemental groups
and CDI.

Runtimes ignore settings that they do not know, so the agent checks for support first. If a feature is missing, the
container stays in Waiting, and its status gives the reason.
Source: pkg/security/apparmor, resolveRecursiveReadOnly in pkg/kubelet/kubelet_pods.go.
"""

import json
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from knarr.conventions.pod_causes import PodCause
from knarr.kits.system.presence import exists, glob

from ..runtime import ContainerSpec, HandlerFeatures, Runtime, SELinuxLabel
from .env import ConfigError

if TYPE_CHECKING:
    from . import v1

RECURSIVE_MOUNTS = "knarr.dev/recursive-read-only"
"""An annotation of containers: the mount paths that are recursively read-only, in JSON."""
APPARMOR_ENABLED = Path("/sys/module/apparmor/parameters/enabled")
SELINUX_ENFORCE = Path("/sys/fs/selinux/enforce")
CPUS = Path("/sys/devices/system/cpu")
UNCONFINED_TYPES = ("spc_t", "unconfined_t")


@dataclass(frozen=True)
class IsolationSupport:
    """The isolation features that the node can enforce."""

    apparmor: bool = False
    host_selinux: bool = False
    runtime_selinux: bool = False
    recursive_readonly: bool = False
    strict_groups: bool = False
    cdi: bool = False
    masked_paths: tuple[str, ...] = ()  # paths that exist only on some hosts
    runtime_name: str = "the container runtime"


async def detect_support(
    runtime: Runtime, container: v1.Container, spec: ContainerSpec, handler: str
) -> IsolationSupport:
    """Detect the node's features, asking the runtime only if the container needs that. Raises RuntimeCallError."""
    host = _host_support()
    recursive = any(mount.get("recursiveReadOnly") for mount in container.get("volumeMounts") or ())
    if not (host.host_selinux or recursive or spec.security.supplemental_groups_strict or spec.cdi_devices):
        return host
    info = await runtime.info()
    features = info.handler_features.get(handler, HandlerFeatures()) if handler else info
    return replace(
        host,
        runtime_selinux=host.host_selinux and info.selinux,
        recursive_readonly=features.recursive_readonly,
        cdi=info.cdi,
        runtime_name=f"{info.name} {info.version}",
        strict_groups=info.strict_groups,
    )


def _host_support() -> IsolationSupport:
    apparmor = False
    with suppress(FileNotFoundError):
        apparmor = APPARMOR_ENABLED.read_text().startswith("Y")
    return IsolationSupport(apparmor, exists(SELINUX_ENFORCE), masked_paths=thermal_paths())


@cache
def thermal_paths(cpus: Path = CPUS) -> tuple[str, ...]:
    """Return the thermal throttling counters to mask, because they leak other workloads' activity."""
    return tuple(sorted(map(str, glob(cpus, "cpu[0-9]*/thermal_throttle"))))


def enforce(pod: v1.Pod, container: v1.Container, spec: ContainerSpec, support: IsolationSupport) -> ContainerSpec:
    """Adapt the spec to this node's features. `spec.mounts` must begin with the container's volumeMounts. Raises
    ConfigError if the container would be less isolated than the pod requires."""
    if pod["spec"].get("hostUsers") is False and not spec.namespaces.host_ids:
        raise ConfigError("Cannot enforce hostUsers: false: the pod has no user namespace")
    highest = max(spec.security.user or 0, spec.security.group or 0, *spec.security.supplemental_groups)
    if (ids := spec.namespaces.host_ids) and highest >= len(ids):
        raise ConfigError(f"with hostUsers: false, user and group ids must be below {len(ids)}, but one is {highest}")
    if spec.cdi_devices and not support.cdi:
        text = (
            f"the device {spec.cdi_devices[0]} needs CDI, which {support.runtime_name} lacks or has disabled: "
            "use containerd 2 or Docker 28, or a device plugin that works without CDI"
        )
        raise ConfigError(PodCause.NO_CDI.message(text))
    if spec.security.apparmor not in ("", "Unconfined") and not support.apparmor:
        raise ConfigError("Cannot enforce AppArmor: AppArmor is not enabled on the host")
    if spec.security.supplemental_groups_strict and not support.strict_groups:
        raise ConfigError("supplementalGroupsPolicy: Strict is not supported by the container runtime")
    if spec.security.selinux is not None:
        _check_selinux(spec.security.selinux, support)
    mounts = [replace(m, selinux_relabel=m.selinux_relabel and support.runtime_selinux) for m in spec.mounts]
    images = {volume["name"] for volume in pod["spec"].get("volumes") or () if "image" in volume}
    recursive = []
    for index, mount in enumerate(container.get("volumeMounts") or ()):
        if mount["name"] in images:  # The kernel cannot map the ids of an overlay mount.
            mounts[index] = replace(mounts[index], idmapped=False)
        if _is_recursive_readonly(mount, support):
            mounts[index] = replace(mounts[index], recursive_readonly=True)
            recursive.append(mount["mountPath"])
    annotations = {RECURSIVE_MOUNTS: json.dumps(recursive)} if recursive else {}
    masked = spec.security.masked_paths
    security = replace(spec.security, masked_paths=(*masked, *support.masked_paths) if masked else ())
    return replace(spec, mounts=tuple(mounts), security=security, annotations={**spec.annotations, **annotations})


def _check_selinux(label: SELinuxLabel, support: IsolationSupport) -> None:
    if support.runtime_selinux or label.type in UNCONFINED_TYPES:
        return
    if support.host_selinux:
        raise ConfigError("Cannot enforce seLinuxOptions: SELinux is not enabled in the container runtime")
    # Accept a label that sets only a level, because the conformance tests use such labels on hosts without SELinux.
    if label != SELinuxLabel(level=label.level):
        raise ConfigError("Cannot enforce seLinuxOptions: SELinux is not enabled on the host")


def _is_recursive_readonly(mount: v1.VolumeMount, support: IsolationSupport) -> bool:
    possible = support.recursive_readonly
    mode = mount.get("recursiveReadOnly")
    if mode == "Enabled" and not possible:
        raise ConfigError(
            "failed to resolve recursive read-only mode: "
            f'volume "{mount["name"]}" requested recursive read-only mode, but it is not supported by the runtime'
        )
    return possible and mode in ("Enabled", "IfPossible")
