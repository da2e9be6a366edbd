"""Calculates replicas from resource usage. Source: kubernetes `pkg/controller/podautoscaler/replica_calculator.go`.

    ratio      usage of the ready pods / target usage
    replicas   ready pods * ratio, unless the ratio is within the tolerance

When scaling up, pods that are starting or lack metrics count as idle. When scaling down, pods that lack metrics count
as fully used. If that reverses the direction, the size stays the same.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.codec import Quantity
from knarr.kits.objects import find_condition, has_ended
from knarr.kits.text.timestamps import time_or_none
from knarr.pods import pod_total
from knarr.values import duration_seconds

# For this long after a pod starts, its CPU usage is ignored unless the pod is ready.
_CPU_INITIALIZATION: Final = timedelta(minutes=5)
# A pod that turned unready this soon after its start counts as never ready.
_READINESS_DELAY: Final = timedelta(seconds=30)


class MetricsError(Exception):
    """There are no usable metrics. The message is Kubernetes'."""


class Usage(NamedTuple):
    """One pod's usage."""

    amount: int  # in thousandths
    at: datetime
    window: timedelta  # the period of the average


class MetricRecommendation(NamedTuple):
    """The recommended replicas for one metric."""

    replicas: int
    average: int  # a pod's usage, in thousandths
    percent: int | None = None  # usage relative to the request, for a Utilization target


@dataclass(frozen=True, slots=True)
class Tolerance:
    """How far usage may deviate from its target without a rescaling."""

    down: float = 0.1
    up: float = 0.1

    def covers(self, ratio: float) -> bool:
        return 1.0 - self.down <= ratio <= 1.0 + self.up


@dataclass(frozen=True, slots=True)
class MetricTarget:
    """The target usage of a resource."""

    resource: str
    percent: int | None = None  # The target utilization, in percent of the pods' requests.
    average: int = 0  # in thousandths, if there is no percentage
    container: str = ""  # "" for all containers


def usage_by_pod(metrics: Iterable[Object], resource: str, container: str) -> dict[str, Usage]:
    """The usage of each pod by name. A pod is omitted if one of its containers has no metrics."""
    found: dict[str, Usage] = {}
    for one in metrics:
        containers = [each for each in one.get("containers") or () if not container or each["name"] == container]
        amounts = [(each.get("usage") or {}).get(resource) for each in containers]
        at = time_or_none(one.get("timestamp"))
        if amounts and None not in amounts and at is not None:
            total = sum(Quantity(amount).milli for amount in amounts if amount is not None)
            found[one["metadata"]["name"]] = Usage(total, at, _parse_duration(one.get("window", "")))
    return found


def _parse_duration(text: str) -> timedelta:
    """Parse a Go duration such as `1m0s`. Invalid text gives 0."""
    try:
        return timedelta(seconds=duration_seconds(text))
    except ValueError, OverflowError:
        return timedelta()


def calculate_replicas(
    pods: Sequence[Object],
    usages: Mapping[str, Usage],
    target: MetricTarget,
    current: int,
    tolerance: Tolerance,
    now: datetime,
) -> MetricRecommendation:
    """Calculate the replicas from the target's pods and their usage. Raises MetricsError."""
    if not pods:
        raise MetricsError("no pods returned by selector while calculating replica count")
    ready, starting, missing, counted = _group_pods(pods, usages, target.resource, now)
    if not counted:
        raise MetricsError("did not receive metrics for targeted pods (pods might be unready)")
    # Unlike in Kubernetes, a finished pod needs no requests. `helm test` leaves such pods with the workload's labels.
    unfinished = [pod for pod in pods if not has_ended(pod)]
    requests = {} if target.percent is None else requests_by_pod(unfinished, target.resource, target.container)
    ratio, average, percent = _usage_ratio(counted, requests, target)

    def decide(replicas: int) -> MetricRecommendation:
        return MetricRecommendation(replicas, average, percent)

    damped = bool(starting) and ratio > 1.0
    if not damped and not missing:
        return decide(current if tolerance.covers(ratio) else math.ceil(ratio * ready))
    if ratio < 1.0:
        counted |= {name: _assumed_usage(requests, name, target) for name in missing}
    elif ratio > 1.0:
        counted |= dict.fromkeys(missing, 0)
    if damped:
        counted |= dict.fromkeys(starting, 0)
    after, _, _ = _usage_ratio(counted, requests, target)
    if tolerance.covers(after) or (ratio < 1.0 < after) or (after < 1.0 < ratio):
        return decide(current)
    replicas = math.ceil(after * len(counted))
    is_reversed = (after < 1.0 and replicas > current) or (after > 1.0 and replicas < current)
    return decide(current if is_reversed else replicas)


def _group_pods(
    pods: Sequence[Object], usages: Mapping[str, Usage], resource: str, now: datetime
) -> tuple[int, list[str], list[str], dict[str, int]]:
    """Returns the number of ready pods, the names of starting pods, the names of pods without metrics, and the usage of
    each counted pod."""
    ready, starting, missing = 0, [], []
    counted = {name: usage.amount for name, usage in usages.items()}
    for pod in pods:
        name, phase = pod["metadata"]["name"], pod["status"].get("phase")
        if pod["metadata"].get("deletionTimestamp") or has_ended(pod):
            counted.pop(name, None)
        elif phase == "Pending":
            starting.append(name)
            counted.pop(name, None)
        elif name not in usages:
            missing.append(name)
        elif resource == "cpu" and _is_starting(pod["status"], usages[name], now):
            starting.append(name)
            counted.pop(name, None)
        else:
            ready += 1
    return ready, starting, missing, counted


def _is_starting(status: Object, usage: Usage, now: datetime) -> bool:
    """Whether a pod's CPU sample is from its startup period."""
    found, started = find_condition(status.get("conditions"), "Ready"), time_or_none(status.get("startTime"))
    since = time_or_none(found.get("lastTransitionTime")) if found else None
    if found is None or started is None or since is None:
        return True
    unready = found["status"] == "False"
    if now - started < _CPU_INITIALIZATION:
        return unready or usage.at - since < usage.window
    return unready and since - started < _READINESS_DELAY


def requests_by_pod(pods: Sequence[Object], resource: str, container: str) -> dict[str, int]:
    """The request of each pod, in thousandths. Raises MetricsError if any container has no request."""
    found: dict[str, int] = {}
    for pod in pods:
        name, spec = pod["metadata"]["name"], pod["spec"]
        if not container and (spec.get("resources") or {}).get("requests"):
            total = pod_total(spec, "requests")
            if resource not in total:
                raise MetricsError(f"missing pod-level request for {resource} in Pod {name}")
            found[name] = total[resource] * (1 if resource == "cpu" else 1000)
            continue
        sidecars = [each for each in spec.get("initContainers") or () if each.get("restartPolicy") == "Always"]
        found[name] = 0
        counted = [each for each in (*spec["containers"], *sidecars) if container in ("", each["name"])]
        if not counted:
            raise MetricsError(f"container {container} not found in Pod {name}")
        for each in counted:
            amount = ((each.get("resources") or {}).get("requests") or {}).get(resource)
            if amount is None:
                raise MetricsError(f"missing request for {resource} in container {each['name']} of Pod {name}")
            found[name] += Quantity(amount).milli
    return found


def _assumed_usage(requests: Mapping[str, int], name: str, target: MetricTarget) -> int:
    """The assumed usage of a pod without metrics when scaling down."""
    if target.percent is None:
        return target.average
    return requests[name] * max(100, target.percent) // 100


def _usage_ratio(
    counted: Mapping[str, int], requests: Mapping[str, int], target: MetricTarget
) -> tuple[float, int, int | None]:
    """Returns the ratio of usage to target, the average usage per pod, and the usage in percent of the requests."""
    if target.percent is None:
        average = sum(counted.values()) // len(counted)
        return average / target.average, average, None
    known = [name for name in counted if name in requests]
    used, requested = sum(counted[name] for name in known), sum(requests[name] for name in known)
    if not requested:
        raise MetricsError("no metrics returned matched known pods")
    percent = used * 100 // requested
    return percent / target.percent, used // len(known), percent
