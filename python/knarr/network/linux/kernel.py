"""The kernel modules and sysctls that the node's network needs, in the network namespace of the current thread."""

import logging
import os
from pathlib import Path

from knarr.kits.system.paths import read_small
from knarr.kits.system.presence import exists
from knarr.network.linux.links import run

log = logging.getLogger("knarr.network")

MODULES = {
    "br_netfilter": "Services and network policies between pods of one node",
    "bridge": "the pod network",
    "veth": "the pod network",
    "nf_tables": "Services and network policies",
    "nf_conntrack": "Services and network policies",
    "nf_nat": "Services and masquerading",
    "vxlan": "tunnels to other nodes",
}
"""What each module is needed for. The kernel loads all but br_netfilter on demand."""
BRIDGE_FILTER = "net.bridge.bridge-nf-call-iptables"
"""Without this sysctl, the bridge forwards replies between local pods without undoing the Service's DNAT."""
IPV6_BRIDGE_FILTER = "net.bridge.bridge-nf-call-ip6tables"
SYSCTLS = {"net.ipv4.ip_forward": "1", BRIDGE_FILTER: "1"}
HINT = "install kmod and the kernel's modules, run `modprobe br_netfilter`, and check that /proc/sys is writable"
SYSCTL_DIR = Path("/proc/sys")
CONNECTION_USAGE = [SYSCTL_DIR / f"net/netfilter/nf_conntrack_{name}" for name in ("count", "max")]
# The defaults of kube-proxy.
CONNECTIONS_PER_CPU, CONNECTIONS_MIN, CONNECTIONS_MAX = 32768, 131072, 1048576


def configure() -> None:
    """Load br_netfilter and set the sysctls that differ. Raises OSError."""
    for name, value in SYSCTLS.items():
        set_sysctl(name, value)
    raise_connection_limit()


def set_sysctl(name: str, value: str) -> None:
    """Write a sysctl if it differs. Raises OSError."""
    path = sysctl_path(name)
    if name in (BRIDGE_FILTER, IPV6_BRIDGE_FILTER) and not exists(path):
        load_module("br_netfilter")
    if read_small(path).decode().strip() != value:
        path.write_text(value)
        log.info("sysctl set: name=%s value=%s", name, value)


def sysctl_path(name: str) -> Path:
    return SYSCTL_DIR.joinpath(*name.split("."))


def load_module(name: str) -> None:
    """Run modprobe. Raises OSError."""
    done = run("modprobe", name)
    if done.returncode:
        raise OSError(f"`modprobe {name}` failed: {done.stderr.strip()}")


def connection_usage() -> tuple[int, int]:
    """The number of tracked connections and their limit. The limit is 0 if there is none, or no tracking yet."""
    try:
        used, size = (int(read_small(path)) for path in CONNECTION_USAGE)
    except FileNotFoundError:
        return 0, 0
    return used, size


def raise_connection_limit() -> None:
    """Raise nf_conntrack_max, whose default can be as low as 8,192. A higher setting is kept."""
    path = sysctl_path("net.netfilter.nf_conntrack_max")
    desired = min(max(CONNECTIONS_PER_CPU * (os.cpu_count() or 1), CONNECTIONS_MIN), CONNECTIONS_MAX)
    try:
        if 0 < int(read_small(path)) < desired:
            path.write_text(str(desired))
    except OSError as error:
        # The sysctl appears with the first NAT rule, and is writable only in the initial network namespace.
        log.debug("could not raise the limit of tracked connections: error=%s", error)
