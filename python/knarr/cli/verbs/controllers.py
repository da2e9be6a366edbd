"""knarr controllers: runs the controllers in the foreground."""

import click

from knarr.cli import options
from knarr.cli.role import run_role
from knarr.cluster.config import load
from knarr.cluster.supervision import log_level, notify
lazy from knarr.cluster.roles import controllers
lazy from knarr.controllers import load as load_controllers


@click.command()
@options.data_dir
@click.option(
    "--kubeconfig", metavar="FILE", help="Run against the cluster in this kubeconfig, without a data directory."
)
@click.option("--root-ca", metavar="FILE", help="The CA certificate to publish in the ConfigMaps kube-root-ca.crt.")
def command(data_dir: str | None, kubeconfig: str | None, root_ca: str | None) -> None:
    """Run the controllers in the foreground."""

    def start() -> None:
        if kubeconfig is not None:
            controllers.run_for_kubeconfig(kubeconfig, root_ca)
        else:
            _ = controllers  # Load the role while the server starts.
            load_controllers()
            notify.wait_for_server()
            config = load(data_dir)
            log_level.follow(config)
            controllers.run_for_cluster(config)

    run_role("controllers", start)
