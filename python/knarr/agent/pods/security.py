"""Effective security context of sandboxes and containers. Pure. Source: pkg/securitycontext, kuberuntime."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from ..runtime import Image, Namespaces, Security, SELinuxLabel
from .env import ConfigError
from .observed import log_name

MASKED_PATHS = (
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
)
READONLY_PATHS = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")
UID_MAX = 2**31 - 1
APPARMOR_ANNOTATION = "container.apparmor.security.beta.kubernetes.io/"


def namespaces(pod: Mapping[str, Any]) -> Namespaces:
    spec = pod["spec"]
    return Namespaces(
        host_network=bool(spec.get("hostNetwork")),
        host_pid=bool(spec.get("hostPID")),
        host_ipc=bool(spec.get("hostIPC")),
        share_process=bool(spec.get("shareProcessNamespace")),
    )


def sysctls(pod: Mapping[str, Any]) -> dict[str, str]:
    """Return the sysctls by their dotted names. If a name's first separator is a slash, slashes and dots are swapped,
    because its dots belong to a part such as `eth0.100`."""
    values = {}
    for sysctl in (pod["spec"].get("securityContext") or {}).get("sysctls") or ():
        name = sysctl["name"]
        values[name.translate(str.maketrans("./", "/.")) if "/" in name.partition(".")[0] else name] = sysctl["value"]
    return values


def seccomp(profile: Mapping[str, Any] | None) -> str:
    """Convert a seccompProfile for the runtime. The default is Unconfined, as in Kubernetes."""
    kind = (profile or {}).get("type", "Unconfined")
    if kind == "Localhost":
        return f"Localhost:/var/lib/kubelet/seccomp/{(profile or {}).get('localhostProfile', '')}"
    return str(kind)


def apparmor(pod: Mapping[str, Any], container: Mapping[str, Any]) -> str:
    """Return the AppArmor profile of the container, its annotation or the pod, in this order; "" for the default."""
    annotation = (pod["metadata"].get("annotations") or {}).get(APPARMOR_ANNOTATION + container["name"], "")
    if annotation.startswith("localhost/"):
        annotated = f"Localhost:{annotation.removeprefix('localhost/')}"
    else:
        annotated = {"runtime/default": "RuntimeDefault", "unconfined": "Unconfined"}.get(annotation, "")
    return _apparmor_field(container) or annotated or _apparmor_field(pod["spec"])


def _apparmor_field(spec: Mapping[str, Any]) -> str:
    profile = (spec.get("securityContext") or {}).get("appArmorProfile") or {}
    kind: str = profile.get("type", "")
    return f"Localhost:{profile.get('localhostProfile', '')}" if kind == "Localhost" else kind


def _selinux_label(options: Mapping[str, str] | None) -> SELinuxLabel | None:
    parts = [(options or {}).get(part, "") for part in ("user", "role", "type", "level")]
    return SELinuxLabel(*parts) if any(parts) else None


def _supplemental_groups(pod: Mapping[str, Any]) -> tuple[int, ...]:
    context = pod["spec"].get("securityContext") or {}
    groups = list(context.get("supplementalGroups") or ())
    if (group := context.get("fsGroup")) is not None:
        groups.insert(0, group)
    return tuple(groups)


def with_groups(security: Security, groups: Iterable[int]) -> Security:
    return replace(security, supplemental_groups=tuple(dict.fromkeys((*security.supplemental_groups, *groups))))


def sandbox_security(pod: Mapping[str, Any]) -> Security:
    context = pod["spec"].get("securityContext") or {}
    every = (c for field in ("containers", "initContainers", "ephemeralContainers") for c in pod["spec"].get(field, ()))
    user, group = context.get("runAsUser"), context.get("runAsGroup")
    return Security(
        user=user,
        # The CRI does not accept a group without a user.
        group=group if user is not None else None,
        supplemental_groups=_supplemental_groups(pod),
        privileged=any((c.get("securityContext") or {}).get("privileged") for c in every),
        seccomp="RuntimeDefault",
        selinux=_selinux_label(context.get("seLinuxOptions")),
    )


def container_security(pod: Mapping[str, Any], container: Mapping[str, Any], image: Image | None) -> Security:
    """Merge the pod's and container's security contexts and the image's user. Raises ConfigError for runAsNonRoot."""
    shared = pod["spec"].get("securityContext") or {}
    own = container.get("securityContext") or {}

    def effective_value(name: str) -> Any:
        return own[name] if own.get(name) is not None else shared.get(name)

    privileged = bool(own.get("privileged"))
    user = effective_value("runAsUser")
    username = ""
    if user is None and image is not None:
        username = image.username if image.uid is None else ""
        # An image without a user runs as root. The CRI does not accept a group without a user.
        user = None if username else image.uid or 0
    check_non_root(pod, container, effective_value("runAsNonRoot"), effective_value("runAsUser"), image)
    capabilities = own.get("capabilities") or {}
    unmasked = privileged or own.get("procMount") == "Unmasked"
    return Security(
        user=user,
        group=effective_value("runAsGroup"),
        username=username,
        supplemental_groups=_supplemental_groups(pod),
        supplemental_groups_strict=shared.get("supplementalGroupsPolicy") == "Strict",
        privileged=privileged,
        readonly_rootfs=bool(own.get("readOnlyRootFilesystem")),
        no_new_privs=own.get("allowPrivilegeEscalation") is False,
        add_capabilities=tuple(capabilities.get("add") or ()),
        drop_capabilities=tuple(capabilities.get("drop") or ()),
        seccomp="Unconfined" if privileged else seccomp(effective_value("seccompProfile")),
        apparmor=apparmor(pod, container),
        selinux=_selinux_label(effective_value("seLinuxOptions")),
        masked_paths=() if unmasked else MASKED_PATHS,
        readonly_paths=() if unmasked else READONLY_PATHS,
    )


def check_non_root(
    pod: Mapping[str, Any], container: Mapping[str, Any], wanted: bool | None, user: int | None, image: Image | None
) -> None:
    """Enforce runAsNonRoot. Raises ConfigError with kubelet's message."""
    if not wanted:
        return
    where = f'(pod: "{log_name(pod)}", container: {container["name"]})'
    if user is not None:
        if user == 0:
            raise ConfigError(f"container's runAsUser breaks non-root policy {where}")
        return
    if image is None:
        return
    if image.uid is None and image.username:
        raise ConfigError(
            f"container has runAsNonRoot and image has non-numeric user ({image.username}), "
            f"cannot verify user is non-root {where}"
        )
    if not image.uid:
        raise ConfigError(f"container has runAsNonRoot and image will run as root {where}")
    if not 0 < image.uid <= UID_MAX:  # some runtimes truncate it to 32 bits, which can make it 0
        raise ConfigError(f"container has runAsNonRoot and image has an invalid user id ({image.uid}) {where}")
