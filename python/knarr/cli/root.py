"""knarr's own commands as a click group. It finds the file of a command by name, so that `knarr up` does not import the
others."""

import importlib
import re
import sys
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any, Final

import click

from knarr.cli import verbs
from knarr.cli.flag_order import COMMAND_WORDS, TYPED_FLAGS, arrange
from knarr.cli.global_flags import open_session
from knarr.cli.verbs import verb_names
from knarr.cluster.refusal import Refusal
from knarr.kits.build_stamp import BUILD
from knarr.kits.text.printing import escape
lazy from knarr.client.command_headers import one_command
lazy from knarr.client.recent_commands import note_mistyped
lazy from knarr.kubectl.changing_commands import noted
lazy from knarr.kubectl.help import similar_commands
lazy from knarr.kubectl.main import command_names as kubectl_names
lazy from knarr.settings import k3s_settings

#: The sections of `knarr --help`. Add each new command to a section. The help shows the first sentence of the
#: command's docstring.
GROUPS: Final = {
    "Start and stop": "up status down check notify",
    "Run applications": "compose image plan apply get logs exec why history undo ingress tenant dashboard",
    "Add and remove hosts": "init join token leave host member ranges",
    "Protect and repair": "volume snapshot upgrade certs keys secrets store recover reset",
    "Advanced": "unit loglevel envtest load server controllers scheduler agent",
}
#: These commands work on any system, as kubectl's commands do. All others manage or measure a Linux host.
CLIENT_VERBS: Final = ("compose", "dashboard", "envtest", "history", "plan", "tenant", "undo", "why")
#: These commands run servers or controllers, so their writes are not grouped into one history entry.
_LONG_RUNNING: Final = (
    "agent",
    "controllers",
    "dashboard",
    "envtest",
    "init",
    "join",
    "load",
    "scheduler",
    "server",
    "up",
)
#: These commands change objects or data, so a plain `knarr undo` refers to them even if they have changed nothing.
_CHANGING: Final = (
    *(f"compose {each}" for each in ("down", "pull", "restart", "run", "start", "stop", "up")),
    *(f"volume {each}" for each in ("discard", "move", "purge", "restore")),
    *(f"image {each}" for each in ("build", "load", "remove")),
    *("host remove", "ingress disable", "ingress enable", "tenant"),
)
_KUBECTL_SUMMARIES: Final = {
    "apply": "Create or update the objects in a manifest.",
    "get": "List objects, such as pods.",
    "logs": "Print or search the output of containers.",
    "exec": "Run a command in a container.",
}
#: Maps the command names of other tools to knarr's equivalents.
_SYNONYMS: Final = {
    "start": "up",
    "stop": "down",
    "restart": "rollout restart",
    "ps": "get pods",
    "build": "image build",
    "images": "image list",
    "rmi": "image remove",
    "backup": "volume backup (for data), or snapshot (for objects)",
    "restore": "volume restore (for data), or snapshot restore (for objects)",
    "info": "status",
}


class Verbs(click.Group):
    """A group whose commands are the modules of `knarr.cli.verbs`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, arrange(ctx, args))

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [name for name in verb_names() if not _lacks_linux(name)]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self.list_commands(ctx):
            return None
        command: click.Command = importlib.import_module(f"knarr.cli.verbs.{cmd_name}").command
        for each in (command, *(command.commands.values() if isinstance(command, click.Group) else ())):
            each.short_help = each.short_help or _first_sentence(each.help or "")  # click would cut the sentence
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if _lacks_linux(args[0]) and not ctx.resilient_parsing:
            hint = "run it on a Linux host; `knarr --help` lists the commands that work here"
            raise Refusal(f"`knarr {args[0]}` needs Linux", hint)
        if args[0] not in verb_names() and not args[0].startswith("-") and not ctx.resilient_parsing:
            note_mistyped(f"knarr {args[0]}")
            synonym = _SYNONYMS.get(args[0])
            near = [synonym] if synonym else similar_commands(args[0], [*kubectl_names(), *verb_names()])
            ctx.fail(f"No such command {args[0]!r}." + (f" Did you mean {' or '.join(near)}?" if near else ""))
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        groups = {title: names.split() for title, names in GROUPS.items()}
        groups["Other commands"] = sorted(set(verb_names()).difference(*groups.values()))
        width = max(map(len, verb_names()))
        for title, members in groups.items():
            if names := [name for name in members if not _lacks_linux(name)]:
                with formatter.section(title):
                    formatter.write_dl([(name.ljust(width), self._summary(ctx, name)) for name in names])

    def _summary(self, ctx: click.Context, name: str) -> str:
        if name in _KUBECTL_SUMMARIES:
            return _KUBECTL_SUMMARIES[name]
        if docstring := _docstring_in_source(name):
            return _first_sentence(docstring)
        command = self.get_command(ctx, name)
        return str(command.short_help) if command else ""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("All of kubectl's commands"):
            formatter.write_text(", ".join(kubectl_names()))
        if unavailable := list(filter(_lacks_linux, verb_names())):
            with formatter.section("Only on Linux"):
                formatter.write_text(", ".join(unavailable))

    def invoke(self, ctx: click.Context) -> Any:
        try:
            with _noted_if_changing(ctx), _history_entry(ctx.meta.get(COMMAND_WORDS, [])):
                return super().invoke(ctx)
        except KeyboardInterrupt:
            # Not every command is safe to repeat: a second restore replaces newer data.
            hint = "the work may go on, or be partly done; check that before you repeat the command"
            raise Refusal("interrupted", hint) from None
        except (click.NoSuchOption, click.BadOptionUsage) as error:
            raise _with_k3s_hint(error) from None
        except click.UsageError as error:
            if (text := error.format_message()) != escape(text):  # click prints it, not `echo`.
                raise click.UsageError(escape(text), error.ctx) from None
            raise


def _noted_if_changing(context: click.Context) -> AbstractContextManager[object]:
    """Note a command that tries to change a cluster. This happens first, because it may fail before it connects."""
    words, typed = context.meta.get(COMMAND_WORDS, []), context.meta.get(TYPED_FLAGS, {})
    only_prints = typed.keys() & {"-h", "--help", *(("-o", "--output") if words == ["tenant"] else ())}
    if " ".join(words) not in _CHANGING or only_prints:
        return nullcontext()
    session = open_session(typed.get("-n") or typed.get("--namespace", ""))
    own_kubeconfig = f"{typed['--data-dir']}/admin.conf" if "--data-dir" in typed else ""
    session.flags.kubeconfig = typed.get("--kubeconfig", own_kubeconfig)
    session.flags.context = typed.get("--context", "")
    if any(map(Path.is_fifo, session.kubeconfigs)):  # A pipe can be read only once, and the command needs it.
        return nullcontext()
    return noted(session, words)


def _history_entry(words: list[str]) -> AbstractContextManager[None]:
    """Group all writes of a command into one entry of the cluster's history."""
    if not words or words[0] in _LONG_RUNNING:
        return nullcontext()
    return one_command(" ".join(["knarr", *words]))


def _with_k3s_hint(error: click.NoSuchOption | click.BadOptionUsage) -> click.UsageError:
    """If the unknown option is a k3s flag, say what to use instead. Applies to commands that take host settings."""
    if error.option_name == "--docker" and isinstance(error, click.BadOptionUsage):
        return click.UsageError(f"{error.message}\nhint: {k3s_settings.DOCKER_HINT}", error.ctx)
    takes_settings = error.ctx is not None and any(each.name == "cluster_cidr" for each in error.ctx.command.params)
    if takes_settings and (hint := k3s_settings.hint_for(error.option_name.lstrip("-"), "--")):
        return click.UsageError(f"No such option: {error.option_name}, which is a flag of k3s\nhint: {hint}", error.ctx)
    return error


def _lacks_linux(name: str) -> bool:
    """Whether this is a command for Linux hosts, on another system. Its module may not even be importable there."""
    return sys.platform != "linux" and name not in CLIENT_VERBS and name in verb_names()


def _docstring_in_source(verb: str) -> str:
    """Read a command's docstring from its source file; "" if there is none.

    Importing all commands instead would make `knarr --help` several times slower.
    """
    try:
        source = Path(verbs.__path__[0], f"{verb}.py").read_text()
    except OSError:
        return ""
    match = re.search(r'^def command\(.*?"""(.*?)"""', source, re.MULTILINE | re.DOTALL)
    return match[1] if match else ""


def _first_sentence(text: str) -> str:
    return re.split(r"(?<=\.) ", " ".join(text.split()), maxsplit=1)[0]


@click.command(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(str(BUILD), message="knarr %(version)s")
def root() -> None:
    """A cluster orchestrator that speaks the Kubernetes API.

    Begin with `sudo knarr up --detach`. kubectl's commands work, too: `knarr get pods`.
    `knarr help COMMAND` explains a command."""
