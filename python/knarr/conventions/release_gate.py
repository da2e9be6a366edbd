"""The gate of a release: a new pod stays unready until it answers, and an old one stops only when requests have ceased.

1. A release writes GATE on a Deployment, StatefulSet or DaemonSet, together with the new template.
2. The controller copies GATE only to the pods that it creates from that template. It also writes DRAIN on each
   pod that it replaces meanwhile, if other pods can take the requests.
3. The pod's agent tries the checks at the pod's own address. The condition ANSWERING says how that went. Once the
   condition is true, it stays true.
4. The controller removes GATE from the workload when the rollout is complete.

Anybody may write these annotations and the condition, so all readers are strict. An invalid gate counts as none.
"""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, Final, NamedTuple
from urllib.parse import urljoin, urlsplit

from knarr.kits.objects import Object, condition

GATE: Final = "knarr.dev/release-gate"
DRAIN: Final = "knarr.dev/drain"
ANSWERING: Final = "knarr.dev/Answering"
CHECKS_MAX: Final = 16
LISTENERS_MAX: Final = 5
DRAIN_SECONDS_MAX: Final = 30  # The pod's grace period begins after the drain.
#: A made-up status for a redirect to the very URL that was asked for. HTTP does not use this number.
LOOP_STATUS: Final = 490
REDIRECTS: Final = (301, 302, 303, 307, 308)
_TEXT_MAX: Final = 16 << 10  # characters
_HOST: Final = re.compile(r"[\w.:\[\]-]{0,260}", re.ASCII)
_PATH: Final = re.compile(r"(/[!-~]{0,255})?")


class Check(NamedTuple):
    """A TCP port of the pod that must accept a connection. With a path, the port must also answer an HTTP/1 GET.

    host: the header Host; "" for the pod's address.
    status_max: see `is_bad_status`. By default only a 5xx status fails, because a proxy may change the real requests.
    is_tls: whether the pod itself speaks TLS.
    is_behind_tls: whether to send `X-Forwarded-Proto: https`, without which many applications only redirect.
    """

    port: int
    path: str = ""
    host: str = ""
    status_max: int = 499
    is_tls: bool = False
    is_behind_tls: bool = False

    @property
    def is_valid(self) -> bool:
        return 0 < self.port < 65536 and bool(_PATH.fullmatch(self.path) and _HOST.fullmatch(self.host))


class Gate(NamedTuple):
    template: str  # The digest of a pod template. The gate applies only to that template's pods.
    checks: tuple[Check, ...]


class HoldReason(StrEnum):
    NOT_TRIED = "NotTried"  # The containers are not ready yet.
    NOT_LISTENING = "NotListening"
    LOOPBACK_ONLY = "LoopbackOnly"
    NO_RESPONSE = "NoResponse"
    BAD_STATUS = "BadStatus"


class Hold(NamedTuple):
    """The first check that a pod fails.

    status: the HTTP status, or 0.
    detail: where the pod listens instead, such as `127.0.0.1:8000, 0.0.0.0:8001`; for NO_RESPONSE, the error.
    """

    reason: HoldReason
    port: int
    path: str = ""
    host: str = ""
    status: int = 0
    detail: str = ""

    def __str__(self) -> str:
        request = f"GET {self.host}{self.path} on port {self.port}" if self.path else f"port {self.port}"
        match self.reason:
            case HoldReason.NOT_TRIED:
                return f"{request} is tried when the containers are ready"
            case HoldReason.NOT_LISTENING:
                others = f"; it listens on {self.detail}" if self.detail else ""
                return f"nothing listens on port {self.port}{others}"
            case HoldReason.LOOPBACK_ONLY:
                return f"it listens only on {self.detail}, which nothing outside the pod reaches"
            case HoldReason.NO_RESPONSE:
                return f"{request} gets no response: {self.detail}"
            case HoldReason.BAD_STATUS:
                return f"{request} gets {describe_status(self.status)}"

    @property
    def message(self) -> str:
        """The message of the condition ANSWERING: the fields as JSON. The readable text is in the condition Ready."""
        return json.dumps({name: value for name, value in _given_fields(self).items() if name != "reason"})


def is_bad_status(status: int, status_max: int) -> bool:
    """Whether an HTTP status fails the gate.

    Statuses such as 401 and 429 pass, because a login or a rate limit may be just what the release adds. 400 can fail
    the gate, because it is Django's answer to an unknown host.
    """
    return status > status_max and (status >= 500 or status in (400, 404, 410, 421, LOOP_STATUS))


def status_of(check: Check, status: int, location: str) -> int:
    """The status of the response to a check, or LOOP_STATUS. location: the response's Location header."""
    asked = f"{'https' if check.is_tls or check.is_behind_tls else 'http'}://{check.host or 'localhost'}{check.path}"
    try:
        is_loop = status in REDIRECTS and location and _url_identity(urljoin(asked, location)) == _url_identity(asked)
    except ValueError:
        return status
    return LOOP_STATUS if is_loop else status


def _url_identity(url: str) -> tuple[object, ...]:
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    return parts.scheme, parts.hostname, port, parts.path or "/", parts.query


def describe_status(status: int) -> str:
    return "a redirect to itself" if status == LOOP_STATUS else f"the status {status}"


def template_digest(template: Mapping[str, Any] | None) -> str:
    text = json.dumps(_without_empty(template or {}), sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def gate_annotation(stored_template: Mapping[str, Any], checks: Iterable[Check]) -> dict[str, str]:
    """The annotation for a workload. Without checks, the gate only drains the old pods.

    stored_template: with the server's defaults, as a dry run of the write returns it.
    checks: only the first CHECKS_MAX count. A check with an unusable host or path checks only its port.
    """
    usable = dict.fromkeys(each if each.is_valid else Check(each.port) for each in checks)
    entries = [_given_fields(each) for each in usable if each.is_valid][:CHECKS_MAX]
    return {GATE: json.dumps({"template": template_digest(stored_template), "checks": entries})}


def parse_gate(text: str | None) -> Gate | None:
    match _parse_json(text):
        case {"template": str(template), "checks": list(entries)} if len(entries) <= CHECKS_MAX:
            checks = tuple(check for each in entries if (check := _parse_record(Check, each)) and check.is_valid)
            return Gate(template, checks) if len(checks) == len(entries) else None
    return None


def current_gate(annotations: Mapping[str, str] | None, template: Mapping[str, Any] | None) -> str | None:
    """A workload's GATE annotation, if the gate is valid and was written for this template."""
    text = (annotations or {}).get(GATE)
    gate = parse_gate(text)
    return text if gate and gate.template == template_digest(template) else None


def hold_of(pod: Object) -> Hold | None:
    """Why the gate keeps a pod unready; None if it does not."""
    answering = condition(pod, ANSWERING)
    if answering.get("status") != "False" or answering.get("reason") not in tuple(HoldReason):
        return None
    return _parse_record(Hold, _parse_json(answering.get("message")), reason=HoldReason(answering["reason"]))


def has_answered(pod: Object) -> bool:
    """Whether the pod has passed a gate.

    If a pod of a gated template is ready but this is False, the pod was never checked, because its agent or controller
    does not support gates.
    """
    return condition(pod, ANSWERING).get("status") == "True"


def _given_fields(record: Check | Hold) -> dict[str, Any]:
    return {name: value for name, value in record._asdict().items() if value != record._field_defaults.get(name)}


def _parse_record[Record: (Check, Hold)](kind: type[Record], entry: object, **known: Any) -> Record | None:
    """Parse one record. Unknown keys are ignored, because a later release may add some."""
    if not isinstance(entry, dict):
        return None
    defaults = {"port": 0, **kind._field_defaults}
    fields = {name: entry.get(name, default) for name, default in defaults.items()}
    is_typed = all(type(fields[name]) is type(default) for name, default in defaults.items())
    return kind(**known, **fields) if is_typed else None


def _parse_json(text: str | None) -> object:
    try:
        return json.loads(text) if text and len(text) <= _TEXT_MAX else None
    except ValueError, RecursionError:
        return None


def _without_empty(value: Any) -> Any:
    """A value without nulls and empty maps or lists. Encodings differ in whether they keep nulls and empty maps."""
    if isinstance(value, Mapping):
        kept = {key: _without_empty(each) for key, each in value.items()}
        return {key: each for key, each in kept.items() if each not in (None, {}, [])}
    return [_without_empty(each) for each in value] if isinstance(value, list) else value
