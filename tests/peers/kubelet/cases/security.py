"""Security contexts, namespaces, and what the node itself rejects."""

from collections.abc import Iterator
from typing import Any

from tests.peers.kubelet.cases.base import Case, case, container, init, resources

DEFAULT_PROFILE, UNCONFINED = {"type": "RuntimeDefault"}, {"type": "Unconfined"}
CONTAINERS: dict[str, dict[str, Any]] = {
    "user": {"runAsUser": 1000},
    "root": {"runAsUser": 0},
    "user-group": {"runAsUser": 1000, "runAsGroup": 3000},
    "group": {"runAsGroup": 3000},
    "non-root": {"runAsNonRoot": True, "runAsUser": 65534},
    "read-only": {"readOnlyRootFilesystem": True},
    "no-escalation": {"allowPrivilegeEscalation": False},
    "escalation": {"allowPrivilegeEscalation": True},
    "capabilities": {"capabilities": {"add": ["NET_ADMIN", "SYS_TIME"], "drop": ["CHOWN"]}},
    "drop-all": {"capabilities": {"add": ["NET_BIND_SERVICE"], "drop": ["ALL"]}},
    "seccomp": {"seccompProfile": DEFAULT_PROFILE},
    "unconfined": {"seccompProfile": UNCONFINED},
    "proc-default": {"procMount": "Default"},
    "selinux-level": {"seLinuxOptions": {"level": "s0:c1,c2"}},
}
PODS: dict[str, dict[str, Any]] = {
    "user": {"runAsUser": 2000},
    "user-group": {"runAsUser": 2000, "runAsGroup": 4000},
    "groups": {"supplementalGroups": [7, 5, 7], "fsGroup": 5},
    "fs-group": {"fsGroup": 2500, "runAsUser": 2000},
    "merge": {"supplementalGroupsPolicy": "Merge", "supplementalGroups": [9]},
    "seccomp": {"seccompProfile": DEFAULT_PROFILE},
    "sysctls": {"sysctls": [{"name": "kernel.shm_rmid_forced", "value": "1"}]},
}


def cases() -> Iterator[Case]:
    for name, context in CONTAINERS.items():
        yield case(f"security-{name}", container(securityContext=context))
    for name, context in PODS.items():
        yield case(f"security-pod-{name}", securityContext=context)
    yield case("security-pod-group", securityContext={"runAsGroup": 4000}, until="settled")
    tcp = [{"name": f"net.ipv4.tcp_{name}", "value": "0"} for name in ("slow_start_after_idle", "notsent_lowat")]
    yield case("security-sysctl-tcp", securityContext={"sysctls": tcp})
    yield case(
        "security-sysctl-slashes", securityContext={"sysctls": [{"name": "net/ipv4/tcp_syncookies", "value": "0"}]}
    )
    privileged = {"privileged": True}
    yield case("security-privileged", container(securityContext=privileged), container("plain"))
    yield case("security-privileged-init", initContainers=[init(securityContext=privileged)])
    yield case(
        "security-privileged-seccomp", container(securityContext=privileged | {"seccompProfile": DEFAULT_PROFILE})
    )
    yield case("security-apparmor-unconfined", container(securityContext={"appArmorProfile": UNCONFINED}))
    override = {"runAsUser": 0, "runAsNonRoot": False, "seccompProfile": UNCONFINED}
    shared = {"runAsUser": 2000, "runAsNonRoot": True, "seccompProfile": DEFAULT_PROFILE}
    yield case("security-override", container(securityContext=override), container("b"), securityContext=shared)
    refused = "waiting:CreateContainerConfigError"
    for user in ("number", "group", "name", "root"):
        image = f"knarr.dev/user:{user}"
        yield case(
            f"security-image-{user}",
            container(image=image),
            container("b", image=image, securityContext={"runAsGroup": 9}),
        )
        until = "ready" if user in ("number", "group") else refused
        yield case(
            f"security-non-root-{user}", container(image=image), securityContext={"runAsNonRoot": True}, until=until
        )
    yield case("security-non-root-no-user", securityContext={"runAsNonRoot": True}, until=refused)
    yield case("security-non-root-user-0", securityContext={"runAsNonRoot": True, "runAsUser": 0}, until=refused)
    for field in ("hostPID", "hostIPC", "shareProcessNamespace"):
        yield case(f"security-{field.lower()}", **{field: True})
    for name, spec in {
        "sysctl": {"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "10000"}]}},
        "selector": {"nodeSelector": {"disk": "none"}},
        "os": {"os": {"name": "windows"}},
        "os-label": {"metadata": {"labels": {"kubernetes.io/os": "windows"}}},
        "apparmor": {"securityContext": {"appArmorProfile": DEFAULT_PROFILE}},
        "strict-groups": {"securityContext": {"supplementalGroupsPolicy": "Strict"}},
    }.items():
        yield case(f"rejected-{name}", until="settled refused", **spec)
    storage = {"requests": {"ephemeral-storage": "9Ti"}}
    yield case("rejected-storage", container(resources=storage), until="ended")
    yield case(
        "rejected-huge-pages",
        container(resources={"limits": {"hugepages-2Mi": "2Mi", "memory": "32Mi"}}),
        until="settled",
    )
    yield case("rejected-cpu", container(resources=resources("900/")), until="ended")
