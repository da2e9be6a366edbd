"""Checks that the ports of this host are free, and finds out who uses them."""

import errno
import ipaddress
import os
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from knarr.agent import AgentConfig
from knarr.checks.host import Host
from knarr.checks.result import Result, fatal, ok, warning
from knarr.client.local_cluster import belongs_to_root
from knarr.cluster.config import Config, bracket_ipv6
from knarr.cluster.supervision.processes import role_process
from knarr.network.linux.links import read_ip_json
from knarr.network.pod_routes.routes import TUNNEL, VXLAN_PORT

SSH_PORT = 22
HEALTHZ_PORT = 10248
SECOND_AGENT_PORT = 10251
TCP_LISTEN = "0A"  # The state of a listening socket in /proc/net/tcp.


def check_role_ports(config: Config, _host: Host) -> Iterator[Result]:
    """Check that the ports of the stopped roles are free."""
    other_port = "choose another with --port"
    if config.port == AgentConfig.port:
        yield fatal(f"--port {config.port} is the node's own port", other_port)
        return
    fixes = {}
    if config.master and role_process(config, "server") is None:
        for endpoint in ((config.node_ip, config.port), ("127.0.0.1", config.port), (config.node_ip, config.port + 1)):
            fixes[endpoint] = other_port
    if role_process(config, "agent") is None:
        fixes[config.node_ip, agent_port(config)] = "stop it, or give this node another address with --node-ip"
        fixes[config.forwarder_host, config.forwarder_port] = other_port
    # Report only one problem for each distinct fix.
    problems = {found.fix: found for endpoint, fix in reversed(fixes.items()) if (found := bind_error(*endpoint, fix))}
    yield from problems.values() or [ok("no other program uses the cluster's ports")]


def agent_port(config: Config) -> int:
    """The port of the node's API. Clients read it from the Node.

    A real node also listens at 127.0.0.1. So while a real node runs, a hollow node at 127.0.0.1 uses another port.
    """
    if not config.real and config.node_ip == "127.0.0.1" and listener_inodes(config.node_ip, HEALTHZ_PORT):
        return SECOND_AGENT_PORT
    return AgentConfig.port


def bind_error(address: str, port: int, fix: str) -> Result | None:
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address, port))
        except OSError as cause:
            where = f"{bracket_ipv6(address)}:{port}"
            if cause.errno == errno.EADDRINUSE:
                if belongs_to_root():
                    fix = f"root has a cluster on this host; use sudo if you mean that one. Otherwise {fix}"
                return fatal(f"{where} is in use{describe_listener(address, port)}", fix)
            if cause.errno == errno.EADDRNOTAVAIL:
                fix = "name one of this host's addresses with --node-ip, or use --node-ip auto"
                return fatal(f"{address} is not an address of this host", fix)
            return fatal(f"{where} cannot be opened: {cause.strerror}", fix)
    return None


def check_node_ports(config: Config, _host: Host) -> Iterator[Result]:
    first, last = config.node_ports
    vital = (SSH_PORT, config.port, config.port + 1, AgentConfig.port)
    if inside := [str(port) for port in vital if first <= port <= last]:
        yield warning(
            f"a Service could take over this host's port {', '.join(inside)}, which is in the NodePort range",
            "choose another --service-node-port-range",
        )


def check_tunnel_port(config: Config, _host: Host) -> Iterator[Result]:
    if config.cri is not None or "pod-network" in config.disable:
        return
    if any(each.get("ifname") == TUNNEL for each in read_ip_json("link", "show")):
        return
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((config.node_ip, VXLAN_PORT))
        except OSError as cause:
            if cause.errno == errno.EADDRINUSE:
                yield warning(
                    f"UDP port {VXLAN_PORT} is in use, so tunnels to other nodes may fail",
                    f"remove what `ip -d link show type vxlan` or `ss -ulpn sport {VXLAN_PORT}` shows",
                )
            elif cause.errno != errno.EADDRNOTAVAIL:  # The check `ports` reports a lost address.
                raise


def describe_listener(address: str, port: int) -> str:
    """Name the process that listens on a port, as ` by NAME (pid N)`; "" if it is unknown."""
    inodes = listener_inodes(address, port)
    for entry in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            if any(os.readlink(f"/proc/{entry}/fd/{fd}") in inodes for fd in os.listdir(f"/proc/{entry}/fd")):
                return f" by {process_name(entry)} (pid {entry})"
    return ""


def process_name(pid: str) -> str:
    """The name of a process; for a script, the script and its first argument: `knarr server`. Raises OSError."""
    words = Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1]
    if len(words) > 1 and os.path.basename(words[0]).startswith("python") and not words[1].startswith("-"):
        return " ".join([os.path.basename(words[1]), *words[2:3]])
    return Path(f"/proc/{pid}/comm").read_text().strip()


def listener_inodes(address: str, port: int) -> set[str]:
    """The sockets that listen on this port, at this address or at all addresses. Each is given as `socket:[INODE]`.

    The kernel lists addresses as hexadecimal 32-bit words in the machine's byte order. Source: proc_net_tcp.
    """
    packed = ipaddress.ip_address(address).packed
    words = "".join(
        packed[at : at + 4][:: 1 if sys.byteorder == "big" else -1].hex() for at in range(0, len(packed), 4)
    )
    inodes = set()
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        try:
            rows = [line.split() for line in Path(table).read_text().splitlines()[1:]]
        except OSError:
            continue
        for fields in rows:
            local, _, number = fields[1].rpartition(":")
            # Compare only the end, because an IPv6 socket may have an IPv4-mapped address.
            is_bound_here = not local.strip("0") or local.endswith(words.upper())
            if fields[3] == TCP_LISTEN and int(number, 16) == port and is_bound_here:
                inodes.add(f"socket:[{fields[9]}]")
    return inodes
