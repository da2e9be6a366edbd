"""knarr's own commands as a click group. It finds the file of a command by name, so that `knarr up` does not import the
others."""

from __future__ import annotations

import importlib
from typing import Any

import click

from knarr.cli.verbs import verb_names
from knarr.cluster.refusal import Refusal


class Verbs(click.Group):
    """A group whose commands are the modules of `knarr.cli.verbs`."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return verb_names()

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self.list_commands(ctx):
            return None
        command: click.Command = importlib.import_module(f"knarr.cli.verbs.{cmd_name}").command
        return command

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt:
            raise Refusal("interrupted", "run the command again to continue") from None


@click.command(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(package_name="knarr", message="knarr %(version)s")
def root() -> None:
    """A cluster orchestrator that speaks the Kubernetes API.

    kubectl's commands work, too: `knarr get pods`. `knarr options` lists them."""
