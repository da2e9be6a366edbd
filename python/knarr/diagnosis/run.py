"""The two entry points, and the check of each kind."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from knarr.client import resources
from knarr.client.errors import InputError, NotFound
from knarr.client.http import HttpClient
from knarr.client.past import time_of
from knarr.client.protocol import Object, Resource
from knarr.conventions.faults import SEVERITIES, ObjectRef, count_by_severity
from knarr.conventions.workload_kinds import INTERMEDIATE_KINDS
from knarr.diagnosis.autoscalers import check_autoscaler
from knarr.diagnosis.backups import add_backups_of, check_all_backups
from knarr.diagnosis.cron_jobs import check_cron_job
from knarr.diagnosis.custom import check_by_conditions, is_custom
from knarr.diagnosis.deletion import check_deleted, check_namespace
from knarr.diagnosis.environment_causes import environment_causes
from knarr.diagnosis.extensions import check_api_service, check_webhooks
from knarr.diagnosis.gateways import check_gateway_or_route, is_gateway_or_route
from knarr.diagnosis.host_agreement import disagreement_causes
from knarr.diagnosis.ingresses import check_ingress
from knarr.diagnosis.inquiry import Cause, Check, Inquiry, Verdict, printable_ref
from knarr.diagnosis.jobs import check_job
from knarr.diagnosis.load_runs import left_over_causes
from knarr.diagnosis.nodes import check_budget, check_node, unreachable_agent_causes
from knarr.diagnosis.object_refs import WEBHOOK_CONFIGURATIONS, ref_to, uid_or_name
from knarr.diagnosis.operated_services import check_service_of_any_owner
from knarr.diagnosis.pod_facts import PodFactReader
from knarr.diagnosis.pod_index import Pod, PodIndex
from knarr.diagnosis.pod_troubles import trouble_causes
from knarr.diagnosis.pods import check_pod
from knarr.diagnosis.ports import unreachable_pod_causes
from knarr.diagnosis.reader import MISSING, Reader, is_safe_name
from knarr.diagnosis.rejections import check_quota
from knarr.diagnosis.report import Diagnosis, Status
from knarr.diagnosis.restarts import next_start_causes, safe_restart_hint
from knarr.diagnosis.stale import stale_causes
from knarr.diagnosis.storage import check_claim, check_volume
from knarr.diagnosis.workloads import (
    check_daemon_set,
    check_deployment,
    check_replica_set,
    check_stateful_set,
)
from knarr.kits import clock
from knarr.kits.objects import at, controller_uid
from knarr.kits.text.wording import one_line
lazy from knarr.diagnosis.last_edit import add_last_edits

#: The checks run in this order: owners before their dependents, and referenced kinds before those that refer to them.
_CHECKS: Final[dict[Resource, Check]] = {
    resources.NODES: check_node,
    resources.DEPLOYMENTS: check_deployment,
    resources.STATEFUL_SETS: check_stateful_set,
    resources.DAEMON_SETS: check_daemon_set,
    resources.REPLICA_SETS: check_replica_set,
    resources.REPLICATION_CONTROLLERS: check_replica_set,
    resources.CRON_JOBS: check_cron_job,
    resources.JOBS: check_job,
    resources.PODS: check_pod,
    resources.PERSISTENT_VOLUME_CLAIMS: check_claim,
    resources.PERSISTENT_VOLUMES: check_volume,
    resources.SERVICES: check_service_of_any_owner,
    resources.INGRESSES: check_ingress,
    resources.HORIZONTAL_POD_AUTOSCALERS: check_autoscaler,
    resources.POD_DISRUPTION_BUDGETS: check_budget,
    resources.RESOURCE_QUOTAS: check_quota,
    resources.API_SERVICES: check_api_service,
    **dict.fromkeys(WEBHOOK_CONFIGURATIONS, check_webhooks),
    resources.NAMESPACES: check_namespace,
}
_BY_KIND: Final = {(resource.api_version, resource.kind): check for resource, check in _CHECKS.items()}
#: These findings are about the diagnosis itself, so no edit in the history can explain them.
_OWN_LIMITS: Final = ("CheckFailed", "TooComplex", "TooManyFindings")


def has_check(resource: Resource) -> bool:
    """Whether a kind has a check of its own. The others are judged by their conditions."""
    return any(each.group_resource == resource.group_resource for each in _CHECKS)


async def diagnose(
    http: HttpClient, resource: Resource, name: str, namespace: str = "", *, connect: bool = False
) -> Diagnosis:
    """Diagnose one object. For a Namespace, diagnose everything in it. `connect` also tries the ports of Services.

    Raises ApiError if the object cannot be read, or the server does not respond; InputError for an invalid name.
    """
    _check_names(name, *([namespace] if resource.namespaced else []))
    resource = next((each for each in _CHECKS if each.group_resource == resource.group_resource), resource)
    subject = ref_to(resource, name, namespace)
    inquiry = _new_inquiry(http, name if resource == resources.NAMESPACES else None, connect)
    try:
        item = await inquiry.reader.fetch(resource, name, subject.namespace)
    except NotFound:
        if resource == resources.PODS and (cause := await _deleted_pod_cause(inquiry, subject)):
            return await _conclude(inquiry, http, subject, Verdict("it no longer exists", [cause]))
        raise
    if resource == resources.NAMESPACES and "deletionTimestamp" not in item["metadata"]:
        return replace(await diagnose_all(http, name, connect=connect), subject=printable_ref(subject))
    verdict = await inquiry.check(item)
    if resource == resources.PODS and at(item, "status", "phase") == "Running":
        causes = await inquiry.isolated(subject, _running_pod_causes(inquiry, item))
        for cause in causes:
            cause.affected.append(subject)
        verdict = verdict._replace(causes=[*verdict.causes, *causes])
    verdict = await add_backups_of(inquiry, item, verdict)
    causes = inquiry.bounded(subject, [*verdict.causes, *_malformed_causes(inquiry)])
    return await _conclude(inquiry, http, subject, verdict._replace(causes=causes))


async def diagnose_all(http: HttpClient, namespace: str = "", *, connect: bool = False) -> Diagnosis:
    """Diagnose a namespace, or the cluster if `namespace` is "". Each kind is listed once, in pages. Further requests
    only examine a cause, or ask a limited number of nodes.

    Raises ApiError if the namespace does not exist, or the server does not respond; InputError for an invalid name.
    """
    inquiry = _new_inquiry(http, namespace, connect)
    reader, causes = inquiry.reader, []
    if namespace:
        _check_names(namespace)
        found = await reader.get(resources.NAMESPACES, namespace)
        if found is MISSING:
            raise NotFound(404, "NotFound", f'namespaces "{namespace}" not found', {"kind": "namespaces"})
        causes += await inquiry.causes_of([found] if found and "deletionTimestamp" in found["metadata"] else [])
    await reader.served()  # A server that does not respond fails here, at the first request.
    for resource in _CHECKS:
        causes += await _causes_of_kind(inquiry, resource, namespace)
    for resource in await _custom_resources(inquiry):
        causes += await _causes_of_kind(inquiry, resource, namespace)
    if not namespace:
        causes += await disagreement_causes(inquiry) + await unreachable_agent_causes(inquiry)
    causes += await left_over_causes(inquiry, namespace)
    backups = await check_all_backups(inquiry, namespace)
    causes = list(dict.fromkeys([*causes, *backups.causes, *_malformed_causes(inquiry)]))
    return await _conclude(inquiry, http, None, Verdict(_summarize(inquiry, causes), causes, notes=backups.notes))


async def _custom_resources(inquiry: Inquiry) -> list[Resource]:
    """The custom kinds to list. Records an unavailable API as "not checked", unless its APIService has a finding."""

    def is_reported(api_version: str) -> bool:
        group, _, version = api_version.partition("/")
        return bool(inquiry.known_causes("APIUnavailable", ref_to(resources.API_SERVICES, f"{version}.{group}")))

    for api_version in inquiry.reader.stale_apis:
        if not is_reported(api_version):
            inquiry.reader.record_unchecked(f"the API {api_version} is unavailable")
    served = [each.resource for each in await inquiry.reader.served() if {"list", "watch"} <= {*each.verbs}]
    return [each for each in served if is_custom(each.group) and not is_reported(each.api_version)]


async def checked_restart_hint(http: HttpClient, pod: Object, hint: str) -> str:
    """`safe_restart_hint` for other commands. Raises ApiError.

    hint: advice that would end the pod. A warning replaces it if no new pod could start.
    """
    inquiry = _new_inquiry(http, None, connect=False)
    return await safe_restart_hint(inquiry, PodIndex(inquiry.now).add(pod), hint)


async def _running_pod_causes(inquiry: Inquiry, item: Object) -> list[Cause]:
    pods = [PodIndex(inquiry.now).add(item)]
    return await _causes_inside_pods(inquiry, pods) + await unreachable_pod_causes(inquiry, pods)


async def _causes_inside_pods(inquiry: Inquiry, pods: list[Pod]) -> list[Cause]:
    """The faults that the status of running pods does not show. Used both for a single pod and for a full diagnosis."""
    causes = await next_start_causes(inquiry, pods) + await trouble_causes(inquiry, pods)
    return causes + await stale_causes(inquiry, pods) + await environment_causes(inquiry, pods)


def _check_names(*names: str) -> None:
    for name in names:
        if not is_safe_name(name):
            raise InputError(f"{name!r} is not a valid name")


def _new_inquiry(http: HttpClient, scope: str | None, connect: bool) -> Inquiry:
    now = (time_of(http) or clock.now()).timestamp()
    reader = Reader(http, now, scope)
    nodes = PodFactReader(http, reader, all_namespaces=scope == "")
    return Inquiry(reader, nodes, now, _run_check_for_kind, connect)


async def _run_check_for_kind(inquiry: Inquiry, item: Object) -> Verdict:
    check = _BY_KIND.get((item["apiVersion"], item["kind"]), check_by_conditions)
    if is_gateway_or_route(item):
        check = check_gateway_or_route
    if "deletionTimestamp" in item["metadata"] and check not in (check_pod, check_namespace):
        check = check_deleted
    return await check(inquiry, item)


async def _causes_of_kind(inquiry: Inquiry, resource: Resource, namespace: str) -> list[Cause]:
    """Check all objects of a kind.

    An object is skipped if its owner's check covers it, as with the failed pods of a completed Job.
    """
    if namespace and not resource.namespaced:
        return []
    if resource == resources.PODS:
        index = await inquiry.reader.all_pods(namespace)
        pods = [pod for pod in (index.pods if index else ()) if pod.owner not in inquiry.covered or pod.deleted]
        return await inquiry.causes_of_pods(pods) + await _causes_inside_pods(inquiry, pods)
    causes: list[Cause] = []
    for item in await inquiry.reader.objects(resource, namespace) or ():
        is_covered = resource.kind in INTERMEDIATE_KINDS and controller_uid(item) in inquiry.covered
        if is_covered and "deletionTimestamp" not in item["metadata"]:
            inquiry.covered.add(uid_or_name(item))
        else:
            causes += (await inquiry.check(item)).causes
    return causes


async def _deleted_pod_cause(inquiry: Inquiry, pod: ObjectRef) -> Cause | None:
    """Explain a deleted pod from Events and stored logs. Returns None if there are neither."""
    events = await inquiry.reader.events_of_deleted_pod(pod.namespace, pod.name)
    logs = await inquiry.reader.stored_log(pod.namespace, pod=pod.name)
    if not events and not logs:
        return None
    evidence = [f"{inquiry.ago(each.time)}: {each.reason}: {each.message}" for each in reversed(events[:4])]
    cause = inquiry.cause("unknown", "Deleted", f"pod {pod.name} was deleted", pod, *evidence)
    cause.logs, cause.affected = logs, [pod]
    return cause


def _malformed_causes(inquiry: Inquiry) -> list[Cause]:
    return [inquiry.unexamined_cause(where, error) for where, error in inquiry.reader.malformed.items()]


def _summarize(inquiry: Inquiry, causes: Sequence[Cause]) -> str:
    if causes:
        return count_by_severity(cause.severity for cause in causes)
    if inquiry.reader.unchecked:
        return "no problem found in what could be read" if inquiry.checked else "nothing could be checked"
    return "no problem found" if inquiry.checked else "there is nothing to check"


async def _conclude(inquiry: Inquiry, http: HttpClient, subject: ObjectRef | None, verdict: Verdict) -> Diagnosis:
    faults = [cause for cause in verdict.causes if cause.severity in ("error", "unknown")]
    faults = [cause for cause in faults if cause.reason not in _OWN_LIMITS and cause.history != "none"]
    faults.sort(key=lambda cause: SEVERITIES.index(cause.severity))
    if faults:
        verdict = verdict._replace(notes=[*verdict.notes, *await add_last_edits(inquiry, http, faults)])
    return _build_diagnosis(inquiry, subject, verdict)


def _build_diagnosis(inquiry: Inquiry, subject: ObjectRef | None, verdict: Verdict) -> Diagnosis:
    causes = sorted(verdict.causes, key=lambda cause: SEVERITIES.index(cause.severity))
    worst, unchecked = causes[0].severity if causes else None, inquiry.reader.unchecked
    status: Status = "healthy"
    if worst == "error":
        status = "unhealthy"
    elif worst == "unknown" or unchecked or (worst != "progressing" and not verdict.conclusive):
        status = "unknown"
    elif worst == "progressing":
        status = "progressing"
    has_closed_port = any(each.port and each.severity == "error" for each in causes)
    if has_closed_port and subject and subject.kind != "Ingress":
        verdict = verdict._replace(summary=f"{verdict.summary}, but a port does not work")
    if subject and any(each.severity == "error" and each.is_dormant for each in causes):
        verdict = verdict._replace(summary=f"{verdict.summary}, but a restart would fail")
    return Diagnosis(
        subject=subject and printable_ref(subject),
        namespace=inquiry.reader.scope or (subject.namespace if subject else ""),
        status=status,
        summary=one_line(verdict.summary),
        findings=tuple(cause.finding() for cause in causes),
        checked=dict(sorted(Counter(inquiry.checked.values()).items())),
        unchecked=tuple(map(one_line, unchecked)),
        notes=tuple(map(one_line, [*verdict.notes, *inquiry.reader.notes, *inquiry.reader.notes_on_the_past()])),
    )
