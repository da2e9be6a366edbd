"""`knarr plan compose up`: runs `up` on a copy, without building an image or waiting for an address."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from dataclasses import fields
from typing import Final

import click

from knarr.cli.plan_compose_terms import ProjectChange
from knarr.cli.verbs import compose
from knarr.client.wire import finish
from knarr.compose.convert import convert
from knarr.compose.images import foresee_images
from knarr.compose.names import PART_OF, object_name
from knarr.compose.reader import Selection, read_project
from knarr.compose.stored import ROUTES, WORKLOADS, Stored
from knarr.compose.target import data_directory, examine
from knarr.compose.up import Output, Up
from knarr.compose.waiting import Clock, Failure
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import GLOBAL, Session
from knarr.planning.errors import CommandStuck
from knarr.planning.rehearsal import Rehearsal

_IDLE_SLEEP_SECONDS: Final = 5.0  # What a sleep lasts while the copy is at rest. Its steps take no time.
_OPTIONS: Final = [each for each in (*compose.command.params, *compose.up.params) if isinstance(each, click.Option)]
_SHARED: Final = {each.name for each in GLOBAL} - {"profile"}


def _flags() -> Iterator[Flag]:
    """The options of `compose` and `up`, for kubectl's parser."""
    for option in _OPTIONS:
        short = next((each[1] for each in option.opts if not each.startswith("--")), "")
        default: bool | tuple[str, ...] | str = False if option.is_flag else () if option.multiple else ""
        for name in (each[2:] for each in option.opts if each.startswith("--") and each[2:] not in _SHARED):
            yield Flag(name, option.help or "", default, short)
            short = ""


COMMAND = Command("up [flags]", "Start or update a Compose project. Nothing is built or pulled.", None, (*_flags(),))


class _Up(Up):
    def _await_addresses(self, clock: Clock) -> dict[str, list[str]]:
        """The copy has no load balancer, and issues no certificate."""
        return {}

    def _warn_of_unused_claims(self) -> None:
        """Its hint would delete a volume that the real cluster still uses."""


class _CopyClock:
    def __init__(self, rehearsal: Rehearsal) -> None:
        self._mirror = rehearsal.mirror
        self._seconds = 0.0

    def now(self) -> float:
        return self._seconds

    def sleep(self, seconds: float) -> None:
        finish(self._mirror.sleep(seconds))
        self._seconds += _IDLE_SLEEP_SECONDS if self._mirror.idle_sleeps else 0.0


def prepare(session: Session, line: Line) -> tuple[ProjectChange, Callable[[Rehearsal], None]]:
    """Read the project. The returned function brings it up, and fills in the change. Raises Refusal, UsageError."""
    if line.words != ["up"]:
        raise line.usage_error("only `compose up` can be planned, and it takes no service")
    flag_names = {each.name: each.opts[-1][2:] for each in _OPTIONS}
    selection = Selection(**{each.name: getattr(line.flags, flag_names[each.name]) for each in fields(Selection)})
    if line.flags.data_dir and not line.flags.kubeconfig:
        line.flags.kubeconfig = f"{line.flags.data_dir}/admin.conf"
    project = read_project(selection)
    name = object_name(project.name)
    namespace = line.flags.namespace or name
    change = ProjectChange(namespace)

    def bring_up(rehearsal: Rehearsal) -> None:
        client = rehearsal.client
        data_dir = data_directory(session.kubeconfigs)
        application = convert(project, examine(client, project, data_dir))
        for warning in application.warnings:
            session.warn(f"warning: {warning}")
        components = application.components
        tasks = [each for each in components if each.restarts.is_job and not each.restarts.serves]
        rehearsal.complete_jobs(namespace, [each.name for each in tasks])
        rehearsal.mirror.awaits_deletion = lambda resource: resource.kind in WORKLOADS
        output = Output(lambda title, state: None, lambda text: session.warn(f"warning: {text}"))
        stored = Stored(client, namespace, {PART_OF: name})
        up = _Up(stored, application, project.inactive, output)
        up.check(selection.naming_directory())
        up.warn_of_deleted_volumes(rehearsal.real)
        foresee_images(components, rehearsal.real.connection, data_dir)
        change.titles = {each.name: each.title for each in components}
        change.before = stored.own(*WORKLOADS, *ROUTES)
        clock = _CopyClock(rehearsal)
        try:
            up.run(math.inf, Clock(clock.now, clock.sleep))
        except Failure as failure:
            raise CommandStuck(str(failure)) from None
        finally:
            change.after = stored.own(*WORKLOADS, *ROUTES)
            change.hidden_data = up.hidden_data

    return change, bring_up
