"""Compares what the entrances did before a release and after it. It reads no clock and sends no request."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from knarr.conventions.release_gate import LOOP_STATUS, describe_status, is_bad_status
from knarr.diagnosis.entrances.rows import Key, Obstacle
from knarr.releasing.attempts import Answer
from knarr.releasing.trials import Trial

#: How long each kind of fault is tolerated. A program without a health check may be ready while it is still starting.
STATUS_SECONDS: Final = 5.0  # Traefik takes up to two seconds to load a route.
GATEWAY_SECONDS: Final = 7.0
OTHER_PORT_SECONDS: Final = 60.0
START_SECONDS: Final = 120.0
UNUSED_PORT_SECONDS: Final = 10.0
#: The minimum number of failed tries before a failure counts, because one try may outlast all the times above.
TRIES_MIN: Final = 3
_GATEWAY_STATUSES: Final = (502, 503, 504)
#: The obstacle codes for missing pods. These codes do not fail an entrance that was already closed before the release.
#: The pods were checked during their rollout, and their node may just be down.
_WITHOUT_PODS: Final = ("NoReadyPod", "NoEndpoints")
_ENDS: Final = {
    "UnknownClass": "no ingress controller has the class {class}",
    "MissingGateway": "the Gateway {name} does not exist",
    "NoListener": "no listener of {name} takes it",
    "MissingService": "the Service {name} does not exist",
    "MissingPort": "its Service has no port {port}",
    "NoLoadBalancer": "no load balancer has published it",
    "NoEndpoints": "its Service selects no pod",
    "NoReadyPod": "no pod is ready",
    "PortMismatch": "the pods have no port {port}",
    "NotListening": "nothing listens on the container's port {port}",
    "LoopbackOnly": "the container listens on port {port} only at its loopback address",
}


class Complaint(NamedTuple):
    """A complaint about an entrance.

    seconds: how long to retry before the complaint counts. is_failure: True for a failure, False for a warning.
    """

    trial: Trial
    text: str
    seconds: float
    is_failure: bool = True


def regression(before: Trial, after: Trial) -> Complaint | None:
    """How an entrance has become worse."""
    name = after.key
    if not before.is_open:
        return None
    if after.end and not after.is_open:
        seconds = _seconds_to_wait(after, STATUS_SECONDS)
        return Complaint(after, f"{name} answered before, but now {_describe(after.end, after)}", seconds)
    for old, new in ((before.outside, after.outside), (before.inside, after.inside)):
        if _is_worse(old, new):
            seconds = GATEWAY_SECONDS if new.status in _GATEWAY_STATUSES else STATUS_SECONDS
            if not (new.status or after.is_seen):
                seconds = START_SECONDS
            earlier = f"gave {old.status}" if old.status not in (0, LOOP_STATUS) else "answered"
            return Complaint(after, f"{name} {earlier} before, and now gives {new}", seconds)
    return None


def _is_worse(old: Answer, new: Answer) -> bool:
    if old.state != "open" or new.state == "untried":
        return False
    if new.state == "closed" or not (old.status and new.status):
        return new.state == "closed" or bool(old.status)
    return old.status < 500 and is_bad_status(new.status, highest_good_status(old.status))


def highest_good_status(earlier: int) -> int:
    return 399 if earlier < 400 else 499


def judge_new_entrances(
    trials: Sequence[Trial], before: Mapping[Key, Trial], is_strict: bool, start_seconds: float
) -> list[Complaint]:
    """Judge the entrances of one Service or route, except those that answered before the release.

    Many programs use only some of their ports, so a closed port is a failure only if no port answers. An entrance that
    was already dead before the release is a failure only with `is_strict`.
    """
    complaints = []
    is_dead = not any(each.is_open for each in trials)
    for each in trials:
        earlier = before.get(each.key)
        if earlier and earlier.is_open:
            continue
        name = each.key
        if each.end and not each.is_open:
            text = f"{name} does not answer: {_describe(each.end, each)}"
            is_failure = is_dead or each.end.code == "NoLoadBalancer"
            if earlier:
                is_failure &= is_strict and each.end.code not in _WITHOUT_PODS
                seconds = UNUSED_PORT_SECONDS if is_failure else 0.0
            else:
                seconds = (
                    _seconds_to_wait(each, OTHER_PORT_SECONDS, start_seconds) if is_failure else UNUSED_PORT_SECONDS
                )
            complaints.append(Complaint(each, text, seconds, is_failure))
        elif (status := each.outside.status or each.inside.status) >= 500 or status == LOOP_STATUS:
            # Wait longer after 502 or 504, because a proxy gives these while the program behind it starts.
            seconds = min(OTHER_PORT_SECONDS, start_seconds) if is_bad_gateway(each) else STATUS_SECONDS
            complaints.append(Complaint(each, f"{name} gives {describe_status(status)}", seconds, is_failure=False))
        elif each.outside.status == 404 and 0 < each.inside.status < 400:
            text = f"{name} gives the status 404, although its pod gives {each.inside.status}"
            complaints.append(Complaint(each, text, STATUS_SECONDS, is_failure=False))
    return complaints


def is_bad_gateway(trial: Trial) -> bool:
    """Whether a trial got 502 or 504. A 503 does not count, because it may be a maintenance page."""
    return (trial.outside.status or trial.inside.status) in (502, 504)


def is_unintended_error(trial: Trial) -> bool:
    """Whether the answer is an error that hardly any application gives on purpose."""
    return is_bad_gateway(trial) or (trial.outside.status or trial.inside.status) in (500, LOOP_STATUS)


def why_untried(trial: Trial) -> str:
    """The words that complete "could not be tried" for an open entrance, such as `over HTTP (...)`.

    Returns "" if the entrance was tried as thoroughly as its protocol allows.
    """
    inside, outside = trial.inside, trial.outside
    if outside.status:
        return ""
    if inside.state == "untried" and inside.detail:
        return f"over HTTP ({inside.detail})"
    if outside.state == "open":
        return ""
    if not (inside.status or trial.is_seen):
        return "at all (no node reports its sockets)"
    if outside.detail or trial.key.kind == "route":
        return f"from outside the pod ({outside.detail or 'it has no address'})"
    return ""


def _seconds_to_wait(trial: Trial, if_listening: float, if_silent: float = START_SECONDS) -> float:
    """How long to wait for a closed port to open.

    `if_listening` applies if the program has opened another port, because it has then probably finished starting.
    """
    code = trial.end.code if trial.end else ""
    if code in ("NotListening", "LoopbackOnly"):
        return if_listening if trial.listeners else if_silent
    return START_SECONDS if code == "NoLoadBalancer" else GATEWAY_SECONDS


def _describe(end: Obstacle, trial: Trial) -> str:
    if end.link == "policy":
        return f"the NetworkPolicy {end.fields.get('policies', '')} blocks it"
    text = _ENDS.get(end.code, f"its way ends at the {end.link} ({end.code})").format_map(end.fields)
    if end.code == "NotListening" and trial.listeners:
        text += f"; it listens on {', '.join(trial.listeners)}"
    return text
