"""Tells a pod that cannot come from one that is only slow, where the pod's status alone does not say which."""

import re
from typing import Final

from knarr.client.errors import Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.resources import EVENTS, NODES
from knarr.client.wire import finish
from knarr.diagnosis import Diagnosis
from knarr.kits.objects import Object, condition, namespace_of, uid_of
from knarr.kits.text.timestamps import seconds_or_zero

#: The errors of a node that is merely busy. The node tries again by itself. They come only as text, in Events and
#: statuses: a call to the runtime took too long, or a sandbox's network policies are not ready.
_BUSY: Final = re.compile(
    r"(?i)deadline exceeded|is reserved for|network policies (are not in force|cannot be enforced)"
)


def is_sign_of_busy_node(message: str) -> bool:
    return bool(_BUSY.search(message))


def lasting_fault(diagnosis: Diagnosis) -> str:
    """The message of the first error that waiting will not cure, or ""."""
    errors = (each for each in diagnosis.findings if each.severity == "error")
    return next((each.message for each in errors if not any(map(is_sign_of_busy_node, each.evidence))), "")


def creation_failure(http: HttpClient, workload: Object) -> str:
    """The server's refusal, if that is how a controller's last attempt to create a pod ended. Raises ApiError."""
    selector = f"involvedObject.uid={uid_of(workload)}"
    events = finish(http.list(EVENTS, namespace_of(workload), field_selector=selector))["items"]
    attempts = [each for each in events if each.get("reason") in ("FailedCreate", "SuccessfulCreate")]
    last: Object = max(
        attempts, key=lambda each: (seconds_or_zero(each.get("lastTimestamp")), each["reason"]), default={}
    )
    return str(last.get("message", "")) if last.get("reason") == "FailedCreate" else ""


def is_silent(http: HttpClient, node: str) -> bool:
    """Whether a node does not respond, so that its pods never stop. False if that is not known. Raises ApiError."""
    try:
        return bool(condition(finish(http.get(NODES, node)), "Ready", "Unknown"))
    except Forbidden, NotFound:
        return False


def is_knarr(http: HttpClient) -> bool:
    """Whether the cluster is knarr's, so that what knarr's own controllers do can come at all. Raises ApiError."""
    return "knarr" in finish(http.call("GET", "/version"))["gitVersion"]
