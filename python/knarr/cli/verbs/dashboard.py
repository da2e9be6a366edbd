"""knarr dashboard: serves a read-only web page about a cluster."""

import os
lazy import asyncio
lazy import gc
lazy import signal
lazy from contextlib import AsyncExitStack

import click

from knarr.cli.global_flags import connection_flags, open_connection
from knarr.cluster.refusal import Refusal
from knarr.kits.text.printing import echo
lazy from knarr.cli.role import GC_THRESHOLDS
lazy from knarr.client.http import HttpClient
lazy from knarr.client.kubeconfig import ConfigError, Connection
lazy from knarr.dashboard.server import serve


@click.command()
@connection_flags
@click.option("-p", "--port", type=click.IntRange(0, 65535), default=8002, show_default=True, help="0: any free port.")
def command(port: int) -> None:
    """Serve a read-only web page about the cluster on 127.0.0.1, with your own rights, until interrupted.

    Open the URL that it prints. Whoever has that URL and can reach the port can read what you can."""
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        asyncio.run(_serve(open_connection(), port))
    except ConfigError as error:
        raise Refusal(str(error)) from None


async def _serve(connection: Connection, port: int) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with HttpClient(connection, user_agent="knarr-dashboard") as http, AsyncExitStack() as stack:
        try:
            url = await stack.enter_async_context(serve(http, port))
        except OSError as error:
            reason = os.strerror(error.errno) if error.errno else str(error)
            raise Refusal(f"cannot listen on port {port}: {reason}", "choose another one with --port") from None
        echo(f"The dashboard of {connection.servers[0]} runs until you press Ctrl-C. Open:", err=True)
        echo(url)
        await stop.wait()
