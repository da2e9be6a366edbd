"""Notes the commands that try to change a cluster, for a later `knarr undo`."""

from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Final

from knarr.client.errors import InputError
from knarr.client.kubeconfig import ConfigError
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Session
lazy from knarr.client.recent_commands import note_mistyped, noted_command

#: kubectl's commands that change objects, with all their subcommands except those in `_READING`.
_CHANGING: Final = (
    *("annotate", "apply", "auth reconcile", "autoscale", "certificate", "cordon", "create", "debug", "delete"),
    *("drain", "edit", "expose", "label", "patch", "replace", "rollout", "run", "scale", "set", "taint", "uncordon"),
)
_READING: Final = ("apply view-last-applied", "create token", "rollout history", "rollout status")


def noted_if_changing(session: Session, words: Sequence[str]) -> AbstractContextManager[object]:
    """Note one of kubectl's commands, unless it only reads or is a dry run. words: such as `rollout restart`."""
    flags = session.flags
    is_dry_run = "dry-run" in flags and flags.dry_run not in ("none", "false")
    only_prints = any(each in flags and getattr(flags, each) for each in ("local", "list"))
    if is_dry_run or only_prints or not _is_changing(words):
        return nullcontext()
    return noted(session, words)


def note_invalid_line(program: str, words: Sequence[str]) -> None:
    """Note a command line that cannot be parsed, unless its command only reads."""
    if _is_changing(words):
        note_mistyped(" ".join([program, *words]))


def _is_changing(words: Sequence[str]) -> bool:
    name = " ".join(words)
    return name not in _READING and (name in _CHANGING or words[0] in _CHANGING)


def noted(session: Session, words: Sequence[str]) -> AbstractContextManager[object]:
    """Note a command that tries to change the session's cluster."""
    name = " ".join([session.program, *words])
    try:
        connection = session.connection
    except CommandError, ConfigError, InputError, OSError:
        note_mistyped(name)
        return nullcontext()  # The command reports the error, if it needs a cluster.
    return noted_command(connection, name, session.flags.namespace, is_saved=True)
