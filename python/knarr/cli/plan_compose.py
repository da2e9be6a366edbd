"""`knarr plan compose up`: runs `up` on a copy, without building or pulling an image."""

from collections.abc import Iterator
from dataclasses import fields, replace
from typing import Final

import click

from knarr.cli.compose.up import up
from knarr.cli.verbs import compose
from knarr.cluster.refusal import Refusal
from knarr.compose.names import PART_OF, object_name
from knarr.compose.preparation import check_files, prepare
from knarr.compose.reader import Selection, read_project
from knarr.compose.request import Output, Request
from knarr.compose.stored import Stored
from knarr.compose.target import data_directory
from knarr.compose.up import Up
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import GLOBAL, Session
from knarr.planning.rehearsal import Rehearsal
from knarr.planning.report import PlanReport

_OPTIONS: Final = [each for each in (*compose.command.params, *up.params) if isinstance(each, click.Option)]
_SHARED: Final = {"accept", *(each.name for each in GLOBAL)} - {"profile"}


def _flags() -> Iterator[Flag]:
    """The options of `compose` and `up`, for kubectl's parser."""
    for option in _OPTIONS:
        short = next((each[1] for each in option.opts if not each.startswith("--")), "")
        default: bool | tuple[str, ...] | str = False if option.is_flag else () if option.multiple else ""
        for name in (each[2:] for each in option.opts if each.startswith("--") and each[2:] not in _SHARED):
            yield Flag(name, option.help or "", default, short)
            short = ""


_SUMMARY: Final = "Start or update a Compose project. Nothing is built or pulled."
COMMAND = Command("up [SERVICE...] [flags]", _SUMMARY, None, (*_flags(),))


class ProjectPlan:
    """The plan of `compose up`. The constructor reads the project. Raises Refusal, UsageError."""

    def __init__(self, session: Session, line: Line) -> None:
        if line.words[:1] != ["up"]:
            raise line.usage_error("only `compose up` can be planned")
        flags, services = line.flags, line.words[1:]
        if flags.pull not in ("", "always", "missing", "never"):
            raise line.usage_error("--pull must be always, missing or never")
        if flags.no_deps and not services:
            raise line.usage_error("--no-deps needs a service")
        flag_names = {each.name: each.opts[-1][2:] for each in _OPTIONS}
        selection = Selection(**{each.name: getattr(flags, flag_names[each.name]) for each in fields(Selection)})
        if flags.data_dir and not flags.kubeconfig:
            flags.kubeconfig = f"{flags.data_dir}/admin.conf"
        self._session = session
        self._request = Request(
            project=read_project(selection, services),
            services=services,
            with_dependencies=not flags.no_deps,
            directory=selection.naming_directory(),
            pull=flags.pull or None,
            removes_orphans=flags.remove_orphans,
        )
        self._name = object_name(self._request.project.name)
        self.namespace: str = flags.namespace or self._name
        #: Why `up` would stop. The plan still shows what `up` would do with --remove-orphans.
        self.refusal: Refusal | None = None

    def rehearse(self, rehearsal: Rehearsal) -> None:
        output = Output(warn=lambda text: self._session.warn(f"warning: {text}"))
        copy = Stored(rehearsal.client, self.namespace, {PART_OF: self._name})
        data_dir = data_directory(self._session.kubeconfigs)
        prepared = prepare(copy, replace(self._request, removes_orphans=True), data_dir, output, real=rehearsal.real)
        try:
            check_files(copy, self._request, prepared.application)
        except Refusal as refusal:
            self.refusal = refusal
        self._up = Up(copy, prepared, self._request, output)
        self._up.note_earlier_data(rehearsal.real)
        self._up.rehearse(rehearsal)

    def describe(self, report: PlanReport) -> tuple[PlanReport, str]:
        """The complete report, and its text."""
        report = self._up.review(report)
        return report, str(self._up.reword(report))
