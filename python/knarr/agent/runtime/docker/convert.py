"""Converts the runtime's values to Docker's documents and back. Pure.

A sandbox is a container with the pause program. The pod's other containers join its network and IPC namespaces, and its
PID namespace if they share processes. Values that Docker has no field for, such as annotations, are stored as labels.
Source: Docker Engine API 1.41, ContainerCreate and ContainerInspect; Kubernetes 1.23, pkg/kubelet/dockershim.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from knarr.containerd import full_name
from knarr.kits.text.timestamps import parse_nanoseconds

from .. import (
    CgroupDriver,
    Container,
    ContainerSpec,
    ContainerState,
    Image,
    Limits,
    Mount,
    RuntimeCallError,
    Sandbox,
    SandboxSpec,
    Security,
)

KIND, FACTS, ANNOTATIONS = "knarr.dev/docker-kind", "knarr.dev/docker-facts", "knarr.dev/docker-annotations"
"""Every container of this runtime has these labels. KIND is `sandbox` or `container`, and the others are JSON."""
SANDBOX, CONTAINER = "sandbox", "container"
OWN_LABELS = (KIND, FACTS, ANNOTATIONS)
SANDBOX_OOM_SCORE = -998
PROPAGATION = {"None": "", "HostToContainer": "rslave", "Bidirectional": "rshared"}
"""Docker's default is rprivate. For a source above or within its data root it is rslave, and rprivate is rejected."""
STATES = {
    "created": ContainerState.CREATED,
    "running": ContainerState.RUNNING,
    "paused": ContainerState.RUNNING,
    "exited": ContainerState.EXITED,
    "dead": ContainerState.EXITED,
}

Document = dict[str, Any]


def sandbox_name(spec: SandboxSpec) -> str:
    """Return the Docker name of a sandbox. Names are unique, so an attempt cannot get two sandboxes."""
    return f"k8s_POD_{spec.name}_{spec.namespace}_{spec.uid}_{spec.attempt}"


def container_name(spec: ContainerSpec, sandbox_spec: SandboxSpec) -> str:
    return f"k8s_{spec.name}_{sandbox_spec.name}_{sandbox_spec.namespace}_{sandbox_spec.uid}_{spec.attempt}"


def docker_cgroup_parent(driver: CgroupDriver, path: str) -> str:
    """Docker's CgroupParent for a pod's cgroup. With systemd it is the name of a slice. Pods that an earlier release
    started have no slice, and stay in Docker's default one."""
    if driver == "cgroupfs":
        return path
    return path.rpartition("/")[2] if path.endswith(".slice") else ""


@dataclass(frozen=True)
class Machine:
    """The host's settings that go into requests to Docker."""

    oom_score_min: int = -1000  # A lower score is not permitted.
    log_bytes: int = 10 << 20  # the size at which Docker rotates a log
    log_files: int = 5  # how many files of a log Docker keeps


def sandbox_document(spec: SandboxSpec, image: str, cgroup_parent: str, machine: Machine) -> Document:
    """Build the request that creates a sandbox. An empty `cgroup_parent` selects Docker's default."""
    facts = {key: getattr(spec, key) for key in ("name", "namespace", "uid", "attempt", "runtime_handler")}
    shared = spec.namespaces
    return {
        "Image": image,
        "Hostname": spec.hostname,
        "User": _format_user(spec.security),
        "Labels": _encode_labels(SANDBOX, facts, spec.labels, spec.annotations),
        "HostConfig": {
            "NetworkMode": "host" if shared.host_network else "none",
            "IpcMode": "host" if shared.host_ipc else "shareable",
            "PidMode": "host" if shared.host_pid else "",
            "CgroupParent": cgroup_parent,
            "Runtime": spec.runtime_handler,
            "Sysctls": dict(spec.sysctls),
            "OomScoreAdj": max(SANDBOX_OOM_SCORE, machine.oom_score_min),
            "CpuShares": 2,
            "SecurityOpt": _selinux_options(spec.security),
            "LogConfig": {"Type": "none"},
        },
    }


def container_document(
    sandbox_id: str, spec: ContainerSpec, sandbox_spec: SandboxSpec, cgroup_parent: str, machine: Machine
) -> Document:
    """The request that creates a container. Raises RuntimeCallError for what Docker cannot do."""
    security, shared = spec.security, spec.namespaces
    if security.supplemental_groups_strict:  # Docker always adds the groups of the image's /etc/group.
        raise RuntimeCallError("Docker does not support supplementalGroupsPolicy Strict")
    if any(mount.recursive_readonly for mount in spec.mounts):
        raise RuntimeCallError("recursiveReadOnly is not supported on Docker")
    facts = {
        "name": spec.name,
        "attempt": spec.attempt,
        "sandbox": sandbox_id,
        "image": spec.image_name or spec.image,
        "log": f"{sandbox_spec.log_directory}/{spec.log_path}" if spec.log_path else "",
        "unified": dict(spec.limits.unified),
    }
    pid = "host" if shared.host_pid else f"container:{sandbox_id}" if shared.share_process else ""
    return {
        "Image": spec.image,
        "Entrypoint": list(spec.command) or None,
        "Cmd": list(spec.args) or None,
        "Env": [f"{name}={value}" for name, value in spec.env],
        "WorkingDir": spec.working_dir,
        "User": _format_user(security),
        "Tty": spec.tty,
        "OpenStdin": spec.stdin,
        "StdinOnce": spec.stdin_once,
        "Healthcheck": {"Test": ["NONE"]},  # pods have probes instead
        "Labels": _encode_labels(CONTAINER, facts, spec.labels, spec.annotations),
        "HostConfig": {
            "NetworkMode": f"container:{sandbox_id}",
            "IpcMode": "host" if shared.host_ipc else f"container:{sandbox_id}",
            "PidMode": f"container:{shared.target}" if shared.target else pid,
            "UTSMode": "host" if shared.host_network else "",
            "CgroupParent": cgroup_parent,
            "Runtime": sandbox_spec.runtime_handler,
            "Privileged": security.privileged,
            "ReadonlyRootfs": security.readonly_rootfs,
            "CapAdd": list(security.add_capabilities),
            "CapDrop": list(security.drop_capabilities),
            "GroupAdd": [str(group) for group in security.supplemental_groups],
            "SecurityOpt": [*_security_options(security), *_apparmor_options(security), *_selinux_options(security)],
            "MaskedPaths": list(security.masked_paths),
            "ReadonlyPaths": list(security.readonly_paths),
            "Mounts": [
                {
                    "Type": "bind",
                    "Source": mount.host_path,
                    "Target": mount.container_path,
                    "ReadOnly": mount.readonly,
                    # Keep submounts writable, as Kubernetes does. Since API 1.44, Docker's default is to make the
                    # submounts of a read-only mount read-only too.
                    "BindOptions": {
                        "Propagation": PROPAGATION[mount.propagation],
                        "ReadOnlyNonRecursive": mount.readonly,
                    },
                }
                for mount in spec.mounts
                if not mount.selinux_relabel
            ],
            "Binds": [_bind_with_relabel(mount) for mount in spec.mounts if mount.selinux_relabel],
            "Devices": [
                {"PathOnHost": d.host_path, "PathInContainer": d.container_path, "CgroupPermissions": d.permissions}
                for d in spec.all_devices
            ],
            "DeviceRequests": [{"Driver": "cdi", "DeviceIDs": list(spec.cdi_devices)}] if spec.cdi_devices else None,
            "OomScoreAdj": max(spec.limits.oom_score_adj, machine.oom_score_min),
            "LogConfig": {
                "Type": "json-file",
                "Config": {"max-size": str(machine.log_bytes), "max-file": str(machine.log_files)},
            },
            **limits(spec.limits),
        },
    }


def limits(wanted: Limits) -> Document:
    """Convert the limits that are set. Swap is set too, or Docker would allow as much swap as memory."""
    memory = {"Memory": wanted.memory, "MemorySwap": wanted.memory} if wanted.memory else {}
    cpu = {"CpuShares": wanted.cpu_shares, "CpuQuota": wanted.cpu_quota, "CpuPeriod": wanted.cpu_period}
    return {**memory, **{name: value for name, value in cpu.items() if value}}


def _encode_labels(
    kind: str, facts: Document, labels: Mapping[str, str], annotations: Mapping[str, str]
) -> dict[str, str]:
    return {**labels, KIND: kind, FACTS: json.dumps(facts), ANNOTATIONS: json.dumps(dict(annotations))}


def _format_user(security: Security) -> str:
    user = security.username if security.user is None else str(security.user)
    return user if security.group is None else f"{user or 0}:{security.group}"


def _security_options(security: Security) -> list[str]:
    """Return SecurityOpt entries. A Localhost seccomp profile is inlined; raises RuntimeCallError if unreadable."""
    kind, _, path = security.seccomp.partition(":")
    options = ["no-new-privileges"] if security.no_new_privs else []
    if kind == "Unconfined":
        return [*options, "seccomp=unconfined"]
    if kind == "Localhost":
        try:
            with open(path) as file:
                return [*options, f"seccomp={file.read()}"]
        except OSError as error:
            raise RuntimeCallError(f"cannot read the seccomp profile {path}: {error.strerror}") from None
    return options


def _apparmor_options(security: Security) -> list[str]:
    kind, _, name = security.apparmor.partition(":")
    return {"Unconfined": ["apparmor=unconfined"], "Localhost": [f"apparmor={name}"]}.get(kind, [])


def _selinux_options(security: Security) -> list[str]:
    parts = asdict(security.selinux) if security.selinux else {}
    return [f"label={part}:{value}" for part, value in parts.items() if value]


def _bind_with_relabel(mount: Mount) -> str:
    """Format a mount for `Binds`, the only field that supports SELinux relabeling. Raises RuntimeCallError."""
    if ":" in mount.host_path + mount.container_path:
        raise RuntimeCallError(f"Docker cannot relabel the mount {mount.container_path}: its paths contain a colon")
    mode = "ro" if mount.readonly else "rw"
    return f"{mount.host_path}:{mount.container_path}:{mode},Z,{PROPAGATION[mount.propagation]}".rstrip(",")


def metadata_from_labels(labels: Mapping[str, str]) -> Document:
    found: Document = json.loads(labels[FACTS])
    return found


def sandbox(id_: str, labels: Mapping[str, str], running: bool, created_at: int, ips: tuple[str, ...] = ()) -> Sandbox:
    facts = metadata_from_labels(labels)
    return Sandbox(
        id=id_,
        name=facts["name"],
        namespace=facts["namespace"],
        uid=facts["uid"],
        attempt=facts["attempt"],
        ready=running,
        created_at=created_at,
        ips=ips,
        runtime_handler=facts.get("runtime_handler", ""),
        labels=_user_labels(labels),
        annotations=json.loads(labels[ANNOTATIONS]),
    )


def container_from_list(entry: Document) -> Container:
    """Convert an entry of Docker's container list, which lacks the details."""
    state, created_at = STATES.get(entry["State"], ContainerState.UNKNOWN), entry["Created"] * 1_000_000_000
    return _container(entry["Labels"], id=entry["Id"], state=state, created_at=created_at, image_ref=entry["ImageID"])


def _container(labels: Mapping[str, str], **details: Any) -> Container:
    facts = metadata_from_labels(labels)
    return Container(
        sandbox_id=facts["sandbox"],
        name=facts["name"],
        attempt=facts["attempt"],
        image=facts["image"],
        labels=_user_labels(labels),
        annotations=json.loads(labels[ANNOTATIONS]),
        **details,
    )


def container(found: Document, image_ref: str) -> Container:
    """Convert the result of inspecting a container."""
    labels, state = found["Config"]["Labels"], found["State"]
    facts, code = metadata_from_labels(labels), state["ExitCode"]
    began, ended = nanoseconds(state["StartedAt"]), nanoseconds(state["FinishedAt"])
    now = STATES.get(state["Status"], ContainerState.UNKNOWN)
    failed = now is ContainerState.CREATED and bool(state["Error"])
    reason = "OOMKilled" if state["OOMKilled"] else "Error" if code else "Completed"
    if failed:  # Docker leaves a container that failed to start in the state `created`.
        now, reason, ended = ContainerState.EXITED, "StartError", ended or nanoseconds(found["Created"])
    return _container(
        labels,
        id=found["Id"],
        state=now,
        created_at=nanoseconds(found["Created"]),
        image_ref=image_ref,
        started_at=began,
        finished_at=ended if now is ContainerState.EXITED else 0,
        exit_code=code,
        reason=reason if now is ContainerState.EXITED else "",
        message=state["Error"],
        log_path=facts["log"],
    )


def image(found: Document, pinned: bool) -> Image:
    """Convert a listed or inspected image. Only an inspected image has a user."""
    user = str((found.get("Config") or {}).get("User") or "").partition(":")[0]
    numeric = re.fullmatch("[0-9]{1,18}", user)  # the runtime looks up anything else as a name
    return Image(
        id=found["Id"],
        tags=tuple(full_name(tag) for tag in found.get("RepoTags") or () if tag != "<none>:<none>"),
        digests=tuple(name for name in found.get("RepoDigests") or () if not name.startswith("<none>")),
        size=found["Size"],
        uid=int(user) if numeric else None,
        username="" if numeric else user,
        pinned=pinned,
    )


def nanoseconds(text: str) -> int:
    """Parse Docker's RFC 3339 time to Unix nanoseconds. The year 1 means never, and becomes 0."""
    if text.startswith("0001-") or not text:
        return 0
    return parse_nanoseconds(text)


def _user_labels(labels: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in labels.items() if name not in OWN_LABELS}
