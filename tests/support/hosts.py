"""Hosts as network namespaces on one bridge, each with a cluster of real containers. Commands enter them with
`nsenter --net`.

`Traces` records what a running cluster has outside of its data directory, and reports afterwards what is still
there.
"""

import hashlib
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from ipaddress import IPv6Address
from pathlib import Path

lazy from knarr.agent import AgentConfig
lazy from knarr.agent.daemons.containerd import Containerd
lazy from knarr.kits.system.paths import short_id

from tests.support.clusters import COMMAND_SECONDS, KNARR, Cluster, Done, confirmed, run
from tests.support.forked_commands import SET_HOSTNAME

CGROUPS = Path("/sys/fs/cgroup")
RUN_DIRS = ("/run", "/var/run", "/tmp", "/var/tmp", "/var/lib", "/var/lib/cni", "/var/lib/cni/results", "/dev/shm")
SHIM_SOCKETS = Path("/run/containerd/s")


@dataclass
class HostCluster(Cluster):
    """A cluster whose commands run in a network namespace. hostname: what they see, if not the machine's.
    mounts: the file of a mount namespace that they enter too."""

    namespace: str = ""
    hostname: str = ""
    mounts: str = ""

    @property
    def prefix(self) -> tuple[str, ...]:
        mounts = (f"--mount={self.mounts}",) if self.mounts else ()
        network = ("nsenter", f"--net=/run/netns/{self.namespace}", *mounts) if self.namespace else ()
        return (*network, "unshare", "--uts", "sh", "-c", SET_HOSTNAME, self.hostname) if self.hostname else network

    def up(self, timeout: float = COMMAND_SECONDS) -> Done:
        return run(
            *self.prefix, KNARR, "up", "--detach", "--data-dir", self.data_dir, "--node-ip", self.address,
            "--port", str(self.port), "--runtime", self.runtime, "--node-name", self.node, *self.flags,
            timeout=timeout,
        )  # fmt: skip

    def down(self, *flags: str) -> Done:
        return run(*self.prefix, KNARR, "down", "--data-dir", self.data_dir, *confirmed(flags))

    def knarr(self, *arguments: str | Path) -> Done:
        """Run another command on this host."""
        return run(*self.prefix, KNARR, *arguments, "--data-dir", self.data_dir)

    def status(self) -> dict[str, object]:
        done = run(*self.prefix, KNARR, "status", "-o", "json", "--data-dir", self.data_dir)
        assert done.out, done.err
        found: dict[str, object] = json.loads(done.out)
        return found

    def kubectl(self, *arguments: str, stdin: str | None = None, timeout: float = COMMAND_SECONDS) -> Done:
        return run(
            *self.prefix, self.program, *arguments, stdin=stdin, timeout=timeout,
            KUBECONFIG=str(self.kubeconfig), HOME=str(self.data_dir / "home"),
        )  # fmt: skip

    @property
    def socket(self) -> str:
        config = AgentConfig(
            kubeconfig=self.kubeconfig, node_name=self.node, node_ip=self.address, data_dir=self.data_dir
        )
        return Containerd(config).endpoint.removeprefix("unix://")

    def tasks(self) -> dict[str, int]:
        """The processes in this cluster's containerd, including sandboxes: id to pid."""
        done = run("ctr", "--address", self.socket, "--namespace", "k8s.io", "tasks", "list")
        assert done.code == 0, done.err
        rows = [line.split() for line in done.out.splitlines()[1:]]
        return {row[0]: int(row[1]) for row in rows if row[2] == "RUNNING"}


def ipv6_of(address: str) -> str:
    """The IPv6 address beside this IPv4 one, on a host or a router with `ipv6=True`. Its subnet is a /64."""
    _, site, subnet, host = address.split(".")
    return str(IPv6Address(f"fd6b:{site}:{subnet}::{host}"))


def add_ipv6(namespace: str, link: str, address: str, router: str = "") -> None:
    """Give a link the IPv6 address beside this IPv4 one. router: the IPv4 address of its default router."""
    inside = ("-n", namespace) if namespace else ()
    ip(*inside, "address", "add", f"{ipv6_of(address)}/64", "dev", link, "nodad")
    # Forwarded packets need a link-local address to find a neighbour, and the link's own is not usable for a second.
    ip(*inside, "address", "add", f"fe80::{address.rpartition('.')[2]}/64", "dev", link, "nodad")
    if router:
        ip(*inside, "-6", "route", "add", "default", "via", ipv6_of(router))


@contextmanager
def hosts(count: int, ipv6: bool = False) -> Iterator[list[tuple[str, str]]]:
    """`count` network namespaces as hosts on one bridge: (name, address) each. See also `ipv6_of`."""
    # Only one process can create the first namespace, which reserves the number until it is deleted.
    number = next(n for n in range(os.getpid() % 100, 250) if run("ip", "netns", "add", f"kn{n}-0").code == 0)
    bridge, net = f"br-kn{number}", f"10.213.{number}"
    made: list[tuple[str, str]] = []
    try:
        ip("link", "add", bridge, "type", "bridge")
        ip("address", "add", f"{net}.1/24", "dev", bridge)
        ip("link", "set", bridge, "up")
        if ipv6:
            add_ipv6("", bridge, f"{net}.1")
        for i in range(count):
            name, far = f"kn{number}-{i}", f"vkn{number}-{i}"
            if i:
                ip("netns", "add", name)
            made.append((name, f"{net}.{10 + i}"))
            reset_sysctls(name)
            ip("link", "add", far, "type", "veth", "peer", "name", "eth0", "netns", name)
            ip("link", "set", far, "master", bridge, "up")
            ip("-n", name, "address", "add", f"{net}.{10 + i}/24", "dev", "eth0")
            ip("-n", name, "link", "set", "lo", "up")
            ip("-n", name, "link", "set", "eth0", "up")
            ip("-n", name, "route", "add", "default", "via", f"{net}.1")
            if ipv6:
                add_ipv6(name, "eth0", f"{net}.{10 + i}", router=f"{net}.1")
        yield made
    finally:
        run("ip", "link", "delete", bridge)
        for i in reversed(range(count)):
            run("ip", "link", "delete", f"vkn{number}-{i}")  # the kernel would remove it later, after the namespace
            run("ip", "netns", "delete", f"kn{number}-{i}")


@contextmanager
def routed(host: str, others: list[str], nat: bool = False, ipv6: bool = False) -> Iterator[str]:
    """Move a host behind a router and return its new address. The shared bridge is on the router's far side."""
    router, net = f"{host}-r", "10.214.7"
    ip("netns", "add", router)
    try:
        bridge = json.loads(run("ip", "-n", others[0], "-j", "route", "show", "default").out)[0]["gateway"]
        side = f"{bridge.rpartition('.')[0]}.200"
        ip("-n", host, "link", "set", "eth0", "netns", router)
        ip("-n", router, "address", "flush", "dev", "eth0")
        ip("-n", router, "address", "add", f"{side}/24", "dev", "eth0")
        ip("-n", router, "link", "set", "eth0", "up")
        ip("link", "add", "eth0", "netns", host, "type", "veth", "peer", "name", "eth1", "netns", router)
        for namespace, name, address in ((host, "eth0", f"{net}.2"), (router, "eth1", f"{net}.1")):
            ip("-n", namespace, "address", "add", f"{address}/24", "dev", name)
            ip("-n", namespace, "link", "set", name, "up")
        ip("-n", host, "route", "add", "default", "via", f"{net}.1")
        run("ip", "netns", "exec", router, "sysctl", "-qw", "net.ipv4.ip_forward=1")
        if nat:
            ip("netns", "exec", router, "iptables", "-t", "nat", "-A", "POSTROUTING", "-o", "eth0", "-j", "MASQUERADE")
        for other in () if nat else others:
            ip("-n", other, "route", "add", f"{net}.0/24", "via", side)
        if ipv6:
            add_ipv6(router, "eth0", side)
            add_ipv6(router, "eth1", f"{net}.1")
            add_ipv6(host, "eth0", f"{net}.2", router=f"{net}.1")
            ip("netns", "exec", router, "sysctl", "-qw", "net.ipv6.conf.all.forwarding=1")
            for other in others:
                ip("-n", other, "-6", "route", "add", f"{ipv6_of(f'{net}.0')}/64", "via", ipv6_of(side))
        yield f"{net}.2"
    finally:
        run("ip", "netns", "delete", router)


def reset_sysctls(namespace: str) -> None:
    """Start like a stock kernel, which neither forwards packets nor filters bridged ones."""
    filters = (f"net.bridge.bridge-nf-call-{each}=0" for each in ("iptables", "ip6tables"))
    settings = ("net.ipv4.ip_forward=0", "net.ipv6.conf.all.forwarding=0", *filters)
    ip("netns", "exec", namespace, "sysctl", "--ignore", "--write", *settings)


def ip(*arguments: str) -> str:
    return subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True).stdout


@dataclass
class Traces:
    """What a cluster leaves on the machine. Create this before `up`, call `note` while pods run, and `left` after `down
    --purge`."""

    cluster: HostCluster
    network: str = ""
    entries: set[str] = field(default_factory=set)
    names: set[str] = field(default_factory=set)
    sockets: set[str] = field(default_factory=set)
    namespaces: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.network, self.entries = self.network_now(), entries_now()

    def network_now(self) -> str:
        """Links, addresses, nftables and iptables of the host's network namespace."""
        prefix = self.cluster.prefix
        links = [link["ifname"] for link in json.loads(run(*prefix, "ip", "-j", "link").out)]
        routes = (("ip", "-4", "route"), ("ip", "-6", "route", "show", "table", "all", "proto", "107"))
        commands = (("nft", "list", "ruleset"), *routes, ("iptables-save",), ("ip6tables-save",))
        return "\n".join([*sorted(links), *(run(*prefix, *command).out for command in commands)])

    def note(self) -> None:
        """Remember containers, their network namespaces and this node's name for cgroups."""
        tasks = self.cluster.tasks()
        self.names |= {*tasks, f"knarr-{short_id(str(self.cluster.data_dir.resolve()), self.cluster.node)}"}
        if (folder := Path(self.cluster.socket).parent) == Path("/run", folder.name):
            self.names.add(folder.name)
        shims = (hashlib.sha256(f"{self.cluster.socket}/k8s.io/{task}".encode()).hexdigest() for task in tasks)
        self.sockets |= {name for name in shims if (SHIM_SOCKETS / name).exists()}
        assert self.sockets, "sandboxes without the socket of a shim"
        inodes = {os.stat(f"/proc/{pid}/ns/net").st_ino for pid in tasks.values()}
        for path in Path("/run/netns").iterdir():
            with suppress(FileNotFoundError):  # Other tests remove theirs meanwhile.
                if path.stat().st_ino in inodes:
                    self.namespaces.add(path.name)
        self.namespaces.discard(self.cluster.namespace)
        assert self.namespaces, "pods without a network namespace of their own"

    def left(self) -> list[str]:
        """Everything that still exists, with its type."""
        found = [f"process {each}" for each in processes_of(self.cluster.data_dir)]
        mounts = Path("/proc/self/mountinfo").read_text().splitlines()
        wanted = (str(self.cluster.data_dir), *self.names)
        found += [f"mount {line}" for line in mounts if any(name in line for name in wanted)]
        found += [f"netns {name}" for name in self.namespaces if Path("/run/netns", name).exists()]
        if self.network_now() != self.network:
            found.append(f"network {self.network_now()}")
        for base, folders, _ in os.walk(CGROUPS):
            found += [f"cgroup {base}/{name}" for name in folders if name in self.names]
        new = entries_now() - self.entries
        found += [f"file {name}" for name in sorted(new) if any(each in name for each in self.names)]
        found += [f"socket {name}" for name in sorted(self.sockets) if (SHIM_SOCKETS / name).exists()]
        if self.cluster.data_dir.exists():
            found.append(f"data {self.cluster.data_dir}")
        return found


def processes_of(data_dir: Path) -> list[str]:
    """Processes that have the data directory in their command line."""
    found = []
    for entry in Path("/proc").iterdir():
        try:
            command = (entry / "cmdline").read_bytes() if entry.name.isdigit() else b""
        except OSError:
            continue
        if os.fsencode(data_dir) + b"\0" in command or os.fsencode(data_dir) + b"/" in command:
            found.append(f"{entry.name} {command!r}")
    return found


def entries_now() -> set[str]:
    return {str(path) for folder in RUN_DIRS if Path(folder).is_dir() for path in Path(folder).iterdir()}
