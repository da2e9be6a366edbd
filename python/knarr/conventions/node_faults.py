"""The faults that a Node object shows, and their messages. `why`, `status` and `check` all call `node_findings`.

Kubernetes' conditions say whether a node is ready or under pressure. The agent's reports (`node_reports`) add facts to
these conditions, and name the faults that have no condition. The agent reports only faults that have lasted for a
while, so these faults need no grace period here.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from ipaddress import IPv4Network
from typing import Final, NamedTuple

from knarr.conventions.faults import FaultType, Finding, host_ref
from knarr.conventions.image_space import PRUNE_HINT
from knarr.conventions.node_readiness import PODS_CANNOT_START
from knarr.conventions.node_reports import KEY, Fields, Report, reports_of
from knarr.conventions.volume_reports import listed_volumes
from knarr.kits.objects import Object, annotations_of, condition, name_of, reason_and_message
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import command

NOT_READY: Final = FaultType("NodeNotReady")
MEMORY_PRESSURE: Final = FaultType("MemoryPressure")
DISK_PRESSURE: Final = FaultType("DiskPressure")
PID_PRESSURE: Final = FaultType("PIDPressure")
NETWORK_UNAVAILABLE: Final = FaultType("NetworkUnavailable")
BEYOND_SHARE: Final = FaultType("NamespaceBeyondShare")
TASKS_FAILING: Final = FaultType("TasksFailing")
PODS_MISROUTED: Final = FaultType("PodsMisrouted")
DEFAULT_ROUTE_TO_PODS: Final = FaultType("DefaultRouteToPods")
DEFAULT_ROUTE_LOST: Final = FaultType("DefaultRouteLost")
PODS_UNREACHABLE: Final = FaultType("PodsUnreachable", explained_by=("PodsMisrouted",))
FORWARDING_DROPPED: Final = FaultType("ForwardingDropped")
DNS_UPSTREAM_DOWN: Final = FaultType("DnsUpstreamDown", explained_by=("DefaultRouteToPods", "DefaultRouteLost"))
DISK_FULL: Final = FaultType("DiskFull")
DISK_OUT_OF_INODES: Final = FaultType("DiskOutOfInodes")
DISK_READ_ONLY: Final = FaultType("DiskReadOnly")
DISK_FAILING: Final = FaultType("DiskFailing")
DISK_HANGING: Final = FaultType("DiskHanging")
DISK_NEARLY_FULL: Final = FaultType("DiskNearlyFull", "warning")
DISK_NOT_CHECKED: Final = FaultType("DiskNotChecked", "unknown")
# `status` also detects this fault on the host itself, even if the API rejects the host.
CLOCK_DIFFERS: Final = FaultType("ClockDiffers")
REPORT_DAMAGED: Final = FaultType("NodeReportDamaged", "unknown")

DIRECTORY_FAULTS: Final = {
    "full": DISK_FULL,
    "no-inodes": DISK_OUT_OF_INODES,
    "read-only": DISK_READ_ONLY,
    "failing": DISK_FAILING,
    "hanging": DISK_HANGING,
    "nearly-full": DISK_NEARLY_FULL,
    "unchecked": DISK_NOT_CHECKED,
}
"""The fault for each state that `kits/system/directory_probe.py` finds."""
DISK_SHARE_HINT: Final = (
    "enlarge the node's disk, or delete files of that namespace, or claims whose data is no longer needed. To reach the"
    " files, mount the claim in a separate pod that writes nothing and has the annotation"
    " knarr.dev/frees-disk-space=true"
)
_AGENT_ANNOTATION: Final = "knarr.dev/volumes"  # Every agent sets this annotation, and no kubelet does.
_LOCAL_TABLE: Final = "255"  # The kernel's routing table `local`. Its rule has priority over all other rules.
_TASKS_OF_FILES: Final = frozenset({"containerd-config", "registries"})
_CONDITIONS: Final = {
    MEMORY_PRESSURE: ("is low on memory", "it evicts pods until memory is free: set requests and limits"),
    DISK_PRESSURE: ("is low on disk space or inodes", "free space on it; until then it evicts pods"),
    PID_PRESSURE: ("is low on process ids", "find the pod that starts so many processes"),
    NETWORK_UNAVAILABLE: ("has no pod network", "check its network plugin"),
    TASKS_FAILING: ("has failing tasks", "correct these errors; its agent.log has more details"),
}
FAULT_CONDITIONS: Final = tuple(fault.code for fault in _CONDITIONS)
"""The types of the conditions that are a fault if they are True."""
_NEWER_HINT: Final = "its release is newer than this one: run `knarr status` on it"
_DETAIL_CODES: Final = frozenset({DISK_PRESSURE.code, BEYOND_SHARE.code, TASKS_FAILING.code})
"""The reports that only add fields to a condition."""


class Sentences(NamedTuple):
    predicate: str  # the rest of a message that begins with "node NAME"
    hint: str
    evidence: str = ""


def node_findings(node: Object, now: float) -> list[Finding]:
    """All faults of a node. A silent node shows only as not ready, because its last reports may be out of date."""
    findings = not_ready_findings(node, now)
    if not is_reporting(node):
        return findings
    name = name_of(node)
    try:
        reports = reports_of(node)
    except ValueError as error:
        reports = []
        message = f"the annotation {KEY} of node {name} is damaged"
        hint = "wait a minute: the node's agent writes it again"
        findings.append(REPORT_DAMAGED.finding(host_ref(name), message, hint, evidence=[str(error)]))
    findings += _condition_findings(node)
    if traffic := pod_traffic_problem(node):
        message = f"node {name} has a broken path to the pods of other nodes"
        fields = _fields(node, PODS_UNREACHABLE)
        findings.append(
            PODS_UNREACHABLE.finding(host_ref(name), message, traffic[1], evidence=traffic[:1], fields=fields)
        )
    others = (each for each in reports if each.code not in _DETAIL_CODES and each.code != PODS_UNREACHABLE.code)
    return findings + [report_finding(name, each) for each in others]


def is_reporting(node: Object) -> bool:
    """Whether the node's agent or kubelet is alive, so that what it has written is current."""
    return condition(node, "Ready").get("status") in ("True", "False")


def not_ready_findings(node: Object, now: float) -> list[Finding]:
    ready, name = condition(node, "Ready"), name_of(node)
    if ready.get("status") == "True":
        return []
    if ready.get("status") == "False":
        text, hint = f"node {name} is not ready", "check its runtime and network; with knarr, run `knarr status` on it"
        if ready.get("reason") == PODS_CANNOT_START:
            hint = "repair that, with the help of `knarr check` on it; the node then recovers within a minute"
    else:
        text = f"node {name} does not report its status"
        hint = "check that the machine and its agent or kubelet run, and reach the API server"
        # For a knarr node, suggest `host remove`, because deleting the Node would not revoke its credentials.
        if annotations_of(node).get(_AGENT_ANNOTATION):
            hint += "; `knarr status` on it names the cure if the master's address changed or certificates expired"
            hint += "; if it is gone for good, run on a master: " + command("knarr host remove {}", name)
            if listed_volumes(annotations_of(node)):
                hint += " --restore"
        else:
            hint += "; if it is gone for good: " + command("knarr delete node {}", name)
    age = duration(max(now - (seconds_or_zero(ready.get("lastTransitionTime")) or now), 0))
    evidence = [f"Ready has been {ready['status']} for {age}", reason_and_message(ready)] if ready else []
    fields: Fields = {key: str(ready[key]) for key in ("status", "reason") if key in ready}
    return [NOT_READY.finding(host_ref(name), text, hint, evidence=filter(None, evidence), fields=fields)]


def on_own_host(finding: Finding, agent_log: str) -> Finding:
    """Adapt a Node's finding for `status` on that node's own host, so that the hint does not say to run `status`."""
    if finding.reason == NOT_READY.code and finding.fields.get("reason") != PODS_CANNOT_START:
        return replace(finding, hint=f"see {agent_log} on it, and run `knarr check` there")
    if finding.hint == _NEWER_HINT:
        return replace(finding, hint="its agent's release is newer than this command's: use the agent's knarr")
    return finding


def report_finding(node_name: str, report: Report) -> Finding:
    """The finding for a report from an agent, or from a command that ran the same probe.

    The finding does not depend on the time.
    """
    fault, describe = _REPORTED.get(report.code) or (FaultType(report.code, report.severity), _describe_unknown)
    predicate, hint, evidence = describe(defaultdict(str, report.fields, code=report.code))
    return fault.finding(
        host_ref(node_name),
        f"node {node_name} {predicate}",
        hint,
        evidence=filter(None, [evidence]),
        fields=report.fields,
    )


# ---- details that reports add to conditions ----


def disk_facts(node: Object) -> Fields:
    """What fills a nearly full disk.

    Each field is present only if it is known: `namespaces` (the namespaces beyond their share), `largestClaims`, and
    `unusedImages` (their size).
    """
    disk = condition(node, "DiskPressure")
    if disk.get("status") != "True" and disk.get("reason") != BEYOND_SHARE.code:
        return {}
    fault = DISK_PRESSURE if disk["status"] == "True" else BEYOND_SHARE
    return _fields(node, fault)


def failing_task_names(node: Object) -> list[str]:
    """The agent's background tasks that are failing, the critical ones first."""
    is_failing = condition(node, TASKS_FAILING.code, "True")
    return _fields(node, TASKS_FAILING).get("tasks", "").split() if is_failing else []


def pod_traffic_problem(node: Object) -> tuple[str, str] | None:
    """The message and the hint of a Ready node that cannot reach other nodes' pods."""
    if not condition(node, "Ready", "True"):
        return None
    if fields := _fields(node, PODS_UNREACHABLE):
        return _describe_pod_traffic(defaultdict(str, fields))
    return None


def _fields(node: Object, fault: FaultType) -> Fields:
    try:
        return next((each.fields for each in reports_of(node) if each.code == fault.code), {})
    except ValueError:  # `node_findings` reports the malformed annotation.
        return {}


def _condition_findings(node: Object) -> Iterator[Finding]:
    active = {fault: entry for fault in _CONDITIONS if (entry := condition(node, fault.code, "True"))}
    if (disk := condition(node, "DiskPressure", "False")).get("reason") == BEYOND_SHARE.code:
        active[BEYOND_SHARE] = disk
    for fault, entry in active.items():
        predicate, hint = _CONDITIONS.get(fault) or ("starts no pods of a namespace that has filled its disk", "")
        fields: Fields = {}
        if fault in (DISK_PRESSURE, BEYOND_SHARE):
            fields = disk_facts(node)
            if fault == BEYOND_SHARE or fields.keys() & {"namespaces", "largestClaims"}:
                hint = DISK_SHARE_HINT
            if "unusedImages" in fields:
                hint = f"{PRUNE_HINT}, or {hint}"
        elif fault == TASKS_FAILING and (tasks := failing_task_names(node)):
            fields = {"tasks": " ".join(tasks)}
            if _TASKS_OF_FILES.issuperset(tasks):
                hint = "correct that file on the node; it needs no restart"
        name = name_of(node)
        evidence = filter(None, [reason_and_message(entry)])
        yield fault.finding(host_ref(name), f"node {name} {predicate}", hint, evidence=evidence, fields=fields)


# ---- the message for each kind of report; a missing field is "" ----


def _describe_pod_traffic(fields: Fields) -> tuple[str, str]:
    is_ipv6 = fields["family"] == "IPv6"
    peers = fields["peers"] + (" by IPv6" if is_ipv6 else "")
    message = f"pods cannot reach the pods of {peers}"
    if fields["symptom"] == "size":
        message = f"packets of {fields['packetBytes']} bytes to the pods of {peers} are lost, but small ones pass"
        hint = "lower the MTU of the hosts' links, or of their VPN, to what the network between them carries"
    elif fields["symptom"] == "silent":
        message += f": the host {fields['address']} does not answer either, although its Node is Ready"
        hint = (
            "all hosts must reach each other: check routes and firewalls,"
            " and see docs/operating/vpn.md for hosts behind NAT"
        )
    elif fields["tunnelPort"]:
        message += ": the host answers, but not through the tunnel"
        hint = (
            f"a firewall probably drops UDP port {fields['tunnelPort']}: open it between the hosts, in both directions"
        )
        hint += ", and check the output of `ip6tables -S`" if is_ipv6 else ""
        hint += ". Or a router changes the hosts' addresses (NAT), and the tunnel accepts only those of nodes"
    else:
        message += ": the host answers, but packets with pods' addresses are lost"
        hint = "the network or a firewall probably drops them: use `--pod-routing vxlan` on all hosts"
    return message, hint


def _describe_forwarding(fields: Fields) -> Sentences:
    evidence = "a probe between two pod addresses did not pass"
    if fields["chains"]:
        evidence += f"; these chains of other programs filter forwarded packets: {fields['chains']}"
    hint = f"let its firewall forward packets from and to {fields['ranges']}; `knarr check` on it shows the commands"
    return Sentences("drops the packets of its pods", hint, evidence)


def _describe_misrouting(fields: Fields) -> Sentences:
    pods = _range_or_placeholder(fields["range"])
    evidence = f"the kernel has no usable route to the pod at {fields['address']}"
    hint = f"find the route or rule with `ip route show table all` and `ip rule` on it, and exclude {pods} from it"
    if fields["route"]:
        link = f" dev {fields['link']}" if fields["link"] else ""
        route = f"{fields['route']}{link} table {fields['table']}"
        evidence = f"packets to the pod at {fields['address']} take the route `{route}`"
        hint = f"exclude {pods} from the routes of the program that has added it, such as a VPN"
        if fields["table"] not in ("main", _LOCAL_TABLE):
            hint += f"; until its next boot, this on the node helps too: ip rule add to {pods} lookup main priority 100"
    return Sentences(f"does not route packets for its pods to their bridge {fields['bridge']}", hint, evidence)


def _range_or_placeholder(text: str) -> str:
    """The IPv4 range for a hint's command, or the word RANGE if the node has reported anything else."""
    try:
        return str(IPv4Network(text))
    except ValueError:
        return "RANGE"


def _describe_default_route(fields: Fields) -> Sentences:
    hint = f"make its network manager, such as ConnMan, ignore the links veth* and {fields['bridge']}"
    hint += "; then run on the node: " + command("ip route del default dev {}", fields["link"])
    evidence = f"packets to other networks take the route `default dev {fields['link']}`"
    return Sentences("has a default route that leads to its own pods", hint, evidence)


def _describe_lost_route(fields: Fields) -> Sentences:
    evidence = f"it had one through {fields['link'] or 'several links'}; now its pods reach no other network"
    hint = "check its link, its DHCP lease and its network manager; if it is offline on purpose, restart knarr on it"
    return Sentences("has lost its default route", hint, evidence)


def _describe_dns(fields: Fields) -> Sentences:
    evidence = f"no answer from {fields['servers']}" if fields["servers"] else f"{fields['file']} names no server"
    if fields["domain"]:
        hint = "repair that server or the path to it, or name another in dns-stub-domains"
        return Sentences(f"cannot resolve names in {fields['domain']} for its pods", hint, evidence)
    hint = f"repair that server or the path to it, or name another in {fields['file']} on the node; it needs no restart"
    return Sentences("cannot resolve names outside the cluster for its pods", hint, evidence)


def _disk_describer(state: str, hint: str) -> Callable[[Fields], Sentences]:
    def describe(fields: Fields) -> Sentences:
        evidence = "; ".join(filter(None, (f"it holds {fields['holds']}", fields["error"])))
        return Sentences(f"has a disk that {state}, at {fields['path']}", hint, evidence)

    return describe


def _describe_unknown(fields: Fields) -> Sentences:
    facts = ", ".join(f"{name}: {value}" for name, value in fields.items() if name != "code")
    return Sentences(f"reports the fault {fields['code']}", _NEWER_HINT, facts)


_KEEP: Final = "keep every file of knarr's store, keys and volumes"
_SEE_KERNEL: Final = "see the kernel's messages with `dmesg`"
_DESCRIPTIONS: Final[dict[FaultType, Callable[[Fields], Sentences]]] = {
    FORWARDING_DROPPED: _describe_forwarding,
    PODS_MISROUTED: _describe_misrouting,
    DEFAULT_ROUTE_TO_PODS: _describe_default_route,
    DEFAULT_ROUTE_LOST: _describe_lost_route,
    DNS_UPSTREAM_DOWN: _describe_dns,
    DISK_FULL: _disk_describer("is full", f"enlarge it or free some space there, but {_KEEP}"),
    DISK_OUT_OF_INODES: _disk_describer("has no inodes left", f"delete files that are not needed there, but {_KEEP}"),
    DISK_READ_ONLY: _disk_describer(
        "is read-only", f"{_SEE_KERNEL}; repair any errors of the disk, then mount it writable"
    ),
    DISK_FAILING: _disk_describer(
        "cannot be written",
        f"{_SEE_KERNEL}; after I/O errors, copy its data elsewhere. Otherwise check its permissions and quota",
    ),
    DISK_HANGING: _disk_describer(
        "does not respond", f"check the disk, its file server, or a backup that has left it frozen, and {_SEE_KERNEL}"
    ),
    DISK_NOT_CHECKED: _disk_describer(
        "it cannot check for a freeze", "let its agent start rmdir: check its PATH and limits"
    ),
    DISK_NEARLY_FULL: _disk_describer(
        "is nearly out of space or inodes", f"enlarge it or free some space there, but {_KEEP}"
    ),
}
_REPORTED: Final = {fault.code: (fault, describe) for fault, describe in _DESCRIPTIONS.items()}
