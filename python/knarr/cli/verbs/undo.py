"""knarr undo: takes back an entry of the history."""

import re
import sys
lazy import json

import click

from knarr.cli.colors import highlight
from knarr.cli.entry_ids import split_entry_id
from knarr.cli.global_flags import open_session, session_flags
from knarr.cluster.refusal import Refusal
from knarr.kits.text.printing import echo, print_data
lazy from knarr.cli.client_setup import use_utf8_output
lazy from knarr.client.errors import ApiError, InputError
lazy from knarr.client.history import permission_hint
lazy from knarr.client.kubeconfig import ConfigError
lazy from knarr.kubectl.errors import CommandError, format_for_user
lazy from knarr.sdk.kinds import Kinds
lazy from knarr.sdk.undo import find_object
lazy from knarr.undo import Note, UndoFailed, UndoPlan
lazy from knarr.undo.run import Request, undo
lazy from knarr.values import duration_seconds


@click.command()
@click.argument("arguments", metavar="[ID] [KIND/NAME]", nargs=-1)
@click.option("-n", "--namespace", metavar="NAME", help="The namespace of KIND/NAME, or of your last entry.")
@click.option("--dry-run", is_flag=True, help="Only show what would be done.")
@click.option("--partial", is_flag=True, help="Leave out the objects that are refused, and undo the others.")
@click.option("--accept", type=click.Choice(["unchecked"]), help="Go on even if a check cannot read what it needs.")
@click.option("--timeout", metavar="DURATION", default="10m", show_default=True, help="The limit of each wait.")
@click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text", show_default=True)
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@session_flags
def command(
    arguments: tuple[str, ...],
    namespace: str | None,
    dry_run: bool,
    partial: bool,
    accept: str | None,
    timeout: str,
    output: str,
    yes: bool,
) -> None:
    """Take back an edit, an apply or a deletion.

    ID is an entry of `knarr history`, by default that of your last command. After a complete undo, the default is the
    next step back. KIND/NAME limits the undo to one object. It shows what it will do, and asks. If a later change is in
    the way, it changes nothing. A deleted namespace comes back with its objects and the data of its volumes. The exit
    code is 0 only if everything is undone."""
    entry, target = _split_arguments(arguments)
    seconds = _seconds(timeout)
    if namespace is not None and (not namespace or (entry and not target)):
        raise click.UsageError("-n needs a name, and with an ID also KIND/NAME: an entry is undone in all namespaces")
    session = open_session(namespace or "")
    use_utf8_output()
    screen = _Screen(output == "json", yes)
    try:
        only = None
        if target:
            only = session.finish(find_object(session.http, Kinds(session.http, session.namespace), target, None))
        request = Request(
            entry=entry,
            only=only,
            namespace=namespace or "",
            is_dry_run=dry_run,
            is_partial=partial,
            accepts_unchecked=bool(accept),
            is_command_line=True,
            seconds=seconds,
            confirm=screen.confirm,
            is_confirmed=yes,
            say=lambda text: echo(text, err=True),
        )
        plan = session.finish(undo(session.http, request))
    except KeyboardInterrupt:
        raise Refusal("interrupted", "run the same undo again to continue") from None
    except UndoFailed as error:
        raise Refusal(error.message, error.hint) from None
    except (ApiError, CommandError, ConfigError, InputError) as error:
        message = re.sub(r"^(error|Error from server[^:]*): ", "", format_for_user(error))
        raise Refusal(message, permission_hint(error)) from None
    screen.show_outcome(plan, dry_run)
    if plan.refusals:
        is_avoidable = not any(each.is_firm for each in plan.refusals) and plan.steps
        raise Refusal("nothing was changed", "--partial undoes what is not refused" if is_avoidable else "")
    if plan.missing:
        hint = "" if plan.steps or entry else "to go further back, name an earlier entry of `knarr history`"
        raise Refusal(f"the entry {plan.entry.id} {'cannot be' if dry_run else 'is not'} undone completely", hint)


def _split_arguments(arguments: tuple[str, ...]) -> tuple[str, str]:
    """The entry's id and KIND/NAME; each is "" if it is not given."""
    entry, words = split_entry_id(arguments)
    if entry and split_entry_id(words)[0]:
        raise click.UsageError("an undo takes back one entry: run it for each id, the newest first")
    target = "/".join(words)
    if words and not re.fullmatch(r"[^/]+/[^/]+", target):
        raise click.UsageError(
            f"{' '.join(words)!r} is neither the id of an entry nor one object as KIND/NAME. An id has 10 hexadecimal"
            " digits, and `knarr history` shows them"
        )
    return entry, target


def _seconds(timeout: str) -> float:
    try:
        if (seconds := duration_seconds(timeout)) >= 0:
            return seconds
    except ValueError:
        pass
    raise click.UsageError(f"--timeout needs a duration such as 90s or 10m, not {timeout!r}")


class _Screen:
    """Where the text goes.

    With JSON on standard output, the text goes to standard error, and only if the user is asked to confirm.
    """

    def __init__(self, wants_json: bool, is_confirmed: bool) -> None:
        self._wants_json = wants_json
        self._is_confirmed = is_confirmed
        self._shown: list[Note] = []  # the notes of the plan that was shown

    def confirm(self, plan: UndoPlan) -> None:
        self._shown = [*plan.warnings, *plan.missing]
        if not (self._wants_json and self._is_confirmed):
            self._print(str(plan))
        if self._is_confirmed:
            return
        if sys.stdin is None or not sys.stdin.isatty():
            raise Refusal("nothing was changed, because there is no terminal to ask on", "add --yes")
        click.confirm("Do this?", abort=True, err=True)

    def show_outcome(self, plan: UndoPlan, is_dry_run: bool) -> None:
        if self._wants_json:
            print_data(json.dumps(plan.to_dict(), indent=2))
            return
        if plan.is_done and plan.steps:
            notes = [*(("warning", each) for each in plan.warnings), *(("not undone", each) for each in plan.missing)]
            lines = [line for label, note in notes if note not in self._shown for line in note.lines(label)]
            lines.append("The rest is done." if plan.missing else "Done.")
        else:
            lines = [str(plan)]
            if not plan.steps and not plan.refusals:
                lines.append("Nothing more can be done." if plan.missing else "Nothing is left to do.")
            elif is_dry_run and not plan.refusals:
                lines.append("Nothing was changed, because this is a dry run.")
        if plan.undo_entry and not plan.refusals and not (is_dry_run and plan.steps):
            lines[-1] += f" To take the undo back: knarr undo {plan.undo_entry}"
        self._print("\n".join(lines))

    def _print(self, text: str) -> None:
        echo(text, err=self._wants_json, painter=highlight)
