"""knarr member: lists and removes masters, and records their new addresses."""

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.cluster.api import admin_client
from knarr.cluster.config import load
from knarr.cluster.hosts import membership
from knarr.kits.text.printing import echo
from knarr.settings.parsing import parse_address


@click.group()
def command() -> None:
    """List the masters, remove a lost one, or give them new addresses."""


@command.command("list")
@options.data_dir
@options.json_output
def list_(data_dir: str | None, output: str | None) -> None:
    """List the masters."""
    found = admin_client.get_members(load(data_dir))
    members = found["members"]
    if output == "json":
        return options.print_json(members)
    echo(f"{'NAME':<20}{'ADDRESS':<24}{'ROLE':<10}{'HEARD':<7}LAG")
    for each in members:
        role = "leader" if each["leads"] else "voter" if each["voter"] else "learner"
        lag = "-" if each["lag"] is None else each["lag"]
        heard = "yes" if each["heard"] else "no" if membership.expects_heartbeats(found["standing"], each) else "-"
        echo(f"{each['name']:<20}{each['address']:<24}{role:<10}{heard:<7}{lag}")


@command.command()
@options.data_dir
@click.argument("moves", metavar="NAME=ADDRESS...", nargs=-1, required=True)
def move(data_dir: str | None, moves: tuple[str, ...]) -> None:
    """Tell this host the new addresses of masters, and restart its servers. Pods keep running.

    Run it on every host if most masters have moved at once. Otherwise the hosts find each other by themselves.
    """
    moved = {}
    for name, equals, address in (each.partition("=") for each in moves):
        if not equals or name in moved:
            raise click.UsageError(f"Name each master once, as NAME=ADDRESS: {name!r}.")
        moved[name] = str(parse_address(name, address))
    membership.update_master_addresses(load(data_dir), moved, lifecycle.say_on_stderr)


@command.command()
@options.data_dir
@click.argument("name")
def remove(data_dir: str | None, name: str) -> None:
    """Remove a master permanently, and revoke its certificates. Its Node stays; `knarr host remove` deletes both."""
    config = load(data_dir)
    membership.remove_member(config, name)
    echo(membership.key_rotation_advice(config, name), err=True)
    echo(f"member {name} removed")
