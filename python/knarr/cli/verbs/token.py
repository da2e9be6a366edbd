"""knarr token: manages the tokens that other hosts join with."""

import click

from knarr.cli import options
from knarr.cluster.config import load
from knarr.cluster.hosts import tokens
from knarr.kits.text.printing import echo
from knarr.kits.text.timestamps import format_time


@click.group()
def command() -> None:
    """Create, list and delete the tokens that other hosts join with."""


@command.command()
@options.data_dir
@click.option("--master", is_flag=True, help="Create a token for masters.")
@click.option("--ttl", default="24h", show_default=True, help="How long the token is valid. 0: until it is deleted.")
@click.option("--print-join-command", is_flag=True, help="Print the complete `knarr join` command.")
def create(data_dir: str | None, master: bool, ttl: str, print_join_command: bool) -> None:
    """Create a token and print it."""
    seconds, config = tokens.parse_ttl(ttl), load(data_dir)
    made = tokens.create(config, master, seconds)
    echo(tokens.join_command(config, made) if print_join_command else made.text)


@command.command("list")
@options.data_dir
def list_(data_dir: str | None) -> None:
    """List the tokens."""
    echo(f"{'TOKEN':<25}{'FOR':<9}{'TTL':<10}EXPIRES")
    for each in tokens.list_tokens(load(data_dir)):
        ends = format_time(each.expires) if each.expires else "<never>"
        echo(f"{each.text:<25}{'masters' if each.master else 'nodes':<9}{format_ttl(each):<10}{ends}")


@command.command()
@options.data_dir
@click.argument("token", nargs=-1, required=True)
def delete(data_dir: str | None, token: tuple[str, ...]) -> None:
    """Delete tokens, given in full or by their first half."""
    config = load(data_dir)
    for each in token:
        tokens.delete(config, each)
        echo(f"token {each.partition('.')[0]} deleted")


def format_ttl(token: tokens.Token) -> str:
    """The remaining time, in kubeadm's format."""
    seconds = token.seconds_left()
    if seconds is None:
        return "<forever>"
    if seconds <= 0:
        return "<expired>"
    return f"{seconds / 3600:.0f}h" if seconds >= 5400 else f"{seconds / 60:.0f}m"
