"""knarr scheduler: runs the scheduler alone, for any Kubernetes cluster."""

import click

from knarr.cli.role import run_role
lazy from knarr.cluster.roles import scheduler


@click.command()
@click.option(
    "--kubeconfig", metavar="FILE", help="The cluster.  [default: like kubectl, and in a pod its own cluster]"
)
@click.option("--scheduler-config", metavar="FILE", help="A KubeSchedulerConfiguration.  [default: that of Kubernetes]")
@click.option(
    "--lease",
    metavar="NAME",
    default="kube-scheduler",
    show_default=True,
    help="Of all schedulers with the same Lease in kube-system, only one places pods.",
)
def command(kubeconfig: str | None, scheduler_config: str | None, lease: str) -> None:
    """Schedule the pods of any Kubernetes cluster.

    `knarr up` needs no such process: its server has a scheduler.
    """

    def start() -> None:
        scheduler.run(kubeconfig, scheduler_config, lease)

    run_role("scheduler", start)
