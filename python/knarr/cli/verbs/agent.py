"""knarr agent: runs the node agent in the foreground."""

import click

from knarr.cli import options
from knarr.cli.role import run_role
from knarr.cluster.config import load
from knarr.cluster.supervision import log_level, notify
lazy from knarr.agent import main as agent_main
lazy from knarr.cluster.roles import agent


@click.command()
@options.data_dir
def command(data_dir: str | None) -> None:
    """Run the node agent in the foreground."""

    def start() -> None:
        _ = agent, agent_main  # Load the agent while the server starts.
        notify.wait_for_server()
        config = load(data_dir)
        log_level.follow(config)
        agent.run_for_cluster(config)

    run_role("agent", start)
