"""kubectl port-forward: makes ports of a pod available on this machine."""

import os
import socket
from contextlib import suppress
from functools import partial
from queue import SimpleQueue

from knarr.client.containers.forward import Forwarder, check_access, listen
from knarr.client.errors import ApiError
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, as_command_error
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.remote.ports import PortMapping, parse_listen_addresses, parse_ports
from knarr.kubectl.remote.streams import write_unbuffered
from knarr.kubectl.session import Session
from knarr.kubectl.workloads.pods import fetch_by_name, pod_of, running_timeout_flag

_Listener = tuple[socket.socket, PortMapping]


def _port_forward(session: Session, line: Line) -> None:
    flags, words = line.flags, line.words
    if len(words) < 2:
        raise line.usage_error("TYPE/NAME and list of ports are required for port-forward")
    if flags.pod_running_timeout <= 0:
        raise line.usage_error("--pod-running-timeout must be higher than zero")
    item = fetch_by_name(session, words[0])
    pod = pod_of(session, item, flags.pod_running_timeout)
    ports = parse_ports(words[1:], item.object, pod.object)
    phase = pod.object["status"].get("phase")
    if phase != "Running":
        raise CommandError(f"unable to forward port because pod is not running. Current status={phase}")
    where = parse_listen_addresses(flags.address)
    path = pod.place.path("portforward")
    with as_command_error(ApiError, "error upgrading connection: "):
        session.finish(check_access(session.http, path))
    errors = SimpleQueue[str]()

    def fail(port: PortMapping, reason: str) -> None:
        errors.put(f"an error occurred forwarding {port.local} -> {port.remote}: {reason}")

    with suppress(KeyboardInterrupt):  # Ctrl-C is the normal way to stop
        for listener, port in _listen_on_all(session, ports, where):
            announce = partial(write_unbuffered, f"Handling connection for {port.local}\n".encode())
            Forwarder(session.http, path, port.remote, listener, announce, partial(fail, port))
        session.warn(errors.get())
        raise CommandError("lost connection to pod")


def _listen_on_all(session: Session, ports: list[PortMapping], where: dict[str, bool]) -> list[_Listener]:
    """Listen on each port at all addresses. `where` maps each address to whether it is required.

    A port fails if a required address cannot be bound, or if no address can.
    """
    listeners: list[_Listener] = []
    for wanted in ports:
        port, errors, found = wanted, dict[str, str](), list[_Listener]()
        for address in where:
            try:
                listener = listen(address, port.local)
            except OSError as error:
                family = "tcp6" if ":" in address else "tcp4"
                why = f"bind: {os.strerror(error.errno or 0).lower()}"
                errors[address] = (
                    f"unable to create listener: Error listen {family} {_join_host_port(address, port.local)}: {why}"
                )
                continue
            port = PortMapping(listener.getsockname()[1], port.remote)
            write_unbuffered(f"Forwarding from {_join_host_port(address, port.local)} -> {port.remote}\n".encode())
            found.append((listener, port))
        if any(where[address] for address in errors) or (errors and not found):
            why = f"Listeners failed to create with the following errors: [{' '.join(errors.values())}]"
            session.warn(f"Unable to listen on port {port.local}: {why}")
        else:
            listeners += found
    if not listeners:
        listed = " ".join(f"{{{port.local} {port.remote}}}" for port in ports)
        raise CommandError(f"unable to listen on any of the requested ports: [{listed}]")
    return listeners


def _join_host_port(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


COMMAND = Command(
    usage="TYPE/NAME [LOCAL:]REMOTE... [flags]",
    help="Make ports of a pod available on this machine. Without a number before the colon, any free port is used.",
    run=_port_forward,
    flags=(
        Flag("address", "The addresses to listen on: IP addresses, or localhost.", ("localhost",), commas=True),
        running_timeout_flag(60.0),
    ),
)
