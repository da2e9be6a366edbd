"""Describes Nodes and their allocated resources."""

from collections.abc import Sequence

from knarr.client.errors import ApiError, Forbidden
from knarr.codec import Quantity
from knarr.conventions.pod_amounts import Amounts, pod_limits, pod_requests, sum_amounts
from knarr.kubectl.describe.containers import describe_resources
from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, events_about, find_events, write_labels, write_probed_conditions
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import field_name, format_age, format_local_time, join_values
from knarr.kubectl.past import SHOWN_TIME
from knarr.kubectl.session import Object

_ROLE = "node-role.kubernetes.io/"
_OLD_ROLE = "kubernetes.io/role"
_STANDARD = ("cpu", "memory", "ephemeral-storage")
_HUGE_PAGES = "hugepages-"
_POOLS_MAX = 10
_ZERO = Quantity(0)

_SYSTEM = {
    "Machine ID": "machineID",
    "System UUID": "systemUUID",
    "Boot ID": "bootID",
    "Kernel Version": "kernelVersion",
    "OS Image": "osImage",
    "Operating System": "operatingSystem",
    "Architecture": "architecture",
    "Container Runtime Version": "containerRuntimeVersion",
    "Kubelet Version": "kubeletVersion",
}


def _node_events(subject: Subject) -> list[Object]:
    """Find a node's events: controllers report them under its uid, the kubelet under its name."""
    return [*find_events(subject), *events_about(subject, kind="Node", uid=subject.name)]


@describes("", "Node", events=_node_events)
def describe_node(subject: Subject, text: Text) -> None:
    meta, spec, status = subject.meta, subject.spec, subject.status
    text.field("Name", subject.name)
    text.field("Roles", join_values(sorted(_roles_from_labels(meta.get("labels") or {})), ",") or "<none>")
    write_labels(subject, text)
    text.field("CreationTimestamp", format_local_time(meta["creationTimestamp"]))
    taints = sorted(spec.get("taints") or [], key=lambda taint: f"{taint['effect']},{taint['key']}")
    text.field("Taints", *map(_format_taint, taints))
    text.field("Unschedulable", spec.get("unschedulable", False))
    _describe_lease(subject, text)
    write_probed_conditions(subject, text, "LastHeartbeatTime")
    addresses = text.section("Addresses")
    for each in status.get("addresses") or []:
        addresses.field(each["type"], each["address"])
    describe_resources(text, status, ("Capacity", "Allocatable"))
    _describe_device_pools(subject, text)
    system = text.section("System Info")
    for title, field in _SYSTEM.items():
        system.field(title, (status.get("nodeInfo") or {}).get(field, ""))
    text.optional("PodCIDR", spec.get("podCIDR"))
    text.optional("PodCIDRs", join_values(spec.get("podCIDRs"), ","))
    text.optional("ProviderID", spec.get("providerID"))
    running = f"spec.nodeName={subject.name},status.phase!=Succeeded,status.phase!=Failed"
    try:
        pods = subject.search("pods", fieldSelector=running)
    except Forbidden:
        text.field("Pods", "not authorized")
    else:
        _describe_allocated_resources(text, pods, status.get("allocatable") or status.get("capacity") or {})


def _roles_from_labels(labels: dict[str, str]) -> set[str]:
    found = {key.removeprefix(_ROLE) for key in labels if key.startswith(_ROLE)}
    return (found | {labels.get(_OLD_ROLE, "")}) - {""}


def _format_taint(taint: Object) -> str:
    """Format a taint as `key=value:NoSchedule`."""
    value = f"={taint['value']}" if taint.get("value") else ""
    return f"{taint['key']}{value}:{taint['effect']}"


def _describe_lease(subject: Subject, text: Text) -> None:
    if SHOWN_TIME.get():
        text.field("Lease", "<not in the history>")
        return
    try:
        path = f"/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{subject.name}"
        lease = subject.session.get(path).get("spec") or {}
    except ApiError as error:
        text.field("Lease", f"Failed to get lease: {error.message}")
        return
    inside = text.section("Lease")
    inside.field("HolderIdentity", lease.get("holderIdentity", "<unset>"))
    for title in ("AcquireTime", "RenewTime"):
        time = lease.get(field_name(title))
        inside.field(title, format_local_time(time) if time else "<unset>")


# ---- resources ----


def _describe_device_pools(subject: Subject, text: Text) -> None:
    selector = f"spec.nodeName={subject.name}"
    try:
        slices = subject.search("resourceslices", "/apis/resource.k8s.io/v1", fieldSelector=selector)
    except ApiError:  # describe the node without its devices
        return
    pools: dict[str, list[int]] = {}
    for spec in (each["spec"] for each in slices):
        pools.setdefault(f"{spec['driver']}/{spec['pool']['name']}", []).append(len(spec.get("devices") or ()))
    if not pools:
        return
    rows = [(*name.split("/", 1), str(len(sizes)), str(sum(sizes))) for name, sizes in sorted(pools.items())]
    inside = text.section("Node-Local ResourceSlices")
    inside.table(("Driver", "Pool", "Slices", "Devices"), rows[:_POOLS_MAX])
    if len(rows) > _POOLS_MAX:
        inside.row(f"...and {len(rows) - _POOLS_MAX} more pools")


def _describe_allocated_resources(text: Text, pods: Sequence[Object], allocatable: dict[str, str]) -> None:
    """Write each pod's requests and limits, and their totals, as percentages of the node."""
    capacity = {name: Quantity(amount) for name, amount in allocatable.items()}
    text.field("Non-terminated Pods", f"({len(pods)} in total)")
    head = ("Namespace", "Name", "", "CPU Requests", "CPU Limits", "Memory Requests", "Memory Limits", "Age")
    wanted = [(pod_requests(pod), pod_limits(pod)) for pod in pods]
    shares = (
        (
            pod["metadata"]["namespace"],
            pod["metadata"]["name"],
            "",
            *(_format_with_percent(each, name, capacity) for name in ("cpu", "memory") for each in amounts),
            format_age(pod["metadata"].get("creationTimestamp")),
        )
        for pod, amounts in zip(pods, wanted, strict=True)
    )
    text.inside().table(head, shares)
    text.row("Allocated resources:")
    inside = text.inside()
    inside.row("(Total limits may be over 100 percent, i.e., overcommitted.)")
    specs = [{"spec": pod["spec"]} for pod in pods]  # Omit the status, so that the totals ignore resizes in progress.
    both = sum_amounts(map(pod_requests, specs)), sum_amounts(map(pod_limits, specs))
    huge = sorted(name for name in capacity if name.startswith(_HUGE_PAGES))
    others = sorted(set(capacity) - {*_STANDARD, *huge, "pods"})
    rows = [(name, *(_format_with_percent(each, name, capacity) for each in both)) for name in (*_STANDARD, *huge)]
    rows += [(name, *(str(each.get(name, _ZERO)) for each in both)) for name in others]
    inside.table(("Resource", "Requests", "Limits"), rows)


def _format_with_percent(amounts: Amounts, name: str, capacity: Amounts) -> str:
    """Format an amount with its percentage of the node: `100m (5%)`."""
    amount, whole = amounts.get(name, _ZERO), capacity.get(name, _ZERO)
    part = amount.milli / whole.milli if name == "cpu" and whole else amount.value / whole.value if whole else 0
    return f"{amount} ({int(part * 100)}%)"
