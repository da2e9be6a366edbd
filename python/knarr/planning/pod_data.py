"""Asks the real nodes whether a change would end a pod that has data in an emptyDir or in an image's VOLUME."""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.container_troubles import Trouble
from knarr.diagnosis.pod_facts import Facts, fetch_facts
from knarr.planning.report import Harm, Unknown

_REQUESTS_MAX: Final = 50
_FAILURES_MAX: Final = 3  # Stop asking after this many failed requests, because each may cost a timeout.


class EndedPod(NamedTuple):
    """A pod that a change ends.

    paths: the mount paths of the volumes that are deleted with the pod, and whether each path may hold data.
    is_replaced: False if the pod only restarts.
    """

    kind: str
    namespace: str
    workload: str
    name: str
    uid: str
    node: str
    paths: dict[str, bool]
    is_replaced: bool


def judge_ended_pods(real: HttpClient, pods: Iterable[EndedPod], *, is_knarr: bool) -> tuple[list[Harm], list[Unknown]]:
    """Check the ended pods for lost data. Reports at most one `Harm` or `Unknown` for each workload and path.

    is_knarr: if False, the nodes are not queried, because only knarr's nodes can report a pod's files.
    """
    reports: dict[tuple[str, str], dict[str, Facts] | None] = {}  # None if the request has failed
    failures = 0
    harms: dict[tuple[str, ...], Harm] = {}
    unknowns: dict[tuple[str, ...], Unknown] = {}
    for pod in sorted(pods, key=lambda each: not any(each.paths.values())):
        place = pod.node, pod.namespace
        if is_knarr and place not in reports and len(reports) < _REQUESTS_MAX and failures < _FAILURES_MAX:
            try:
                reports[place] = finish(fetch_facts(real, *place))
            except ApiError, ValueError, TypeError, KeyError, AttributeError:
                reports[place] = None
                failures += 1
        report = reports.get(place)
        facts = report.get(pod.uid) if report else None
        has_files = report != {}  # A hollow node reports on no pod.
        for path, found in judge_pod(pod, facts.troubles if facts else (), has_files=has_files).items():
            if isinstance(found, Harm):
                harms.setdefault((*pod[:3], path), found)
            else:
                unknowns.setdefault((*pod[:3], path), found)
    return list(harms.values()), [each for key, each in unknowns.items() if key not in harms]


def judge_pod(pod: EndedPod, troubles: Iterable[Trouble], *, has_files: bool = True) -> dict[str, Harm | Unknown]:
    """The harm or unknown for each path of a pod. troubles: what the pod's node has found, if anything.

    has_files: False if the pod is known to have no real containers.
    """
    subject: dict[str, Any] = {"kind": pod.kind, "namespace": pod.namespace, "name": pod.workload}
    found: dict[str, Harm | Unknown] = {}
    unseen = {path for path, may_hold_data in pod.paths.items() if may_hold_data and pod.is_replaced}
    for state, _, path, _, file in troubles:
        if not state.startswith("unkept-"):
            continue
        unseen.discard(path)
        if path in pod.paths and not (pod.paths[path] and pod.is_replaced):
            continue
        text = f"{path} is deleted with its pod, because no claim is mounted there"
        if state == "unkept-data":
            found[path] = Harm(
                **subject, type="data-lost", message=f"{text}. It holds data, such as {file}", impact="data"
            )
        elif state == "unkept-files":
            message = f"{text}. It has files that may be data" + (f", such as {file}" if file else "")
            found.setdefault(path, Unknown(**subject, type="data-at-risk", message=message))
    for path in sorted(unseen):
        message = f"{path} is deleted with its pod, and its node does not tell whether there is data in it"
        found[path] = Unknown(**subject, type="data-at-risk", message=message, stops_release=has_files)
    return found
