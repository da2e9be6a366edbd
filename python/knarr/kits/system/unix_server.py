"""Serves on a Unix socket that was bound using a path from `short_socket_path`."""

import asyncio
import socket
from collections.abc import Awaitable, Callable

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None] | None]


async def start_unix_server(handler: Handler, listener: socket.socket) -> asyncio.Server:
    """Serve on a bound socket.

    asyncio's cleanup is turned off: it would remove the socket by the temporary path that was used to bind it, and that
    path is no longer valid by then.
    """
    return await asyncio.start_unix_server(handler, sock=listener, cleanup_socket=False)
