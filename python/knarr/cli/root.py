"""knarr's own commands as a click group. It finds the file of a command by name, so that `knarr up` does not import the
others."""

from __future__ import annotations

import importlib
from typing import Any

import click

from knarr.cli.verbs import verb_names
from knarr.cluster.refusal import Refusal
from knarr.kits.build_stamp import BUILD


class Verbs(click.Group):
    """A group whose commands are the modules of `knarr.cli.verbs`."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return verb_names()

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self.list_commands(ctx):
            return None
        command: click.Command = importlib.import_module(f"knarr.cli.verbs.{cmd_name}").command
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in verb_names() and not args[0].startswith("-") and not ctx.resilient_parsing:
            from knarr.kubectl.help import similar_commands
            from knarr.kubectl.main import command_names as kubectl_names

            near = similar_commands(args[0], [*kubectl_names(), *verb_names()])
            ctx.fail(f"No such command {args[0]!r}." + (f" Did you mean {' or '.join(near)}?" if near else ""))
        return super().resolve_command(ctx, args)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        from knarr.kubectl.main import command_names as kubectl_names

        with formatter.section("kubectl's commands"):
            formatter.write_text(", ".join(kubectl_names()))

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt:
            raise Refusal("interrupted", "run the command again to continue") from None


@click.command(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(str(BUILD), message="knarr %(version)s")
def root() -> None:
    """A cluster orchestrator that speaks the Kubernetes API.

    kubectl's commands work, too: `knarr get pods`. `knarr help COMMAND` explains a command."""


def complete(words: list[str], current: str) -> None:
    """Print what may follow one of knarr's own commands, in the format of kubectl's completion."""
    from click.shell_completion import ShellComplete

    from knarr.kubectl.completion import format_candidates

    items = ShellComplete(root, {}, "knarr", "").get_completions(words, current)
    plain = [(item.value, (item.help or "").partition("\n")[0]) for item in items if item.type == "plain"]
    print(format_candidates(plain, files=not plain))
