"""knarr plan: shows the consequences of a change before it is made."""

lazy import gc

import click

lazy from knarr.cli.plan_commands import run
lazy from knarr.cli.role import GC_THRESHOLDS


class _Command(click.Command):
    """A click command that passes its arguments on to the planned command, unparsed.

    click must not parse them, because it exits with 2 on a usage error. For `plan`, 2 means a harmful change.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args in (["-h"], ["--help"]) or ctx.resilient_parsing:
            return super().parse_args(ctx, args)
        ctx.params["arguments"] = tuple(args)
        return []


@click.command(cls=_Command, context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@click.argument("arguments", metavar="apply|delete|drain|lose|compose up ...", nargs=-1, type=click.UNPROCESSED)
@click.pass_context
def command(context: click.Context, /, arguments: tuple[str, ...]) -> None:
    """Show what a change would do to addresses, data and pods, without making it.

    \b
      knarr plan apply -f app.yaml
      knarr plan delete namespace shop
      knarr plan drain NODE --ignore-daemonsets
      knarr plan lose NODE
      knarr plan compose up

    Each takes the flags of the real command, -o json, and --accept. It tries the change on a copy of any Kubernetes
    cluster. The exit code is 0 for no harm, 2 for harm, 3 if it cannot tell, and 1 for an error."""
    gc.set_threshold(*GC_THRESHOLDS)
    context.exit(run(list(arguments)))
