"""Users, capabilities, kernel settings and host namespaces of a service."""

import re
from typing import Final

from knarr.compose.keys import Keys
from knarr.compose.names import without_empty
from knarr.compose.unsupported import EDIT_MANIFESTS
from knarr.conventions.sysctls import SAFE_SYSCTLS
from knarr.kits.objects import Object

#: Kubernetes takes only numeric user and group ids. Each of these names has the same id in all common images.
_IDS: Final = {"root": 0, "nobody": 65534, "nogroup": 65534}
_LOWEST_PORT: Final = "net.ipv4.ip_unprivileged_port_start"
_OPTIONS: Final[dict[tuple[str, str], Object]] = {
    ("apparmor", "unconfined"): {"appArmorProfile": {"type": "Unconfined"}},
    ("label", "disable"): {"seLinuxOptions": {"type": "spc_t"}},
    ("no-new-privileges", ""): {"allowPrivilegeEscalation": False},
    ("no-new-privileges", "false"): {},
    ("no-new-privileges", "true"): {"allowPrivilegeEscalation": False},
    ("seccomp", "unconfined"): {"seccompProfile": {"type": "Unconfined"}},
}


def user_name(keys: Keys) -> str:
    """The name of the service's user, if only the image can resolve that name to a uid; otherwise ""."""
    user = str(keys.get("user", "")).partition(":")[0]
    return "" if user.isdecimal() or user in _IDS else user


def container_security(keys: Keys) -> Object:
    user, _, group = str(keys.get("user", "")).partition(":")
    if user_name(keys):
        group = "" if group == user else group  # A user gets its own group anyway.
        user = ""
    capabilities = without_empty(add=_capabilities(keys, "cap_add"), drop=_capabilities(keys, "cap_drop"))
    context = without_empty(
        runAsUser=_number(keys, "user", user) if user else None,
        runAsGroup=_number(keys, "user", group) if group else None,
        capabilities=capabilities,
        privileged=keys.get("privileged"),
        readOnlyRootFilesystem=keys.get("read_only"),
    )
    for option in keys.get("security_opt", ()):
        name, _, value = re.sub("[=:]", "=", option, count=1).partition("=")
        if (name, value) not in _OPTIONS:
            keys.refuse("security_opt", f"{option} is not supported", f"{EDIT_MANIFESTS}, and set its securityContext")
        context |= _OPTIONS.get((name, value), {})
    if "privileged" in context and "allowPrivilegeEscalation" in context:
        keys.refuse("security_opt", "no-new-privileges cannot be combined with `privileged`", "remove one of them")
    return context


def _capabilities(keys: Keys, key: str) -> list[str]:
    return [name.upper().removeprefix("CAP_") for name in keys.get(key, ())]


def _number(keys: Keys, key: str, name: str) -> int:
    if name.isascii() and name.isdigit():
        return int(name)
    if name not in _IDS:
        keys.refuse(key, f"{name} must be a number", f"run `id {name}` in the image to find it")
    return _IDS.get(name, 0)


def pod_security(keys: Keys, has_host_network: bool) -> Object:
    """The pod's security fields. As with Docker, they filter system calls, and let any user listen on port 80."""
    sysctls: dict[str, str] = keys.get("sysctls", {})
    for name in sorted(sysctls.keys() - SAFE_SYSCTLS):
        way = "remove it; a container with `privileged: true` can set it with `sysctl -w`"
        keys.refuse("sysctls", f"{name} is not among those that Kubernetes calls safe", way)
    if not has_host_network:
        sysctls = {_LOWEST_PORT: "0"} | sysctls
    context = without_empty(
        seccompProfile={"type": "RuntimeDefault"},
        supplementalGroups=[_number(keys, "group_add", str(group)) for group in keys.get("group_add", ())],
        sysctls=[{"name": name, "value": str(value)} for name, value in sysctls.items()],
    )
    has_host_pids = _is_shared_with_host(keys, "pid")
    return without_empty(
        securityContext=context,
        hostPID=has_host_pids,
        hostIPC=_is_shared_with_host(keys, "ipc"),
        # With a shared process namespace, the sandbox's process is the init process, and reaps orphans.
        shareProcessNamespace=keys.get("init") and not has_host_pids,
    )


def _is_shared_with_host(keys: Keys, key: str) -> bool:
    mode = keys.get(key, "private")
    if mode not in ("host", "private", "shareable"):
        keys.refuse(key, f"{mode} is not supported", f"{EDIT_MANIFESTS}, and put both containers into one pod")
    return bool(mode == "host")
