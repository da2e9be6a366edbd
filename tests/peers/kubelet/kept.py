"""The differences from kubelet that knarr keeps on purpose, each with its reason. Any other difference is a failure."""

import re
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from knarr.agent.host.pid_shares import BURST
from knarr.kits.text.quantity import milli_value, quantity, whole_value

from tests.peers.kubelet.cases import all_cases

MEMORY_UNLIMITED = 2**63 - 4096


class Kept(NamedTuple):
    """paths, cases: shell patterns, separated by `|`. when(kubelet's value, knarr's value): limits it further."""

    reason: str
    paths: str
    when: Callable[[Any, Any], bool] = lambda _kubelet, _knarr: True
    cases: str = "*"


def _only_kubelet(_kubelet: Any, knarr: Any) -> bool:
    return knarr is None


def _is_a_share(kubelet: Any, knarr: Any) -> bool:
    return kubelet == "max" and str(knarr).isdigit() and int(knarr) >= BURST


def _only_knarr(kubelet: Any, _knarr: Any) -> bool:
    return kubelet is None


def _both_empty(kubelet: Any, knarr: Any) -> bool:
    return not kubelet and not knarr


def _without_source(annotations: dict[str, str] | None) -> dict[str, str]:
    return {key: value for key, value in (annotations or {}).items() if not key.startswith("kubernetes.io/config.")}


def _sorted_options(value: list[str] | str | None) -> tuple[str, list[str]]:
    """Of a list of options, or of a resolv.conf."""
    before, _, options = value.partition("options ") if isinstance(value, str) else ("", "", " ".join(value or ()))
    return before, sorted(options.split())


def _same_quantity(kubelet: str | None, knarr: str | None) -> bool:
    """After rounding up to thousandths of a core, or to bytes."""
    if not (kubelet and knarr):
        return False
    rounded = whole_value if quantity(kubelet) > 1 << 20 else milli_value
    return rounded(quantity(kubelet)) == rounded(quantity(knarr))


def _read_from_cgroup(kubelet: Any, knarr: Any) -> bool:
    """Whether kubelet has the same totals as a cgroup v1 shows them: CPU and memory only, rounded, without a CPU value
    that is not enforced, and always with a memory limit."""
    if kubelet is None or knarr is None or "memory" not in kubelet.get("limits", {}):
        return False
    theirs, ours = (
        {f"{part}.{name}": text for part, amounts in side.items() for name, text in amounts.items()}
        for side in (kubelet, knarr)
    )
    in_pages = whole_value(quantity(ours.get("limits.memory", "0"))) // 4096 * 4096
    is_same_limit = quantity(theirs.pop("limits.memory")) in (in_pages, MEMORY_UNLIMITED)
    return is_same_limit and all(_same_quantity(text, ours.get(key)) for key, text in theirs.items())


def _usual(conditions: list[str]) -> list[str]:
    return [each for each in conditions if "/" not in each and not each.startswith("PodResize")]


def _host_ports(mappings: list[dict[str, Any]] | None) -> list[dict[str, Any]]:
    return [each for each in mappings or () if "host_port" in each]


# The container is the same on both sides.
WITHOUT_EFFECT = (
    Kept("An agent marks what it created, so that it can share a runtime.", "* labels knarr.dev/agent", _only_knarr),
    Kept("`knarr why` finds outdated variables by it.", "* annotations knarr.dev/env-digests", _only_knarr),
    Kept("containerd 1.x would report any name of the image.", "* annotations knarr.dev/image", _only_knarr),
    Kept("Only the program that wrote the hash reads it.", "* annotations io.kubernetes.container.hash"),
    Kept(
        "kubelet reads it back only for a pod that was removed while it was down, and gives that hook one second.",
        "* annotations io.kubernetes.container.preStopHandler",
        _only_kubelet,
    ),
    Kept(
        "All of knarr's pods come from the API, so it does not annotate them with their source.",
        "sandbox request annotations",
        lambda kubelet, knarr: _without_source(kubelet) == (knarr or {}),
    ),
    Kept(
        "Runtimes ignore a mapping without a host port.",
        "sandbox request port_mappings",
        lambda kubelet, knarr: _host_ports(kubelet) == _host_ports(knarr),
    ),
    Kept(
        "Runtimes ignore the mappings of a pod in the host's network.",
        "sandbox request port_mappings",
        _only_kubelet,
        "network-host-ports",
    ),
    Kept(
        "containerd sets the limit of memory and swap to the memory limit by itself: the OCI specs are the same.",
        "* resources memory_swap_limit_in_bytes",
        _only_kubelet,
    ),
    Kept(
        "Without a quota, knarr leaves the period at the kernel's default, which is kubelet's value.",
        "containers * resources cpu_period|containers * resources cpu period",
        lambda kubelet, knarr: (kubelet, knarr) == (100_000, None),
    ),
    Kept(
        "kubelet reads the quantities back from the runtime, and prints them in its own way.",
        "status *Statuses * resources * cpu|status *Statuses * resources * memory",
        _same_quantity,
    ),
    Kept(
        "Conditions are a map by type. Those that every pod has are in kubelet's order.",
        "status order of conditions",
        lambda kubelet, knarr: _usual(kubelet) == _usual(knarr),
    ),
    Kept(
        "knarr mounts a local volume's directory directly, not a second mount of it.",
        "* mounts /v0 host_path|* mounts /v0 source",
        cases="volume-claim-local*",
    ),
    Kept(
        "Only the sandbox's own process lacks the volume's group, because the sandbox does not wait for volumes.",
        "sandbox * supplemental_groups|sandbox * additionalGids",
        cases="volume-claim-*",
    ),
    Kept(
        "A container cannot write to the tmpfs of a Secret or a projected volume, so knarr does not set its size.",
        "containers * mounts /*",
        lambda kubelet, knarr: (
            str(knarr).startswith("ro,") and re.sub(r"size=\w+,", "", str(kubelet)) == knarr.replace("mode=755,", "")
        ),
    ),
    *(
        Kept(
            "A downward API volume has no secrets, so it is on the disk.",
            f"containers * mounts /{volume['name']}",
            cases=name,
        )
        for name, case in all_cases().items()
        for volume in case.pod["spec"].get("volumes", ())
        if "downwardAPI" in volume
    ),
    Kept("The field is deprecated; both send its successor.", "* security_context apparmor_profile", _only_kubelet),
    Kept(
        "Runtimes ignore these for a privileged container: the OCI specs are the same.",
        "* security_context masked_paths|* security_context readonly_paths|* security_context seccomp profile_type",
        cases="security-privileged*|mount-both-ways",
    ),
    Kept(
        "knarr names each group once.",
        "* supplemental_groups|* additionalGids",
        lambda kubelet, knarr: set(kubelet or ()) == set(knarr or ()),
    ),
    Kept(
        "kubelet writes the resolver's options in a random order.",
        "* dns_config options|* files /etc/resolv.conf .",
        lambda kubelet, knarr: _sorted_options(kubelet) == _sorted_options(knarr),
    ),
    Kept("An empty message means the same as none.", "* security_context capabilities", _both_empty),
    Kept(
        "The node's user namespace is the runtime's default.",
        "* namespace_options userns_options",
        lambda kubelet, knarr: (kubelet, knarr) == ({"mode": 2}, None),
    ),
)

# These do not occur in a live run, which reads both sides' requests from the runtime, and has only shared mounts.
ONLY_IN_THE_REPLAY = (
    Kept(
        "For mount propagation, knarr makes a shared mount of the volume. kubelet needs its directory to be shared.",
        "* mounts /v0 host_path|* mounts /v0 source",
        cases="mount-from-host|mount-both-ways",
    ),
    Kept("kubelet sends it too, but containerd 1.6 does not record it.", "* image user_specified_image", _only_knarr),
)

# What kubelet reports here depends on the order of its own loops, and can change from run to run.
ACCIDENTS_OF_KUBELET = (
    Kept(
        "kubelet reports a pod's totals as knarr does, until a later sync reads them back from the cgroup.",
        "status resources",
        _read_from_cgroup,
    ),
    Kept(
        "When it reads them back, it keeps the old CPU limit if the cgroup has none, and forgets the memory overhead.",
        "status resources limits *|status resources requests memory",
        lambda *values: values in (("200m", "300m"), (f"{MEMORY_UNLIMITED >> 10}Ki", "64Mi"), ("80Mi", "89Mi")),
        "crash-resized-sidecar|resize-pod-only",
    ),
    Kept(
        "When it reads them back after it has removed the cgroup of an ended pod, it reports no limits.",
        "status resources limits",
        lambda kubelet, knarr: (kubelet, knarr) == (None, {"memory": "24Mi"}),
        "cgroup-out-of-memory",
    ),
    Kept(
        "kubelet fails a pod that is deleted before it ran, but does not compute its conditions again.",
        "status conditions *Ready reason|status conditions *Ready message",
        cases="delete-unmounted|delete-waiting|init-deleted|end-sidecar-starting",
    ),
    Kept(
        "kubelet does not look at a finished pod again when it is deleted.",
        "status *observedGeneration",
        cases="delete-finished",
    ),
    Kept(
        "kubelet removes an evicted pod's containers at once, and then reports them as lost.",
        "status containerStatuses main *|containers main|log directories*",
        cases="end-volume-full",
    ),
    Kept(
        "kubelet decides from an older status whether the init containers of an ended pod had succeeded.",
        "status containerStatuses main state *",
        cases="end-deadline-in-init",
    ),
    Kept("kubelet retries a mount for a pod that it has forgotten.", "events * not registered", _only_kubelet),
    Kept(
        "kubelet may look at a claim before the binder does.",
        "events Warning FailedMount * PVC is not bound",
        _only_kubelet,
        "volume-claim-*",
    ),
    Kept(
        "kubelet may report a resize with the old values too.",
        "events * ResizeCompleted *",
        _only_kubelet,
        "resize-*",
    ),
)

# Users can notice these.
VISIBLE = (
    Kept(
        "An error names the subPathExpr and not its value, which may be a Secret's.",
        "status containerStatuses main state waiting message",
        lambda kubelet, knarr: "SubPath `" in str(kubelet) and "SubPath `$(" in str(knarr),
        "mount-expression-root|mount-expression-up",
    ),
    Kept("A pod has a part of its namespace's share of process ids.", "cgroup *pids.max", _is_a_share),
    Kept(
        "The downward API does not show kubelet's annotations of a pod's source.",
        "* files /v0 ..VERSION/all",
        lambda kubelet, knarr: re.sub(r"kubernetes\.io/config\..*\n", "", kubelet) == knarr,
        "volume-all-annotations",
    ),
    Kept(
        "Sandbox and volumes are created together, which is faster. So a pod that waits for a volume has an address.",
        "sandbox|cgroup|status podIP*|status conditions PodReadyToStartContainers status"
        "|status conditions PodReadyToStartContainers reason|status conditions PodReadyToStartContainers message",
        cases="delete-unmounted|volume-missing-*|volume-host-directory|volume-host-file|volume-host-socket",
    ),
    Kept(
        "Events say which probe failed also when the whole pod ends, and name a port that does not exist.",
        "events * Killing *|events * unknown state: *",
        cases="probe-liveness-never|probe-startup-fails|probe-unknown-port",
    ),
    Kept(
        "Without a container's limit, a downward API file shows the pod's, as variables do; kubelet shows the node's.",
        "* files /v? ..VERSION/memory",
        lambda _kubelet, knarr: knarr.endswith(" 1024"),
        "generated-*",
    ),
    Kept(
        "knarr says at once why it waits for a claim, and when seLinuxOptions have no effect.",
        "events Warning FailedMount * it is not bound*|events Warning SELinuxDisabled *",
        _only_knarr,
    ),
    Kept("The pod's cgroup forbids unrequested huge pages.", "* resources hugepage_limits", _only_kubelet),
    Kept(
        "The scheduler reserves a sidecar's host ports, so knarr opens them. kubelet leaves them out.",
        "sandbox request port_mappings",
        lambda kubelet, knarr: _host_ports(kubelet) == [each for each in knarr if each["container_port"] != 81],
        "network-ports",
    ),
)

#: For these cases the two sides have little in common, so knarr's own outcome is recorded: the pod's phase, and the
#: state of its container or the reason why that waits.
OTHER_OUTCOMES = {
    # A pod with runAsGroup and no runAsUser runs. kubelet gives its sandbox the group, which containerd rejects.
    "security-pod-group": ("Running", "running"),
    # A pod whose isolation the node cannot enforce waits. kubelet fails it, so that its owner creates more.
    "rejected-apparmor": ("Pending", "CreateContainerConfigError"),
    "rejected-strict-groups": ("Pending", "CreateContainerConfigError"),
}
_USED: set[Kept] = set()


def _matches(text: str, patterns: str) -> bool:
    return any(fnmatchcase(text, pattern) for pattern in patterns.split("|"))


def is_kept(case: str, path: str, kubelet: Any, knarr: Any) -> bool:
    applying = {
        each
        for each in (*WITHOUT_EFFECT, *ONLY_IN_THE_REPLAY, *ACCIDENTS_OF_KUBELET, *VISIBLE)
        if _matches(path, each.paths) and _matches(case, each.cases) and each.when(kubelet, knarr)
    }
    _USED.update(applying)
    return bool(applying)


def unused_reasons() -> list[str]:
    """Of the differences that no comparison of this process has had. kubelet's accidents need not occur."""
    return sorted({each.reason for each in (*WITHOUT_EFFECT, *VISIBLE)} - {each.reason for each in _USED})
