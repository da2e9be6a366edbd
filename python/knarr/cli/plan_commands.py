"""Runs the command behind `knarr plan` on a copy of the cluster, with the real command's code and flags."""

import json
from collections.abc import Callable
from dataclasses import replace
from importlib import import_module
from typing import Final, NamedTuple

from knarr.cli.client_setup import local_kubeconfig, use_utf8_output
from knarr.cli.colors import highlight
from knarr.client.errors import ApiError, InputError
from knarr.client.kubeconfig import ConfigError
from knarr.cluster.refusal import Refusal
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX
from knarr.kits.text.printing import echo, print_data
from knarr.kubectl import kuberc
from knarr.kubectl.command import Command
from knarr.kubectl.errors import AggregateError, CommandError, UsageError, format_for_user
from knarr.kubectl.flags import Flag, Line, parse
from knarr.kubectl.help import format_help
from knarr.kubectl.session import GLOBAL, Session
from knarr.planning import PlanError, PlanReport
from knarr.planning.harm_types import check_acceptable
from knarr.planning.rehearsal import Rehearsal, rehearse
lazy from knarr.cli import plan_compose
lazy from knarr.cli.plan_compose import ProjectPlan
lazy from knarr.kubectl.resource.builder import use_kustomization

_EXIT_CODES: Final = {"no-harm": 0, "harm": 2, "cannot-tell": 3}
_ACTIONS: Final = ("apply", "delete", "drain", "lose", "compose")
_OUTPUT: Final = Flag("output", "json, or text.", short="o")
_ACCEPT: Final = Flag(
    "accept", "Impacts and types that do not count for the exit code, such as brief.", (), commas=True
)
_HELP: Final = Flag("help", "Explain the command.", default=False, short="h")
_LOSE: Final = Command("NODE... [flags]", "Let nodes stop responding for good.", None)
_REJECTED: Final = {"dry-run": "a plan changes nothing anyway", "raw": "a plan needs objects, not a path"}
#: The plan overrides these flags, because it does its own waiting until the copy has settled, and never prompts.
_OVERRIDDEN: Final = {"output": "", "wait": False, "timeout": 0.0, "interactive": False}


class _Plan(NamedTuple):
    """A plan's result. refusal: why the real command would not make this change."""

    report: PlanReport
    text: str
    refusal: Refusal | None = None


class _Session(Session):
    """Prints only warnings, and reads each file once, because the command may run again."""

    def __init__(self, line: Line) -> None:
        super().__init__(line.flags, "knarr", local_kubeconfig)
        self._files: dict[str, bytes] = {}
        self._shown: set[str] = set()

    def write(self, data: str) -> None:
        pass

    def warn(self, text: str) -> None:
        is_about_progress = text.startswith(("error", "There are pending", "pod/"))
        if not is_about_progress and text not in self._shown:
            self._shown.add(text)
            super().warn(text)

    def read_file(self, name: str, bytes_max: int = LARGE_FILE_BYTES_MAX) -> bytes:
        if name not in self._files:
            self._files[name] = super().read_file(name, bytes_max)
        return self._files[name]


def run(arguments: list[str]) -> int:
    """Print the plan for a command line, and return the exit code. Raises Refusal, OSError."""
    hints: list[str] = []
    try:
        action, command, line = _parse(arguments)
        if line.flags.help:
            what = f"Show what this command would do, without changing anything:\n\n{command.help}"
            echo(format_help(["knarr", "plan", action], replace(command, help=what), {}))
            return 0
        output = line.flags.output
        if output not in ("", "text", "json"):
            raise UsageError(f'-o must be json or text, not "{output}"')
        try:
            check_acceptable(line.flags.accept)
        except ValueError as error:
            raise UsageError(f"--accept: {error}") from None
        session = _Session(line)
        session.hints = hints
        report, text, refusal = _plan(action, command, session, line)
        session.check_warnings()
    except PlanError as error:
        raise Refusal(str(error)) from None
    except (AggregateError, ApiError, CommandError, ConfigError, InputError) as error:
        lines = [format_for_user(error).rstrip("\n"), *(f"hint: {each}" for each in hints)]
        echo("\n".join(lines), err=True)
        return 1
    use_utf8_output()
    if output == "json":
        print_data(json.dumps(report.to_dict(), indent=2))
    else:
        echo(text, painter=highlight)
    if refusal:
        raise refusal
    return _EXIT_CODES[report.verdict]


def _command_of(action: str) -> Command:
    """The real command for `action`, with its flags adapted for `knarr plan`."""
    if action == "compose":
        command = plan_compose.COMMAND
    else:
        command = _LOSE if action == "lose" else import_module(f"knarr.kubectl.commands.{action}").COMMAND
    flags = [replace(each, unsupported=_REJECTED.get(each.name, each.unsupported)) for each in command.flags]
    return replace(
        command, flags=(_OUTPUT, _ACCEPT, *(each for each in flags if each.name not in (_OUTPUT.name, _ACCEPT.name)))
    )


def _parse(arguments: list[str]) -> tuple[str, Command, Line]:
    """Split a command line.

    Flags may stand before the action, and a flag's value may look like an action. Files without an action mean `apply`.
    """
    for at, action in enumerate(arguments):
        if action not in _ACTIONS:
            continue
        command = _command_of(action)
        try:
            is_action = not _parse_as(action, command, arguments[:at]).words
        except UsageError:
            if at and arguments[at - 1].startswith("-") and "=" not in arguments[at - 1]:
                continue
            raise
        if is_action:
            return action, command, _parse_as(action, command, [*arguments[:at], *arguments[at + 1 :]])
    command = _command_of("apply")
    line = _parse_as("apply", command, arguments) if arguments[:1] and arguments[0].startswith("-") else None
    if line is None or line.words or not (line.flags.filename or line.flags.kustomize or line.flags.help):
        words = line.words if line else arguments
        wrong = f'cannot plan "{words[0]}"; ' if words else ""
        choices = "apply -f FILE, delete, drain, lose or compose up"
        raise UsageError(f"{wrong}name the change: {choices}\nSee 'knarr plan --help' for usage.")
    return "apply", command, line


def _parse_as(action: str, command: Command, arguments: list[str]) -> Line:
    flags = [*command.flags, *GLOBAL, _HELP]
    line = parse(flags, arguments, command=f"knarr plan {action}")
    preferences = kuberc.load(arguments, quiet=True)
    defaults = [option for name, options in preferences.defaults if name == action for option in options]
    kuberc.set_defaults(line, flags, [each for each in defaults if each[0] not in _OVERRIDDEN])
    return line


def _plan(action: str, command: Command, session: Session, line: Line) -> _Plan:
    flags = line.flags
    change = " ".join([action, *line.words])
    for name in _OVERRIDDEN.keys() & {each.name for each in command.flags}:
        setattr(flags, name, _OVERRIDDEN[name])
    if "kustomize" in flags and flags.kustomize:
        use_kustomization(flags)
    if action == "compose":
        project = ProjectPlan(session, line)
        report, text = project.describe(_rehearse(session, project.namespace, change, project.rehearse))
        return _Plan(report, text, project.refusal)
    change = " ".join([change, *(flags.filename if "filename" in flags else ())])
    report = _rehearse(session, session.namespace, change, _kubectl_change(action, command, session, line))
    return _Plan(report, str(report))


def _rehearse(session: Session, namespace: str, change: str, make_change: Callable[[Rehearsal], None]) -> PlanReport:
    real = session.http
    return rehearse(real, namespace, change, make_change, wire=real.wire).accepting(*session.flags.accept)


def _kubectl_change(action: str, command: Command, session: Session, line: Line) -> Callable[[Rehearsal], None]:
    if action == "lose" and not line.words:
        raise line.usage_error("name the node to lose")

    def make_change(rehearsal: Rehearsal) -> None:
        if command.run is None:
            rehearsal.lose(each.removeprefix("node/").removeprefix("nodes/") for each in line.words)
            return
        rehearsal.mirror.awaits_deletion = lambda resource: action == "apply" and line.flags.force
        session.http = rehearsal.client
        session.is_rehearsal = True
        command.run(session, line)

    return make_change
