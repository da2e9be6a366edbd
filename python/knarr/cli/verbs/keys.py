"""knarr keys: replaces the CA and the key of ServiceAccount tokens."""

from functools import partial

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.cluster.config import load
from knarr.cluster.pki.rotation_state import CA, KEYS, RENEWED, RETIRED
from knarr.kits.text.printing import echo
from knarr.settings.node_settings import duration_seconds
lazy from knarr.cluster import rotation
lazy from knarr.cluster.rotation import RotationDriver

RETIRE_HINT = "run `knarr keys retire` when users and programs outside the cluster have new kubeconfigs and tokens"


def parse_duration(_context: click.Context, _parameter: click.Parameter, text: str) -> float:
    found = duration_seconds(text)
    if found is None:
        raise click.BadParameter(f"{text!r} is not a duration such as 90s or 5m")
    return found


duration_option = partial(click.option, show_default=True, metavar="DURATION", callback=parse_duration)
timeout = duration_option("--timeout", default="5m", help="Give up when a stage makes no progress for this long.")
skip = click.option(
    "--skip",
    multiple=True,
    metavar="NAME",
    help="Do not wait for this node, or this NAMESPACE/NAME. It may contain `*`, and be repeated.",
)


@click.group()
def command() -> None:
    """Replace the CA and the key of ServiceAccount tokens while the cluster runs."""


@command.command()
@options.data_dir
@options.json_output
def status(data_dir: str | None, output: str | None) -> None:
    """Show the stage of the last rotation, and who has not followed it."""
    found = rotation.status(load(data_dir))
    if output == "json":
        options.print_json(found)
    elif found["stage"] is None:
        echo("no key has been replaced")
    else:
        echo(f"keys     {', '.join(found['keys'])}\nstarted  {found['started']}\nstage    {found['stage']}")
        for each in found["behind"]:
            echo(f"behind   {rotation.Laggard(**each)}")
        if found["stage"] != RETIRED:
            echo(f"next     knarr keys {'retire' if found['stage'] == RENEWED else 'rotate'}")


@command.command()
@options.data_dir
@click.argument("keys", nargs=-1, type=click.Choice(KEYS))
@click.option("--pause", is_flag=True, help="Stop when the new keys are trusted, before they sign.")
@timeout
@skip
def rotate(data_dir: str | None, keys: tuple[str, ...], pause: bool, timeout: float, skip: tuple[str, ...]) -> None:
    """Put new keys into use, by default both, or continue an interrupted rotation. The old ones stay valid."""
    state = RotationDriver(load(data_dir), lifecycle.say_on_stderr, timeout, skip).rotate(keys, pause)
    if state.stage != RETIRED:
        echo(RETIRE_HINT if state.stage == RENEWED else "run `knarr keys rotate` to continue")


@command.command()
@options.data_dir
@duration_option("--grace", default="2m", help="How long pods must have had their new tokens.")
@timeout
@skip
def retire(data_dir: str | None, grace: float, timeout: float, skip: tuple[str, ...]) -> None:
    """Stop accepting the old keys, and all that they have signed."""
    state = RotationDriver(load(data_dir), lifecycle.say_on_stderr, timeout, skip).retire(grace)
    restart = ", and restart pods that have read the old CA" if CA in state.keys else ""
    echo(f"save a new snapshot{restart}")
