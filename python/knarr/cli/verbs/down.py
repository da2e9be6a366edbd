"""knarr down: stops the cluster on this machine."""

import click

from knarr.cli import options
from knarr.cli.confirmation import confirm_on_terminal
from knarr.cluster import lifecycle
from knarr.cluster.config import load, resolve_data_dir, saved_settings
from knarr.cluster.refusal import Refusal
from knarr.kits.log_format import log_to_stderr
from knarr.kits.system.terminal import is_interactive
from knarr.status.lost_key import last_copy_in_memory
from knarr.status.open_files import require_no_last_copies
lazy from knarr.cluster.hosts import deletion


@click.command()
@options.data_dir
@click.option("--purge", is_flag=True, help="Delete the data too, with the backups in the data directory.")
@click.option("--yes", is_flag=True, help="Do not ask.")
def command(data_dir: str | None, purge: bool, yes: bool) -> None:
    """Stop the servers and the pods, and disable the systemd unit. Keeps the data, unless --purge is given.

    If the masters would lose their majority, it warns. With --purge, it lists what is affected. In both cases, it asks
    on a terminal. Without a terminal or --yes, --purge keeps the backups, and leaves the volumes in the bin. If a pod
    runs with a volume whose directory is gone, it needs --yes. It also does if the only master has lost a key file.
    """
    log_to_stderr("warning")
    directory = resolve_data_dir(data_dir)
    if not saved_settings(directory) and lifecycle.remove_orphaned_cluster(directory, lifecycle.say_on_stderr):
        return
    if purge:
        confirm = None if yes else confirm_on_terminal
        deletion.purge(directory, lifecycle.say_on_stderr, confirm, spares_volumes=not (yes or is_interactive()))
    else:
        config = load(directory)
        if not yes:
            require_no_last_copies(config)
            if problem := last_copy_in_memory(config):
                raise Refusal(problem.message, f"{problem.hint}. To stop anyway, add --yes")
        if lifecycle.warn_of_lost_majority(config, lifecycle.say_on_stderr) and not yes:
            confirm_on_terminal("Stop this master?")
        try:
            lifecycle.down(config, lifecycle.say_on_stderr)
        except KeyboardInterrupt:
            hint = "run `knarr down` again to finish, or `knarr up` to start them"
            raise Refusal("interrupted, but the servers may go on stopping", hint) from None
