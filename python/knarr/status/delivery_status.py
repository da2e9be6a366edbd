"""Whether this master can report faults. The facts come from the notifier's last check (notifications)."""

import json
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from knarr.cluster.config import Config
from knarr.cluster.supervision import notifier_memory
from knarr.cluster.supervision.notifier_timer import START_SECONDS_MAX
from knarr.cluster.supervision.processes import supervisor_of
from knarr.conventions.faults import FaultType, Finding, host_ref

URL: Final = "notify-url"
COMMAND: Final = "notify-command"
HEARTBEAT: Final = "heartbeat-url"
LATE_SECONDS_MAX: Final = 180.0

NOTIFICATIONS_FAILING: Final = FaultType("NotificationsFailing", grace_seconds=40)
HEARTBEAT_FAILING: Final = FaultType("HeartbeatFailing", grace_seconds=40)
NOTIFIER_STALLED: Final = FaultType("NotifierStalled")


class Failure(NamedTuple):
    """Why a receiver does not work.

    error: the message, which never quotes the setting's value.
    seconds: the time from the first failed attempt to the last.
    has_rejected: a real message has failed. Only a delivered message clears this, and a probe does not.
    """

    error: str
    seconds: float = 0.0
    has_rejected: bool = False


@dataclass(frozen=True, slots=True)
class DeliveryReport:
    """What the notifier's last check reports about itself and its receivers.

    due_at: when the next check should begin, on this host's monotonic clock.
    failures: why each failing receiver does not work, by the name of the receiver's setting.
    """

    due_at: float = 0.0
    failures: Mapping[str, Failure] = field(default_factory=dict)

    def is_late(self, now: float) -> bool:
        return now > self.due_at + LATE_SECONDS_MAX

    @classmethod
    def from_dict(cls, value: Mapping[str, Any]) -> DeliveryReport:
        return cls(value["due_at"], {name: Failure(*each) for name, each in value["failures"].items()})


def delivery_findings(config: Config) -> list[Finding]:
    supervisor = supervisor_of(config) if config.notifies else None
    if supervisor is None:  # A stopped supervisor is reported as a separate fault.
        return []
    if content := notifier_memory.read_of_host(config):
        report = DeliveryReport.from_dict(json.loads(content)["report"])
    else:
        report = DeliveryReport(due_at=time.monotonic() - supervisor.age_seconds() + START_SECONDS_MAX)
    return judge_report(config, report, time.monotonic())


def current_state(config: Config) -> bytes:
    """The notifier's state for the other masters.

    It is empty if this master's checks have stalled, so that the others take over.
    """
    content = notifier_memory.read_of_host(config)
    is_current = content and not DeliveryReport.from_dict(json.loads(content)["report"]).is_late(time.monotonic())
    return content if is_current else b""


def judge_report(config: Config, report: DeliveryReport, now: float) -> list[Finding]:
    if report.is_late(now):
        hint = f"see {config.paths.log('supervisor')} or, under systemd, `journalctl -u knarr`"
        message = f"{config.node_name} reports no faults, because its checks do not finish"
        return [NOTIFIER_STALLED.finding(host_ref(config.node_name), message, hint)]
    return [_failure_finding(config, setting, failure) for setting, failure in report.failures.items()]


def _failure_finding(config: Config, setting: str, failure: Failure) -> Finding:
    fault = HEARTBEAT_FAILING if setting == HEARTBEAT else NOTIFICATIONS_FAILING
    return fault.finding(
        host_ref(config.node_name),
        f"the {setting} of {config.node_name} does not work: {failure.error}",
        f"correct {setting} or its receiver, and try it with `knarr notify test` on {config.node_name}",
        age_seconds=failure.seconds,
        fields={"setting": setting},
    )
