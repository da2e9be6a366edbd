"""knarr host: removes another host from the cluster, and restores its volumes."""

from typing import Any

import click

from knarr.cli import options
from knarr.cli.confirmation import confirm_on_terminal
from knarr.cluster import lifecycle
from knarr.cluster.config import is_given, load
from knarr.cluster.hosts import membership
from knarr.cluster.settings import host_config, volume_backup_settings
from knarr.kits.text.printing import echo
from knarr.settings.setting import split_items
lazy from knarr.cluster.hosts.host_restore import Removal, remove_and_restore


@click.group()
def command() -> None:
    """Remove a lost host."""


def _backup_settings(function: options.Function) -> options.Function:
    declared = [each for each in host_config.HOST if each.field in volume_backup_settings.FIELDS]
    return options.with_options(function, sorted(declared, key=lambda each: each in host_config.S3))


@command.command()
@options.data_dir
@click.argument("name")
@click.option("--restore", is_flag=True, help="Also restore its volumes from their backups, on other nodes.")
@click.option("--to", metavar="NODE", help="The node that gets them.  [default: one with room for each pod's claims]")
@click.option("--skip", metavar="NAMESPACE/CLAIM,...", multiple=True, help="Do not restore these claims.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option(
    "--force",
    is_flag=True,
    help="Go on even if the cluster knows no such host, or if another machine now has its address.",
)
@_backup_settings
def remove(
    data_dir: str | None,
    name: str,
    restore: bool,
    to: str | None,
    skip: tuple[str, ...],
    yes: bool,
    force: bool,
    **flags: Any,
) -> None:
    """Remove a node or a master without draining it, and revoke its credentials.

    With --restore, it first checks that the host is silent and that the backups can be read, shows which writes are
    lost, and asks on a terminal. If the lost host made the backups, name them with --volume-backup-dir and the flags
    after it. This master then keeps those settings, and makes the backups. After an interruption, run it again.
    """
    given = {key: value for key, value in flags.items() if is_given(value)}
    if not restore:
        if to is not None or skip or given:
            raise click.UsageError("--to, --skip and the flags for backups need --restore")
        membership.remove_host(load(data_dir), name, force, lifecycle.say_on_stderr)
        echo(f"host {name} removed")
        return
    if to == "":  # An empty name usually comes from an unset shell variable.
        raise click.UsageError("--to needs the name of a node")
    removal = Removal(name, to or "", [claim for each in skip for claim in split_items(each)], force, given)
    remove_and_restore(load(data_dir), removal, _say, (lambda _question: None) if yes else confirm_on_terminal)


def _say(line: str) -> None:
    echo(line, err=line.startswith("warning: "))
