"""Tests the DNS settings of a running pod. Queries go only to the cluster's DNS server and to those of the host.
All functions block."""

import os
import re
import stat
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from knarr.conventions.container_troubles import State, Trouble
from knarr.network.dns import PORT
from knarr.network.dns_upstreams import NOERROR, SERVFAIL, TYPE_A, Response, query

from ..pods.podspec import NodeFacts, dns, parse_resolv_conf
from .container_mounts import RunningContainer, open_in_root

if TYPE_CHECKING:
    from ..pods import v1

OUTSIDE_NAME: Final = "example.com"
RESPONSE_SECONDS: Final = 0.7
CACHE_SECONDS: Final = 120.0
_FILE_BYTES_MAX: Final = 1 << 16
_NAMES_MAX: Final = 10  # the most names per container
_SEARCHES_MAX: Final = 8  # the most searches per pod
_DOMAINS_MAX: Final = 256  # the most domains in the cache
_LABEL: Final = "[a-z0-9][-a-z0-9]{0,62}"
_DOMAIN: Final = re.compile(r"([-\w]{1,63}\.){0,10}[-\w]{1,63}", re.ASCII)
_HOST: Final = rf"(?P<host>[a-z][-a-z0-9]{{0,62}}(\.{_LABEL}){{0,6}})"
#: Matches a host name in a URL, before a port, or as the value of a variable or option whose name suggests a host.
_ADDRESSES: Final = (
    re.compile(rf"://([^/@\s]{{0,200}}@)?{_HOST}(?![-\w.@]|:[^/\s]{{0,200}}@)"),
    re.compile(rf"(^|[=,\s]){_HOST}:\d{{2,5}}(?=$|[,/\s])"),
    re.compile(rf"(?i:host|hostname|addr|address|server|endpoint)={_HOST}($|\s)"),
    re.compile(rf"(^|[=,\s])(?=[-a-z0-9.]{{1,200}}\.svc\b){_HOST}($|[,\s])"),
)


def _resolve(server: str, name: str) -> Response | None:
    return query((server, PORT), name, TYPE_A, RESPONSE_SECONDS)


class SearchDomains:
    """Remembers for a while which search domains have a wildcard. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._states: dict[str, tuple[float, State | None]] = {}

    def find_wildcard(self, container: RunningContainer, node: NodeFacts) -> Trouble | None:
        """Find a search domain with a wildcard.

        A pod keeps the search domains with which it has started, so this reads the pod's own resolv.conf.
        """
        servers, searches, options = parse_resolv_conf(_read_etc_file(container, "resolv.conf"))
        searches_first = any(re.fullmatch(r"ndots:([2-9]|\d\d)", each) for each in options)
        if not searches_first or not servers or servers[0] not in node.cluster_dns:
            return None
        outside = (each for each in searches if not f".{each}".endswith(f".{node.cluster_domain}"))
        for domain in islice(filter(_DOMAIN.fullmatch, outside), _SEARCHES_MAX):
            if state := self._state_of(domain, servers[0]):
                return Trouble(state, detail=domain)
        return None

    def _state_of(self, domain: str, server: str) -> State | None:
        with self._lock:
            tried, state = self._states.get(domain, (None, None))
            if tried is not None and time.monotonic() - tried < CACHE_SECONDS:
                return state
        response = _resolve(server, f"{OUTSIDE_NAME}.{domain}")
        if response and response.code == NOERROR:
            state = "wildcard-search" if response.records else "empty-wildcard-search"
        elif response and response.code != SERVFAIL:  # SERVFAIL proves nothing, so keep the last state.
            state = None
        with self._lock:
            if len(self._states) >= _DOMAINS_MAX:
                self._states.clear()
            self._states[domain] = (time.monotonic(), state)
        return state


def find_unresolved_service(pod: v1.Pod, node: NodeFacts, containers: Sequence[RunningContainer]) -> Trouble | None:
    """Find a Service that the pod cannot resolve because the pod uses the host's DNS servers.

    Only Services that appear in the pod's arguments or variables are checked. The trouble's detail is NAME.NAMESPACE.
    """
    spec = pod["spec"]
    if not node.cluster_dns or spec.get("dnsPolicy") == "None" or (spec.get("dnsConfig") or {}).get("nameservers"):
        return None
    is_cluster_first = (spec.get("dnsPolicy") or "ClusterFirst") == "ClusterFirst" and not spec.get("hostNetwork")
    if is_cluster_first or spec.get("dnsPolicy") == "ClusterFirstWithHostNet":
        return None
    servers, searches, _ = dns(pod, node)
    for container in containers:
        known = _read_etc_file(container, "hosts").split()
        for host in islice((each for each in hosts_in(_read_arguments(container)) if each not in known), _NAMES_MAX):
            service = service_of(host, pod["metadata"]["namespace"], node.cluster_domain)
            if not service or not _has_address(node.cluster_dns[0], [f"{service}.svc.{node.cluster_domain}"]):
                continue
            domains = islice(filter(_DOMAIN.fullmatch, searches), _SEARCHES_MAX)
            if not servers or not _has_address(servers[0], [host, *(f"{host}.{each}" for each in domains)]):
                return Trouble("no-cluster-dns", container.name, detail=service)
    return None


def hosts_in(words: Iterable[str]) -> list[str]:
    """The host names in a process's arguments and variables. Each variable is a word of the form NAME=VALUE."""
    found = (match["host"] for word in words for pattern in _ADDRESSES for match in pattern.finditer(word))
    return list(dict.fromkeys(found))


def service_of(host: str, namespace: str, cluster_domain: str) -> str:
    """NAME.NAMESPACE, if the host can be a Service's name; otherwise ""."""
    name = host.removesuffix(f".svc.{cluster_domain}").removesuffix(".svc")
    labels = name.split(".")
    if len(labels) == 1:
        return f"{name}.{namespace}"
    return ".".join(labels[-2:]) if len(labels) == 2 or name != host else ""


def _has_address(server: str, names: Iterable[str]) -> bool:
    for name in names:
        if (response := _resolve(server, name)) is None:
            return False
        if response.records:
            return True
    return False


def _read_arguments(container: RunningContainer) -> list[str]:
    """The first process's arguments and variables. Unlike the spec, they include values from Secrets and ConfigMaps."""
    words = []
    for name in ("cmdline", "environ"):
        with suppress(PermissionError), Path(container.processes[0], name).open("rb") as file:
            words += file.read(_FILE_BYTES_MAX).decode(errors="replace").split("\0")
    return [each for each in words if not each.startswith("HOSTNAME=")]


def _read_etc_file(container: RunningContainer, name: str) -> str:
    """A file of /etc; "" if the container has put something else in its place."""
    with suppress(OSError), open_in_root(container.processes[0] / "root", "/etc") as (directory, _):
        handle = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
        try:
            if stat.S_ISREG(os.fstat(handle).st_mode):  # Even opening a device or a pipe has side effects.
                with open(f"/proc/self/fd/{handle}", "rb") as file:
                    return file.read(_FILE_BYTES_MAX).decode(errors="replace")
        finally:
            os.close(handle)
    return ""
