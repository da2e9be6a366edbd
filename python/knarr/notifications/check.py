"""One check: judge the cluster, agree with the other masters on who sends, deliver, and request the heartbeat.

Every master that has the notification settings runs checks, so each is ready to take over at once. Only the sender
changes the ledger. The sender saves and shares the ledger before and after a delivery. So a crash in between may repeat
a message, but loses none.
"""

import logging
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from knarr.kits.text.timestamps import format_time
from knarr.notifications import incidents, ledger, watch
from knarr.notifications.faults import NOT_CHECKED, Sighting
from knarr.notifications.ledger import Ledger, Message
from knarr.notifications.peers import Exchange, Peer
from knarr.notifications.receivers import Receiver
from knarr.notifications.state import State
from knarr.notifications.transport import DeliveryError, ReceiverGone
from knarr.status.delivery_status import HEARTBEAT, NOTIFICATIONS_FAILING, Failure

INTERVAL_SECONDS: Final = 45.0
EARLY_INTERVAL_SECONDS: Final = 15.0
INTERVAL_SECONDS_MAX: Final = 600.0
PAUSE_SECONDS_MIN: Final = 5.0
# If a check uses more CPU time than this, the intervals grow, so that checks take about 3 % of a core.
CPU_SECONDS_MAX: Final = 1.5
GONE_PAUSE_SECONDS_MAX: Final = 6 * 3600.0
HEARTBEAT_SECONDS_MIN: Final = 40.0  # healthchecks.io accepts five pings a minute, and masters may share a URL.
MESSAGES_PER_CHECK_MAX: Final = 5  # per receiver, because services limit bursts
DELIVERY_SECONDS_MAX: Final = 20.0  # After this time, a receiver gets no further message in this check.
# The result of a check that did not finish. No real verdict has the gap -1.
UNFINISHED: Final = Sighting(lasting=(NOT_CHECKED,), gaps=frozenset({-1}), is_blind=True)
log = logging.getLogger("knarr.notifier")


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """A check's interface to the outside world.

    receivers: keyed by setting.
    heartbeat: sends the heartbeat. Raises DeliveryError.
    save: keeps the state for the next check.
    """

    judge: Callable[[], Sighting]
    fetch: Callable[[], Exchange]
    share: Callable[[Sequence[Peer], Ledger], None]
    receivers: Mapping[str, Receiver]
    heartbeat: Callable[[], None] | None
    save: Callable[[State], None]
    now: Callable[[], float] = time.monotonic
    cpu_seconds: Callable[[], float] = time.process_time


class Check:
    """One check. It updates the state that it is given."""

    def __init__(self, state: State, host: Host) -> None:
        self._state = state
        self._host = host
        self._elapsed = 0.0
        self._peers: Sequence[Peer] = ()

    def run(self) -> float:
        """Run the check, and return the seconds until the next one."""
        state, host = self._state, self._host
        began = host.now()
        sighting = host.judge()
        exchange = host.fetch()
        self._observe(sighting, exchange)
        is_sound = exchange.is_reachable and not sighting.is_blind
        is_sender = self._is_sender(is_sound)
        before = state.ledger
        if is_sender:
            sender = incidents.Sender(state.host, state.author, format_time(time.time()))
            state.ledger = incidents.step(state.ledger, state.watch, sighting, sender)
        state.report = replace(state.report, due_at=host.now() + INTERVAL_SECONDS)
        self._publish(before)
        for setting, receiver in host.receivers.items():
            self._deliver_or_probe(setting, receiver, is_sender)
        if sighting != UNFINISHED:
            self._send_heartbeat()
        pause = max(self._interval(sighting) - (host.now() - began), PAUSE_SECONDS_MIN)
        state.handicap = self._sender_penalty(is_sound)
        state.report = replace(state.report, due_at=host.now() + pause)
        host.save(state)
        return pause

    def _observe(self, sighting: Sighting, exchange: Exchange) -> None:
        state, now = self._state, self._host.now()
        self._elapsed = 0.0 if state.checked_at is None else now - state.checked_at
        self._peers = exchange.peers
        state.checked_at = now
        state.ledger = ledger.aged(state.ledger, self._elapsed)
        for theirs in exchange.ledgers:
            state.ledger = ledger.merge(state.ledger, theirs)
        state.watch = watch.observe(state.watch, sighting, state.ledger.faults, self._elapsed)

    def _sender_penalty(self, is_sound: bool) -> int | None:
        """This master's penalty in the choice of the sender; None without receivers. The lowest penalty wins.

        The penalty is highest if none of this master's receivers works. It is next highest if this master has a poor
        view of the cluster, or is hard to reach.
        """
        if not self._host.receivers:
            return None
        failures = [self._state.report.failures.get(each) for each in self._host.receivers]
        # A single failed attempt does not count, because this master retries it.
        is_failing = [each is not None and each.seconds > 0 for each in failures]
        return 4 * all(is_failing) + 2 * (not is_sound) + any(is_failing)

    def _is_sender(self, is_sound: bool) -> bool:
        handicap = self._state.handicap = self._sender_penalty(is_sound)
        rivals = [(each.handicap, each.host) for each in self._peers if each.handicap is not None]
        return handicap is not None and all((handicap, self._state.host) < each for each in rivals)

    def _publish(self, before: Ledger) -> None:
        self._host.save(self._state)
        if self._state.ledger != before:
            self._host.share(self._peers, self._state.ledger)

    def _deliver_or_probe(self, setting: str, receiver: Receiver, is_sender: bool) -> None:
        """Deliver the messages that a receiver has not got yet. If there are none, probe whether it works."""
        state = self._state
        waiting = [each for each in state.ledger.outbox if is_sender and setting not in each.delivered]
        failure = state.report.failures.get(setting)
        if waiting:
            self._deliver(setting, receiver, waiting)
        # The receiver rejected a message from this master, and another master has delivered that message since.
        # A probe cannot clear this failure, so send a real notice.
        elif failure is not None and failure.has_rejected:
            notice = Message(f"knarr on {state.host}: its {setting} works again", format_time(time.time()))
            self._attempt(setting, partial(receiver.send, notice), self._elapsed, is_message=True)
        else:
            self._attempt(setting, receiver.probe, self._elapsed)
        # Prune the outbox even if nothing was sent here, because another master may have finished a delivery.
        if is_sender and state.ledger.outbox:
            state.ledger = ledger.without_delivered(state.ledger, self._host.receivers)

    def _deliver(self, setting: str, receiver: Receiver, waiting: Sequence[Message]) -> None:
        state = self._state
        end = self._host.now() + DELIVERY_SECONDS_MAX
        for message in waiting[:MESSAGES_PER_CHECK_MAX]:
            send = partial(receiver.send, message)
            if self._host.now() > end or not self._attempt(setting, send, self._elapsed, is_message=True):
                return
            log.info("a message was sent", extra={"to": setting, "title": message.title})
            before = state.ledger
            marked = ledger.mark_delivered(before, message.id, setting)
            state.ledger = ledger.without_delivered(marked, self._host.receivers)
            self._publish(before)

    def _send_heartbeat(self) -> None:
        state, now = self._state, self._host.now()
        has_sender = bool(self._host.receivers) or any(each.handicap is not None for each in self._peers)
        is_blocked = (has_sender and state.ledger.outbox) or state.report.failures.keys() - {HEARTBEAT}
        is_due = state.heartbeat_at is None or now - state.heartbeat_at >= HEARTBEAT_SECONDS_MIN
        if self._host.heartbeat is not None and is_due and not is_blocked:
            elapsed = 0.0 if state.heartbeat_at is None else now - state.heartbeat_at
            state.heartbeat_at = now
            self._attempt(HEARTBEAT, self._host.heartbeat, elapsed)

    def _attempt(self, setting: str, action: Callable[[], None], elapsed: float, is_message: bool = False) -> bool:
        """Try a receiver, and record whether it works. `elapsed` is the time since the last attempt."""
        failures = dict(self._state.report.failures)
        earlier = failures.pop(setting, None)
        seconds = 0.0 if earlier is None else earlier.seconds + elapsed
        try:
            if earlier is not None and self._host.now() < self._state.retry_at.get(setting, 0):
                raise DeliveryError(earlier.error)
            action()
        except DeliveryError as error:
            failures[setting] = Failure(str(error), seconds, has_rejected=is_message)
            if isinstance(error, ReceiverGone):  # The pause doubles with each attempt.
                self._state.retry_at[setting] = self._host.now() + min(seconds, GONE_PAUSE_SECONDS_MAX)
            if earlier is None or earlier.error != str(error):
                log.warning("a receiver of notifications fails", extra={"setting": setting, "error": str(error)})
        self._state.report = replace(self._state.report, failures=failures)
        return setting not in failures

    def _interval(self, sighting: Sighting) -> float:
        state = self._state
        failures = [each for setting, each in state.report.failures.items() if setting != HEARTBEAT]
        is_failure_new = any(each.seconds < NOTIFICATIONS_FAILING.grace_seconds for each in failures)
        has_backlog = bool(self._host.receivers and state.ledger.outbox and not failures)
        is_early = is_failure_new or has_backlog or incidents.is_deciding(state.ledger, state.watch, sighting)
        stretch = max(self._host.cpu_seconds() / CPU_SECONDS_MAX, 1.0)
        return min((EARLY_INTERVAL_SECONDS if is_early else INTERVAL_SECONDS) * stretch, INTERVAL_SECONDS_MAX)
