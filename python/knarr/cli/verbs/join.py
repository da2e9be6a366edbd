"""knarr join: adds this host to a cluster, as a node or a master."""

from typing import Any

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.settings.setting import flag_of
lazy from knarr.cluster.hosts.join import join


@click.command()
@options.data_dir
@options.join_settings
@options.host_settings
@click.option("--detach", is_flag=True, expose_value=False, help="Run in the background, as `join` always does.")
def command(data_dir: str | None, **given: Any) -> None:
    """Add this host to a cluster, as a node or a master.

    Returns once the node is Ready, and leaves it running in the background. `knarr up` starts a stopped node again.
    To get the whole command, run `knarr token create --print-join-command` on a master.

    A host can join again if it was removed, or if its store or certificates are lost or damaged. Its store and
    certificates are then replaced, and its volumes stay.
    """
    request = options.merge_settings(data_dir, given)
    values = request.values
    for name in ("server", "token", "ca_hash"):
        if name not in values:
            raise click.UsageError(f"Missing option '{flag_of(name)}'.")
    server, token, ca_hash = values["server"], values["token"], values["ca_hash"]
    with request.locating_errors():
        join(request.data_dir, server, token, ca_hash, values.get("master", False), values, lifecycle.say_on_stderr)
