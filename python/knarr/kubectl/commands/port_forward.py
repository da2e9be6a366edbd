"""kubectl port-forward: makes ports of a pod available on this machine.

Each connection uses a WebSocket of its own, because servers of all versions support that.
"""

from __future__ import annotations

import socket
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from knarr.client.errors import ApiError, BadRequest
from knarr.client.http import HttpClient
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.remote.ports import Port, addresses, forwarded
from knarr.kubectl.remote.streams import put
from knarr.kubectl.session import Session
from knarr.kubectl.workloads.pods import lookup, pod_of, running_timeout

if TYPE_CHECKING:
    from asyncio import Future, StreamReader, StreamWriter

_PROTOCOL: Final = "v4.channel.k8s.io"
_DATA: Final = 0
_PREAMBLE_BYTES: Final = 2  # both channels begin with the number of the port
_READ_BYTES: Final = 32 << 10


class _Listener(NamedTuple):
    socket: socket.socket
    port: Port


def _port_forward(session: Session, line: Line) -> None:
    flags, words = line.flags, line.words
    if len(words) < 2:
        raise line.misused("TYPE/NAME and list of ports are required for port-forward")
    if flags.pod_running_timeout <= 0:
        raise line.misused("--pod-running-timeout must be higher than zero")
    item = lookup(session, words[0])
    pod = pod_of(session, item, flags.pod_running_timeout)
    ports = forwarded(words[1:], item.object, pod.object)
    phase = pod.object["status"].get("phase")
    if phase != "Running":
        raise CommandError(f"unable to forward port because pod is not running. Current status={phase}")
    where = addresses(flags.address)
    path = pod.place.path("portforward")
    try:
        session.get(path)
    except BadRequest:
        pass  # the server asks for a WebSocket, so the user is allowed to open one
    except ApiError as error:
        raise CommandError(f"error upgrading connection: {error}") from None
    listeners = _listen_on_all(session, ports, where)
    import asyncio

    try:
        asyncio.run(_serve(session, path, listeners))
    except KeyboardInterrupt:
        return  # the usual end


# ---- listening ----


def _listen_on_all(session: Session, ports: list[Port], where: dict[str, bool]) -> list[_Listener]:
    """where: addresses, and whether the address must work. Of the others, one is enough."""
    listeners: list[_Listener] = []
    for wanted in ports:
        port, errors, found = wanted, dict[str, str](), list[_Listener]()
        for address in where:
            try:
                listener = _listen(address, port.local)
            except OSError as error:
                family = "tcp6" if ":" in address else "tcp4"
                why = f"bind: {(error.strerror or str(error)).lower()}"
                errors[address] = (
                    f"unable to create listener: Error listen {family} {_pair(address, port.local)}: {why}"
                )
                continue
            port = Port(listener.getsockname()[1], port.remote)
            put(f"Forwarding from {_pair(address, port.local)} -> {port.remote}\n".encode())
            found.append(_Listener(listener, port))
        if any(where[address] for address in errors) or (errors and not found):
            why = f"Listeners failed to create with the following errors: [{' '.join(errors.values())}]"
            session.warn(f"Unable to listen on port {port.local}: {why}")
        else:
            listeners += found
    if not listeners:
        listed = " ".join(f"{{{port.local} {port.remote}}}" for port in ports)
        raise CommandError(f"unable to listen on any of the requested ports: [{listed}]")
    return listeners


def _listen(address: str, port: int) -> socket.socket:
    listener = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if listener.family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.bind((address, port))
        listener.listen()
    except OSError:
        listener.close()
        raise
    return listener


def _pair(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


# ---- connections ----


async def _serve(session: Session, path: str, listeners: list[_Listener]) -> None:
    """Runs until a connection to the pod fails."""
    import asyncio

    lost: Future[None] = asyncio.get_running_loop().create_future()

    async def handle(port: Port, reader: StreamReader, writer: StreamWriter) -> None:
        put(f"Handling connection for {port.local}\n".encode())
        try:
            error = await _carry(http, f"{path}?ports={port.remote}", reader, writer)
        except ApiError as failure:
            error = str(failure)
        writer.close()
        if error and not lost.done():
            session.warn(f"an error occurred forwarding {port.local} -> {port.remote}: {error}")
            lost.set_exception(CommandError("lost connection to pod"))

    async with session.client() as http:
        for listener, port in listeners:
            await asyncio.start_server(partial(handle, port), sock=listener)
        await lost


async def _carry(http: HttpClient, path: str, reader: StreamReader, writer: StreamWriter) -> str:
    """Carry one connection to its end. Returns the node's reason if it could not connect. Raises ApiError."""
    import asyncio

    channels = await http.wire.do(http.transport.socket, path, _PROTOCOL)
    up = asyncio.ensure_future(_send(http, channels, reader))
    down = asyncio.ensure_future(_receive(http, channels, writer))
    try:
        await asyncio.wait((up, down), return_when=asyncio.FIRST_COMPLETED)
        return down.result() if down.done() else ""
    finally:
        up.cancel()
        down.cancel()
        await http.wire.do(channels.close)


async def _send(http: HttpClient, channels: Any, reader: StreamReader) -> None:
    """Returns when the connection breaks on either side."""
    import asyncio

    try:
        while data := await reader.read(_READ_BYTES):
            await http.wire.do(channels.send, _DATA, data)
    except (ApiError, OSError):
        return
    # This side has finished sending; the other may continue.
    await asyncio.Event().wait()


async def _receive(http: HttpClient, channels: Any, writer: StreamWriter) -> str:
    begun = set[int]()
    try:
        while (message := await http.wire.do(channels.next)) is not None:
            channel, data = message
            if channel not in begun:
                begun.add(channel)
                data = data[_PREAMBLE_BYTES:]
            if channel != _DATA and data:
                return str(data, errors="replace")
            if channel == _DATA:
                writer.write(data)
                await writer.drain()
    except (ApiError, OSError):
        return ""
    return ""


COMMAND = Command(
    usage="TYPE/NAME [LOCAL:]REMOTE... [flags]",
    help="Make ports of a pod available on this machine. Without a number before the colon, any free port is used.",
    run=_port_forward,
    flags=(
        Flag("address", "The addresses to listen on: IP addresses, or localhost.", ("localhost",), commas=True),
        running_timeout(60.0),
    ),
)
