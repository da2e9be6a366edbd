"""Notes the commands that try to change a cluster, for a later `knarr undo`."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Final

from knarr.client.errors import InputError
from knarr.client.kubeconfig import ConfigError
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Session

#: kubectl's commands that change objects, with all their subcommands except those in `_READING`.
_CHANGING: Final = (
    *("annotate", "apply", "auth reconcile", "autoscale", "certificate", "cordon", "create", "debug", "delete"),
    *("drain", "edit", "expose", "label", "patch", "replace", "rollout", "run", "scale", "set", "taint", "uncordon"),
)
_READING: Final = ("apply view-last-applied", "create token", "rollout history", "rollout status")


def noted_if_changing(session: Session, words: Sequence[str]) -> AbstractContextManager[object]:
    """Note one of kubectl's commands, unless it only reads or is a dry run. words: such as `rollout restart`."""
    flags, name = session.flags, " ".join(words)
    is_dry_run = "dry-run" in flags and flags.dry_run not in ("none", "false")
    only_prints = any(each in flags and getattr(flags, each) for each in ("local", "list"))
    if is_dry_run or only_prints or name in _READING or not (name in _CHANGING or words[0] in _CHANGING):
        return nullcontext()
    return noted(session, words)


def noted(session: Session, words: Sequence[str]) -> AbstractContextManager[object]:
    """Note a command that tries to change the session's cluster."""
    from knarr.client.recent_commands import noted_command

    try:
        connection = session.connection
    except CommandError, ConfigError, InputError, OSError:
        return nullcontext()  # There is no cluster. The command reports that, if it needs one.
    return noted_command(connection, " ".join([session.program, *words]), session.flags.namespace, is_saved=True)
