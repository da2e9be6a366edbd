"""knarr init: starts the first host of a cluster."""

from typing import Any

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.cluster.hosts import tokens
from knarr.kits.text.printing import echo

TOKEN_TTL_SECONDS = 24 * 3600


@click.command()
@options.data_dir
@options.host_settings
@click.option("--detach", is_flag=True, expose_value=False, help="Run in the background, as `init` always does.")
@options.json_output
def command(data_dir: str | None, output: str | None, **given: Any) -> None:
    """Start a cluster on this host, and print the commands that join other hosts.

    Works like `knarr up --detach`. If you run it again, it prints new tokens.
    """
    config = options.start_config(data_dir, given)
    lifecycle.up_detached(config, lifecycle.say_on_stderr)
    node, master = (tokens.create(config, each, TOKEN_TTL_SECONDS) for each in (False, True))
    if output == "json":
        found = {
            "server": config.external_url,
            "ca_hash": tokens.ca_hash(config),
            "node_token": node.text,
            "master_token": master.text,
        }
        return options.print_json(found)
    lifecycle.say_next_steps(config, lambda text: options.warn(f"{text}\n"))
    echo(f"""To add a node, run this as root on another host within a day:

  {tokens.join_command(config, node)}

To add a master, run this instead. A cluster with three masters survives the loss of one:

  {tokens.join_command(config, master)}""")
