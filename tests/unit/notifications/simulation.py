"""Masters that run the notifier's real checks in virtual time, with a verdict and receivers that a test controls."""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field, replace

from knarr.cluster.settings.host_config import Config
from knarr.conventions.faults import FaultType, Finding, ObjectRef, Severity
from knarr.diagnosis.report import Diagnosis
from knarr.notifications import formats
from knarr.notifications.check import UNFINISHED, Check, Host
from knarr.notifications.faults import Sighting, sighting_from_verdict
from knarr.notifications.ledger import Ledger, Message
from knarr.notifications.peers import Exchange, Peer
from knarr.notifications.state import State
from knarr.notifications.transport import DeliveryError
from knarr.status.delivery_status import URL, judge_report

MINUTE, HOUR = 60, 3600


def deployment(name: str) -> ObjectRef:
    return ObjectRef("apps/v1", "Deployment", "shop", name)


def finding(
    reason: str,
    where: ObjectRef,
    *affected: ObjectRef,
    severity: Severity = "error",
    explained_by: tuple[str, ...] = (),
) -> Finding:
    made = FaultType(reason, severity, explained_by=explained_by).finding(where, "the message", "the cure")
    return replace(made, affected=(where, *affected), evidence=("the evidence",), logs=("the log",))


@dataclass
class FakeReceiver:
    """is_down: even a probe fails. rejects: only messages fail."""

    texts: list[str] = field(default_factory=list)
    is_down: bool = False
    rejects: bool = False

    def send(self, message: Message) -> None:
        if self.is_down or self.rejects:
            raise DeliveryError("it fails")
        self.texts.append(formats.encode(message, "text").data.decode())

    def probe(self) -> None:
        if self.is_down:
            raise DeliveryError("it fails")


@dataclass
class Master:
    name: str
    receivers: dict[str, FakeReceiver]
    due_at: float
    memory: bytes = b""
    saved: Ledger = field(default_factory=Ledger)
    received: Ledger | None = None
    starts: int = 0
    is_running: bool = True
    is_serving: bool = True
    is_cut_off: bool = False
    is_monitored: bool = True
    hangs: bool = False
    cpu_seconds: float = 0.5
    checks: int = 0
    heartbeats: int = 0

    def restart(self) -> None:
        self.memory, self.received = b"", None
        self.starts += 1
        self.is_running = True


class Simulation:
    """All masters have the same receiver at first. It has settled when a test gets it."""

    def __init__(self, masters: int = 1) -> None:
        self.now = 0.0
        self.findings: list[Finding] = []
        self.unchecked: list[str] = []
        self.receiver = FakeReceiver()
        self.masters = [Master(f"m{index + 1}", {URL: self.receiver}, due_at=index * 7) for index in range(masters)]
        self.run(2 * MINUTE)

    def show(self, *findings: Finding, seconds: float = 3 * MINUTE, unchecked: Sequence[str] = ()) -> list[list[str]]:
        """Let the verdict be this for a while. Returns the faults' lines of each new message."""
        self.findings, self.unchecked = list(findings), list(unchecked)
        return self.run(seconds)

    def run(self, seconds: float) -> list[list[str]]:
        known, end = len(self.receiver.texts), self.now + seconds
        while (master := min(self.masters, key=lambda each: each.due_at)).due_at <= end:
            self.now = master.due_at
            master.due_at += self._check(master) if master.is_running else 10
        self.now = end
        return [entries_of(each) for each in self.receiver.texts[known:]]

    def delivery_faults(self) -> list[Finding]:
        running = [each for each in self.masters if each.is_running and each.memory]
        reports = {each.name: State.decode(each.memory).report for each in running}
        return [each for name in reports for each in judge_report(Config("/data", name, ""), reports[name], self.now)]

    def _check(self, master: Master) -> float:
        def save(state: State) -> None:
            master.memory, master.saved = state.encode(), state.ledger

        def heartbeat() -> None:
            if not master.is_monitored:
                raise DeliveryError("it fails")
            master.heartbeats += 1

        master.checks += 1
        first = State(master.name, f"{master.name}.{master.starts}", ledger=master.saved)
        host = Host(
            judge=lambda: UNFINISHED if master.hangs else self._judge(master),
            fetch=lambda: self._fetch(master),
            share=self._share,
            receivers=master.receivers,
            heartbeat=heartbeat,
            save=save,
            now=lambda: self.now,
            cpu_seconds=lambda: master.cpu_seconds,
        )
        return Check(State.decode(master.memory) if master.memory else first, host).run()

    def _judge(self, master: Master) -> Sighting:
        verdict = Diagnosis(
            subject=None,
            namespace="",
            status="unknown",
            summary="",
            findings=(*self.findings, *self.delivery_faults()),
            checked={"Node": 1} if master.is_serving else {},
            unchecked=tuple(self.unchecked),
        )
        return sighting_from_verdict(verdict)

    def _fetch(self, master: Master) -> Exchange:
        reached = [each for each in self.masters if each.is_running and each.is_serving]
        reached = [each for each in reached if each.is_cut_off == master.is_cut_off]
        states = [State.decode(each.memory) for each in reached if each is not master and each.memory]
        ledgers = [each.ledger for each in states] + [each.received for each in reached if each.received]
        return Exchange([Peer(each.host, each.host, each.handicap) for each in states], ledgers, master.is_serving)

    def _share(self, peers: Sequence[Peer], ledger: Ledger) -> None:
        for master in self.masters:
            if any(each.host == master.name for each in peers):
                master.received = Ledger.from_dict(json.loads(json.dumps(asdict(ledger))))


def entries_of(text: str) -> list[str]:
    return [line.partition(" (")[0] for line in text.splitlines() if line.startswith(("FAULT", "RESOLVED", "STILL"))]
