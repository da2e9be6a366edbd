"""`--at`: makes a read-only command show the cluster as it was at a past time."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final
lazy from datetime import datetime

from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import Session
lazy from knarr.client.history import permission_hint
lazy from knarr.client.moments import parse_past_moment
lazy from knarr.client.past import check_past, client_at

Run = Callable[[Session, Line], None]

AT: Final = Flag("at", "Show the past of a knarr cluster: 2h ago, today at 10:00, or at '2026-01-31 10:00'.")
#: With --at, the past time that ages are computed against. None means the current time.
SHOWN_TIME: Final[ContextVar[datetime | None]] = ContextVar("shown_time", default=None)


def obeying_at(run: Run) -> Run:
    """Wrap the command `run`, so that with --at it reads the cluster's state at that time."""

    def run_at(session: Session, line: Line) -> None:
        if not line.flags.is_given("at"):
            return run(session, line)
        for name in ("watch", "watch-only"):
            if name in line.flags and getattr(line.flags, name):
                raise CommandError(f"--at cannot be used with --{name}; `knarr history` lists the changes since a time")
        time = parse_past_moment("--at", line.flags.at)
        namespace = None if line.flags.all_namespaces else session.namespace
        denial = session.finish(check_past(session.http, time, namespace))
        # If access to this namespace is denied, add a hint and continue: a file's objects may be in other namespaces.
        if denial and (hint := permission_hint(denial)):
            session.hints.append(hint)
        session.http = client_at(session.http, time)
        token = SHOWN_TIME.set(time)
        try:
            run(session, line)
        finally:
            SHOWN_TIME.reset(token)

    return run_at
