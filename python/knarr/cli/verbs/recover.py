"""knarr recover: makes one surviving master a new cluster."""

import click

from knarr.cli import options
from knarr.cli.confirmation import confirm_on_terminal
from knarr.cluster import lifecycle, startup
from knarr.cluster.config import load, resolve_config
from knarr.cluster.hosts import recovery


@click.command()
@options.data_dir
@click.option(
    "--force-new-cluster", is_flag=True, required=True, help="Make this host the only master of a new cluster."
)
@click.option("--node-ip", metavar="ADDRESS", help="This host's address, if it has a new one.")
def command(data_dir: str | None, force_new_cluster: bool, node_ip: str | None) -> None:
    """Start a new cluster with only this master, after a majority of the masters is lost for good.

    It first asks the other masters, and refuses if the cluster can work without this. Writes that had not reached this
    master are lost. The other masters stop when they meet the new cluster; `knarr join --master` brings them back.
    """
    config, say = resolve_config(load(data_dir).data_dir, {"node_ip": node_ip}), lifecycle.say_on_stderr
    recovery.recover(startup.with_current_address(config, say), say, confirm_on_terminal)
