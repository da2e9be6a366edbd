"""knarr up: runs a cluster on this machine."""

from typing import Any

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.cluster.config import resolve_config
from knarr.cluster.supervision.processes import supervisor_of
from knarr.kits.log_format import log_to_stderr


@click.command()
@options.data_dir
@options.host_settings
@click.option("--detach", is_flag=True, help="Run in the background, and return once the cluster is ready.")
@click.option(
    "--take-over",
    is_flag=True,
    help="Replace a supervisor that runs in the background. Pods keep running.",
)
def command(data_dir: str | None, detach: bool, take_over: bool, **given: Any) -> None:
    """Start a cluster on this machine: API server, scheduler, controllers and a node.

    To start an existing cluster again, you need no flags.
    """
    config = options.start_config(data_dir, given)
    if take_over and not given["disable"] and supervisor_of(config) is not None:
        # The configuration file may differ from the running settings. Keep the running settings, so that the systemd
        # unit does not fail. --disable is the exception, because it can change on a running master. That change
        # propagates only if the full settings from `start_config` are used.
        running = resolve_config(data_dir, given)
        if pending := running.differing_flags(config):
            options.warn(f"warning: {', '.join(pending)} will change at the next restart")
        config = running
    if detach:
        if take_over:
            lifecycle.kill_supervisor(config)
        lifecycle.up_detached(config, lifecycle.say_on_stderr, reuse_modules=True)
        lifecycle.say_next_steps(config, lifecycle.say_on_stderr)
        return
    log_to_stderr()
    lifecycle.up(config, lifecycle.say_on_stderr, take_over)
