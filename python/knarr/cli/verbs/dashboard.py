"""knarr dashboard: serves a read-only web page about a cluster."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import click

from knarr.cluster.refusal import Refusal

if TYPE_CHECKING:
    from knarr.client.kubeconfig import Connection


@click.command()
@click.option("--kubeconfig", metavar="FILE", help="The cluster and the user.  [default: as for kubectl]")
@click.option("--context", "context_name", metavar="NAME", help="The context of the kubeconfig to use.")
@click.option("-p", "--port", type=click.IntRange(0, 65535), default=8002, show_default=True, help="0: any free port.")
def command(kubeconfig: str | None, context_name: str | None, port: int) -> None:
    """Serve a read-only web page about the cluster on 127.0.0.1, with your own rights, until interrupted.

    Open the URL that it prints. Whoever has that URL and can reach the port can read what you can."""
    import asyncio
    import gc

    from knarr.cli.role import GC_THRESHOLDS
    from knarr.client.kubeconfig import ConfigError

    gc.set_threshold(*GC_THRESHOLDS)
    try:
        asyncio.run(_serve(_connection(kubeconfig, context_name or ""), port))
    except ConfigError as error:
        raise Refusal(str(error)) from None


def _connection(kubeconfig: str | None, context_name: str) -> Connection:
    """Connect like kubectl's commands: without a kubeconfig, use the cluster on this host."""
    from knarr.cli.client_setup import local_kubeconfig
    from knarr.client.kubeconfig import NoKubeconfigError, connect

    try:
        return connect(kubeconfig, context_name)
    except NoKubeconfigError:
        if not (local := local_kubeconfig()).exists():
            raise
        return connect(local)


async def _serve(connection: Connection, port: int) -> None:
    import asyncio
    import signal
    from contextlib import AsyncExitStack

    from knarr.client.http import HttpClient
    from knarr.dashboard.server import serve

    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with HttpClient(connection, user_agent="knarr-dashboard") as http, AsyncExitStack() as stack:
        try:
            url = await stack.enter_async_context(serve(http, port))
        except OSError as error:
            reason = os.strerror(error.errno) if error.errno else str(error)
            raise Refusal(f"cannot listen on port {port}: {reason}", "choose another one with --port") from None
        click.echo(f"The dashboard of {connection.servers[0]} runs until you press Ctrl-C. Open:", err=True)
        click.echo(url)
        await stop.wait()
