"""Effective security context of sandboxes and containers. Pure. Source: pkg/securitycontext, kuberuntime."""

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from knarr.conventions.docker_habits import USER_NAME

from ..runtime import Image, Namespaces, Security, SELinuxLabel
from .env import ConfigError
from .observed import log_name
from .resources import init_and_main_containers

if TYPE_CHECKING:
    from . import v1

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


def namespaces(pod: v1.Pod) -> Namespaces:
    spec = pod["spec"]
    return Namespaces(
        host_network=bool(spec.get("hostNetwork")),
        host_pid=bool(spec.get("hostPID")),
        host_ipc=bool(spec.get("hostIPC")),
        share_process=bool(spec.get("shareProcessNamespace")),
    )


def sysctls(pod: v1.Pod) -> dict[str, str]:
    """Return the sysctls by their dotted names.

    If a name's first separator is a slash, its dots are literal, as in `eth0.100`. So its slashes and dots are swapped.
    """
    values = {}
    for sysctl in (pod["spec"].get("securityContext") or {}).get("sysctls") or ():
        name = sysctl["name"]
        values[name.translate(str.maketrans("./", "/.")) if "/" in name.partition(".")[0] else name] = sysctl["value"]
    return values


def seccomp(profile: v1.SeccompProfile | None) -> str:
    """Convert a seccompProfile for the runtime. The default is Unconfined, as in Kubernetes."""
    kind = (profile or {}).get("type", "Unconfined")
    if kind == "Localhost":
        return f"Localhost:/var/lib/kubelet/seccomp/{(profile or {}).get('localhostProfile', '')}"
    return str(kind)


def apparmor(pod: v1.Pod, container: v1.Container) -> str:
    """Return the container's AppArmor profile, or "" for the default.

    The container's own field has priority, then the pod's annotation for this container, then the pod's field.
    """
    annotation = (pod["metadata"].get("annotations") or {}).get(APPARMOR_ANNOTATION + container["name"], "")
    if annotation.startswith("localhost/"):
        annotated = f"Localhost:{annotation.removeprefix('localhost/')}"
    else:
        annotated = {"runtime/default": "RuntimeDefault", "unconfined": "Unconfined"}.get(annotation, "")
    return _apparmor_field(container) or annotated or _apparmor_field(pod["spec"])


def _apparmor_field(owner: v1.Container | v1.PodSpec) -> str:
    context = owner.get("securityContext")
    profile = (context.get("appArmorProfile") if context else None) or {}
    kind: str = profile.get("type", "")
    return f"Localhost:{profile.get('localhostProfile', '')}" if kind == "Localhost" else kind


def _selinux_label(options: v1.SELinuxOptions | None) -> SELinuxLabel | None:
    options = options or {}
    parts = options.get("user", ""), options.get("role", ""), options.get("type", ""), options.get("level", "")
    return SELinuxLabel(*parts) if any(parts) else None


def _supplemental_groups(pod: v1.Pod) -> tuple[int, ...]:
    context = pod["spec"].get("securityContext") or {}
    groups = list(context.get("supplementalGroups") or ())
    if (group := context.get("fsGroup")) is not None:
        groups.insert(0, group)
    return tuple(groups)


def with_groups(security: Security, groups: Iterable[int]) -> Security:
    return replace(security, supplemental_groups=tuple(dict.fromkeys((*security.supplemental_groups, *groups))))


def sandbox_security(pod: v1.Pod) -> Security:
    context = pod["spec"].get("securityContext") or {}
    every = (*init_and_main_containers(pod), *pod["spec"].get("ephemeralContainers", ()))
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


def _own_or_shared[T](own: T | None, shared: T | None) -> T | None:
    return shared if own is None else own


def container_security(pod: v1.Pod, container: v1.Container, image: Image | None) -> Security:
    """Merge the pod's and container's security contexts and the image's user.

    Raises ConfigError if the runAsNonRoot check fails.
    """
    shared = pod["spec"].get("securityContext") or {}
    own = container.get("securityContext") or {}
    run_as_user = _own_or_shared(own.get("runAsUser"), shared.get("runAsUser"))
    privileged = bool(own.get("privileged"))
    if image is not None and (name := (pod["metadata"].get("annotations") or {}).get(USER_NAME)):
        image = replace(image, uid=None, username=name)
    user = run_as_user
    username = ""
    if user is None and image is not None:
        username = image.username if image.uid is None else ""
        # An image without a user runs as root. Set uid 0 explicitly, because the CRI rejects a group without a user.
        user = None if username else image.uid or 0
    check_non_root(
        pod, container, _own_or_shared(own.get("runAsNonRoot"), shared.get("runAsNonRoot")), run_as_user, image
    )
    capabilities = own.get("capabilities") or {}
    unmasked = privileged or own.get("procMount") == "Unmasked"
    return Security(
        user=user,
        group=_own_or_shared(own.get("runAsGroup"), shared.get("runAsGroup")),
        username=username,
        supplemental_groups=_supplemental_groups(pod),
        supplemental_groups_strict=shared.get("supplementalGroupsPolicy") == "Strict",
        privileged=privileged,
        readonly_rootfs=bool(own.get("readOnlyRootFilesystem")),
        no_new_privs=own.get("allowPrivilegeEscalation") is False,
        add_capabilities=tuple(capabilities.get("add") or ()),
        drop_capabilities=tuple(capabilities.get("drop") or ()),
        seccomp="Unconfined"
        if privileged
        else seccomp(_own_or_shared(own.get("seccompProfile"), shared.get("seccompProfile"))),
        apparmor=apparmor(pod, container),
        selinux=_selinux_label(_own_or_shared(own.get("seLinuxOptions"), shared.get("seLinuxOptions"))),
        masked_paths=() if unmasked else MASKED_PATHS,
        readonly_paths=() if unmasked else READONLY_PATHS,
    )


def check_non_root(
    pod: v1.Pod, container: v1.Container, wanted: bool | None, user: int | None, image: Image | None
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
    if not 0 < image.uid <= UID_MAX:  # some runtimes truncate the id to 32 bits, which can make it 0
        raise ConfigError(f"container has runAsNonRoot and image has an invalid user id ({image.uid}) {where}")
