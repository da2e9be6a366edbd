"""Gathers the findings of all sources into one verdict."""

import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from knarr.client.resources import NODES
from knarr.cluster.config import Config
from knarr.conventions import planned_stops
from knarr.conventions.faults import SEVERITIES, Finding, ObjectRef, count_by_severity, host_ref, is_lasting
from knarr.conventions.node_faults import on_own_host
from knarr.diagnosis.report import Diagnosis, Status
from knarr.kits.objects import is_ready, name_of
from knarr.settings.registration import CONTROL_PLANE
from knarr.status.findings import CLUSTER
from knarr.status.master_status import is_joining
from knarr.status.reads import find, list_all
from knarr.status.sources import SOURCES, Scope, Source
from knarr.status.survey import Survey


def whole_verdict(config: Config) -> Diagnosis:
    """What `knarr status --all` finds on a master."""
    return judge(Survey(config), Scope.ALL)


def judge(survey: Survey, scope: Scope) -> Diagnosis:
    stopped_masters = _stopped_masters(survey) if scope is Scope.ALL else set()
    findings = _without_consequences(_gather(survey, scope))
    agent_log = str(survey.config.paths.log("agent"))
    findings = [on_own_host(each, agent_log) if each.object == survey.host else each for each in findings]
    if scope is Scope.ALL:
        findings = excuse_planned_stops(findings, stopped_masters | _stopped_hosts(survey, findings))
    findings.sort(key=lambda each: SEVERITIES.index(each.severity))
    unchecked = tuple(dict.fromkeys(survey.unchecked))
    summary = count_by_severity(each.severity for each in findings)
    return Diagnosis(
        subject=None,
        namespace="",
        status=_status(findings, unchecked),
        summary=summary or ("no problem found in what could be read" if unchecked else "no problem found"),
        findings=tuple(findings),
        checked=survey.checked,
        unchecked=unchecked,
        notes=survey.notes,
    )


def _gather(survey: Survey, scope: Scope) -> list[Finding]:
    findings: list[Finding] = []
    for source in SOURCES:
        if scope in source.scopes:
            known = set(map(_identity, findings))
            found = survey.attempt(source.subject, partial(_list_findings, source, survey), [])
            findings += (each for each in found if _identity(each) not in known)
    return findings


def _identity(finding: Finding) -> tuple[str, ObjectRef, str | None]:
    return finding.reason, finding.object, finding.fields.get("path")


def _list_findings(source: Source, survey: Survey) -> list[Finding]:
    return list(source.find(survey))


def _without_consequences(findings: Sequence[Finding]) -> list[Finding]:
    """Leave out the findings that are consequences of another fault, on the same host or in the whole cluster.

    The hints of these findings would not help.
    """
    present = {(each.reason, each.object) for each in findings}

    def is_explained(finding: Finding) -> bool:
        places = (finding.object, CLUSTER) if finding.object.kind == "Node" else ()
        return any((reason, where) in present for reason in finding.explained_by for where in places)

    return [each for each in findings if not is_explained(each)]


def _stopped_masters(survey: Survey) -> set[ObjectRef]:
    """The masters that were stopped on purpose a moment ago.

    Call this before the masters are probed. Otherwise a master could fail the probe, then come back and lose its
    planned-stop annotation before this function reads it.
    """
    if not survey.is_ready_master:
        return set()
    list_masters = partial(list_all, survey.config, NODES.path(), labelSelector=CONTROL_PLANE)
    nodes = survey.attempt("the masters' Nodes", list_masters, [])
    return {host_ref(name_of(each)) for each in nodes if planned_stops.is_recent(each, time.time())}


def _stopped_hosts(survey: Survey, findings: Sequence[Finding]) -> set[ObjectRef]:
    """The hosts whose absence is no fault: hosts stopped on purpose, joining masters, and nodes that are back."""

    def is_planned(host: ObjectRef) -> bool:
        node = find(survey.config, NODES.path("", host.name))
        if planned_stops.is_recent(node, time.time()):
            return True
        if any(each["name"] == host.name for each in survey.masters):
            return is_joining(survey.config, host.name, node, time.time())
        return host.kind == "Node" and is_ready(node)

    absent = {each.object for each in findings if each.reason in planned_stops.ABSENCES and is_lasting(each)}
    if not survey.is_ready or len(absent) > planned_stops.HOSTS_MAX:
        return set()
    return {each for each in absent if survey.attempt(f"why {each.name} is down", partial(is_planned, each), False)}


def excuse_planned_stops(findings: Sequence[Finding], stopped: Collection[ObjectRef]) -> list[Finding]:
    """Give the absence of each stopped host the severity "progressing".

    Faults caused by that absence get the same severity, unless a host outside `stopped` is absent too.
    """
    absences = [each for each in findings if each.reason in planned_stops.ABSENCES]
    is_only_absence = bool(stopped) and all(each.object in stopped for each in absences if is_lasting(each))

    def is_excused(finding: Finding) -> bool:
        if not is_lasting(finding):
            return False
        if finding.reason in planned_stops.ABSENCES:
            return finding.object in stopped
        return is_only_absence and not planned_stops.ABSENCES.isdisjoint(finding.explained_by)

    return [replace(each, severity="progressing") if is_excused(each) else each for each in findings]


def _status(findings: Sequence[Finding], unchecked: Sequence[str]) -> Status:
    severities = {each.severity for each in findings}
    if "error" in severities:
        return "unhealthy"
    if "unknown" in severities or unchecked:
        return "unknown"
    return "progressing" if "progressing" in severities else "healthy"
