"""knarr leave: removes this host from its cluster."""

import click

from knarr.cli import options
from knarr.cli.confirmation import confirm_on_terminal
from knarr.cluster import lifecycle
from knarr.cluster.config import load
from knarr.cluster.hosts import membership
from knarr.kits.log_format import log_to_stderr
from knarr.kits.system.terminal import is_interactive


@click.command()
@options.data_dir
@click.option("--yes", is_flag=True, help="Do not ask.")
def command(data_dir: str | None, yes: bool) -> None:
    """Drain this host, remove it from the cluster, and delete its data.

    Lists what is affected, and asks on a terminal. Volumes are kept unless their policy is known to be Delete. Without
    a terminal or --yes, all volumes and the bin are kept.
    """
    log_to_stderr("warning")
    config = load(data_dir)

    def confirm() -> None:
        if not yes:
            confirm_on_terminal(f"Remove {config.node_name} from the cluster, and delete this data?")

    membership.leave(config, lifecycle.say_on_stderr, confirm, spares_volumes=not (yes or is_interactive()))
