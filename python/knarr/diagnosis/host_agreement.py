"""Compares the hosts' clocks and shared settings, and names each host that differs from the majority.

Each host regularly renews its Lease, and the Lease shows the host's time. But a host that has just died looks like a
host with a slow clock, until its Node is marked as not ready. So a difference counts only if the order of the writes
proves it, or if the host renews its Lease while the diagnosis waits.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from knarr.client.resources import LEASES, NODES
from knarr.conventions import node_leases
from knarr.conventions.faults import FaultType, Finding, host_ref
from knarr.conventions.node_faults import CLOCK_DIFFERS, is_reporting
from knarr.conventions.shared_settings import settings_of
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.kits.objects import Object, at, condition, labels_of, name_of, resource_version_of
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import format_names

SETTING_DIFFERS: Final = FaultType("SettingDiffers")
MINOR_SETTING_DIFFERS: Final = FaultType("SettingDiffers", "warning")

CLOCK_SECONDS_MAX: Final = 60.0
"""The largest difference between clocks with which a host may join.

Two Leases can differ by more, because they are renewed at different moments.
"""
_ESSENTIAL_SETTINGS: Final = frozenset({"cluster-cidr", "service-cidr", "cluster-domain", "service-node-port-range"})
"""Hosts must agree on these settings. The cluster still works if they differ in any other."""
_MASTER: Final = "node-role.kubernetes.io/control-plane"


async def disagreement_causes(inquiry: Inquiry) -> list[Cause]:
    nodes = sorted(filter(is_reporting, await inquiry.reader.objects(NODES) or ()), key=_seniority)
    if len(nodes) < 2:
        return []
    findings = list(setting_findings(nodes))
    # The clocks of a past state cannot be compared, because the history has no Leases.
    if not inquiry.reader.notes_on_the_past():
        findings += await _clock_findings(inquiry, nodes)
    causes = [inquiry.adopt(each) for each in findings]
    for cause in causes:
        cause.affected = [cause.object]
    return causes


def _seniority(node: Object) -> tuple[bool, str, str]:
    """A sort key that puts the oldest master first. In a tied vote, hosts that agree with that master are correct."""
    return _MASTER not in labels_of(node), node["metadata"].get("creationTimestamp") or "", name_of(node)


def setting_findings(nodes: Sequence[Object]) -> Iterator[Finding]:
    """The findings for hosts whose shared settings differ. nodes: the most senior first."""
    hosts: defaultdict[str, defaultdict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for node in nodes:
        for setting, value in settings_of(node).items():
            hosts[setting][value].append(name_of(node))
    for setting, by_value in hosts.items():
        usual = max(by_value, key=lambda value: len(by_value[value]))
        others = format_names(by_value.pop(usual))
        fault = SETTING_DIFFERS if setting in _ESSENTIAL_SETTINGS else MINOR_SETTING_DIFFERS
        for value, names in by_value.items():
            for name in names:
                yield fault.finding(
                    host_ref(name),
                    f"host {name} has another {setting} than {others}",
                    f"give all hosts the same {setting}, and restart knarr where you change it",
                    evidence=[f"it has {value}, instead of {usual}"],
                    fields={"setting": setting, "value": value, "usual": usual},
                )


def clock_findings(times: Mapping[str, float], tolerance: float) -> list[Finding]:
    """Find wrong clocks.

    times: when each host renewed its Lease, by its own clock; the most senior host first. tolerance: in seconds.
    """
    groups: list[list[str]] = []
    for name in sorted(times, key=times.__getitem__):
        if not groups or times[name] - times[groups[-1][-1]] > tolerance:
            groups.append([])
        groups[-1].append(name)
    if len(groups) < 2:
        return []
    ranks = {name: rank for rank, name in enumerate(times)}
    majority = max(groups, key=lambda group: (len(group), -min(map(ranks.__getitem__, group))))
    usual, others = times[majority[len(majority) // 2]], format_names(sorted(majority))
    return [
        CLOCK_DIFFERS.finding(
            host_ref(name),
            f"the clock of host {name} is {'ahead of' if times[name] > usual else 'behind'} that of {others}",
            "set the clock that is wrong, preferably with NTP on all hosts",
            evidence=[f"they differ by about {duration(abs(times[name] - usual))}"],
        )
        for group in groups
        if group is not majority
        for name in group
    ]


async def _clock_findings(inquiry: Inquiry, nodes: Sequence[Object]) -> list[Finding]:
    leases = await read_leases(inquiry)
    by_name = {name_of(each): each for each in nodes}
    times = {name: time for name in by_name if (time := renew_time(leases.get(name)))}
    tolerance = CLOCK_SECONDS_MAX + renewal_seconds(leases[name] for name in times)
    if not clock_findings(times, tolerance):
        return []
    ahead = max(times, key=times.__getitem__)
    heartbeat = seconds_or_zero(condition(by_name[ahead], "Ready").get("lastHeartbeatTime"))
    writes = ((resource_version_of(leases[ahead]), times[ahead]), (resource_version_of(by_name[ahead]), heartbeat))

    def is_behind_for_sure(name: str) -> bool:
        """Whether a node's clock is provably behind: its Lease was written after an object with a much later time."""
        revision = resource_version_of(leases[name])
        return any(revision > earlier and time - times[name] > tolerance for earlier, time in writes)

    behind = (name for name, time in times.items() if times[ahead] - time > tolerance)
    if doubtful := [name for name in behind if not is_behind_for_sure(name)]:
        await inquiry.reader.wait(renewal_seconds(leases[name] for name in doubtful))
        later = {name: renew_time(each) for name, each in (await read_leases(inquiry)).items()}
        stale = {name for name in doubtful if later.get(name) == times[name]}
        times = {name: later[name] for name in times if later.get(name) and name not in stale}
    return clock_findings(times, tolerance)


async def read_leases(inquiry: Inquiry) -> dict[str, Object]:
    return {name_of(each): each for each in await inquiry.reader.list_afresh(LEASES, node_leases.NAMESPACE) or ()}


def renewal_seconds(leases: Iterable[Object | None]) -> float:
    """The longest time that a working node may take to renew any of these Leases."""
    longest = max(map(node_leases.interval_of, leases), default=node_leases.USUAL_INTERVAL_SECONDS)
    return node_leases.renewal_seconds_max(longest)


def renew_time(lease: Object | None) -> float:
    return seconds_or_zero(at(lease, "spec", "renewTime"))
