"""The process of one check. It connects check.py to this host."""

import logging
import os
import secrets
import signal
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

from knarr.cluster.config import Config, load
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import log_level, notifier_memory
from knarr.cluster.supervision.notifier_timer import CHECK_SECONDS_MAX
from knarr.kits import log_format
from knarr.kits.text.printing import print_data
from knarr.notifications.check import UNFINISHED, Check, Host
from knarr.notifications.faults import Sighting, sighting_from_verdict
from knarr.notifications.ledger import DAMAGED
from knarr.notifications.peers import Masters
from knarr.notifications.receivers import receivers_of, send_heartbeat
from knarr.notifications.state import State, first_state, save_ledger
from knarr.notifications.transport import within
from knarr.status.verdict import whole_verdict

VERDICT_SECONDS_MAX = 120.0
SAVE_SECONDS_MAX: Final = 5.0  # The disk may hang.
_MEMORY: Final = Path("/proc/self/fd/0")
log = logging.getLogger("knarr.notifier")


def main(data_dir: str) -> NoReturn:
    for number in (signal.SIGTERM, signal.SIGALRM):
        signal.signal(number, lambda _number, _frame: sys.exit(1))
    # Set our own timeout, because the supervisor may be killed before it can end a hanging check.
    signal.alarm(int(CHECK_SECONDS_MAX))
    log_format.log_to_stderr()
    status = 1
    try:
        config = load(data_dir)
        log_format.set_python_level(log_level.read(config))
        print_data(str(run_check(config, _MEMORY)))
        status = 0
    except Refusal as refusal:
        log.error("the check for faults cannot start", extra={"error": refusal.message})
    except Exception:
        log.exception("the check for faults has crashed")
    finally:
        os._exit(status)  # Threads that hang must not keep this process.


def run_check(config: Config, memory: Path) -> float:
    """Run one check on this host, and return the seconds until the next one."""

    def save(state: State) -> None:
        notifier_memory.write(memory, state.encode())
        with suppress(TimeoutError):
            within(SAVE_SECONDS_MAX, partial(save_ledger, config.paths.notifications, state.ledger))

    masters = Masters(config)
    host = Host(
        judge=partial(_check_cluster, config),
        fetch=masters.fetch,
        share=masters.share,
        receivers=receivers_of(config),
        heartbeat=partial(send_heartbeat, config.heartbeat_url) if config.heartbeat_url else None,
        save=save,
    )
    return Check(_read_state(config, memory), host).run()


def _read_state(config: Config, memory: Path) -> State:
    try:
        return State.decode(notifier_memory.read(memory))
    except DAMAGED:  # The stored state is empty at the first check, and may have another format after an upgrade.
        author = f"{config.node_name}.{secrets.token_hex(4)}"
        return first_state(config.node_name, author, config.paths.notifications)


def _check_cluster(config: Config) -> Sighting:
    supervisor = os.getppid()
    try:
        sighting = sighting_from_verdict(within(VERDICT_SECONDS_MAX, partial(whole_verdict, config)))
    except TimeoutError:
        log.warning("the check for faults did not finish", extra={"seconds": VERDICT_SECONDS_MAX})
        sighting = UNFINISHED
    except Exception:  # The owner must hear of the failure.
        log.exception("the check for faults did not finish")
        sighting = UNFINISHED
    if os.getppid() != supervisor:
        # The supervisor has died. Exit, because the next supervisor starts its own check, and both checks would send
        # the same message.
        sys.exit(1)
    return sighting
