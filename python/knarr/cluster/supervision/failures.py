"""Why this host last failed to start, saved for `knarr status`.

The file has a message and a hint for each role that cannot start, or for `up` as a whole. An entry ends when its role
starts. Nothing here raises OSError: a full disk must not hide the failure that is being reported.
"""

import json
import os
import re
from contextlib import suppress
from pathlib import Path

from knarr.cluster.config import Config, write_private
from knarr.cluster.refusal import Refusal

UP = "up"
TAIL_BYTES = 1 << 16  # How much of a log's end is read. It must exceed a backtrace.
# Rust prints these lines after the message of a panic or a failed allocation.
BACKTRACE = re.compile(r"note: .*RUST_BACKTRACE|stack backtrace:|skipping backtrace printing|\s+\d+: |\s+at \S|\s*$")


def saved_refusals(config: Config) -> dict[str, Refusal]:
    """The refusals by role name or UP; none if the file is damaged."""
    try:
        entries = json.loads(config.paths.refusals.read_bytes())
        return {name: Refusal(str(message), str(hint)) for name, (message, hint) in entries.items()}
    except OSError, ValueError, TypeError, AttributeError:
        return {}


def save_refusal(config: Config, name: str, refusal: Refusal) -> None:
    """Save the refusal of a role or of UP. A refusal of UP replaces all earlier entries."""
    _write(config, ({} if name == UP else saved_refusals(config)) | {name: refusal})


def forget_refusal(config: Config, name: str | None = None) -> None:
    """Forget the refusal of one role or of UP; by default all, as after a repair."""
    saved = saved_refusals(config)
    if name is None or name in saved:
        _write(config, {each: refusal for each, refusal in saved.items() if name not in (None, each)})


def last_log_line(log: Path) -> str:
    """The last line of a log that is not part of a Rust backtrace."""
    try:
        with log.open("rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - TAIL_BYTES))
            lines = file.read().decode(errors="replace").splitlines()
    except OSError:
        lines = []
    return next((line.strip() for line in reversed(lines) if not BACKTRACE.match(line)), "its log is empty")


def _write(config: Config, refusals: dict[str, Refusal]) -> None:
    with suppress(OSError):
        if refusals:
            entries = {name: [each.message, each.hint] for name, each in refusals.items()}
            write_private(config.paths.refusals, json.dumps(entries).encode())
        else:
            config.paths.refusals.unlink(missing_ok=True)
