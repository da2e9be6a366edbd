"""Resource usage of nodes and pods, read from `/metrics/resource` of each node's agent (port 10250).

Nodes are only read when a client requests their metrics, and not again while the metrics are fresh. If only a few nodes
must be read, the request waits for them. If there are many, they are read in the background, and requests get the
previous metrics meanwhile. No request waits for a node that was slow or failed to respond within the last minute. Such
a node is read in the background, with a longer timeout.

CPU usage is the difference between a new sample and the previous one. If there is no recent previous sample, a second
sample is taken one second later.

Hollow nodes are not read. Their pods use what the annotations `knarr.dev/cpu` and `knarr.dev/memory` say, by default 1m
and 8Mi per container.
"""

import errno
import logging
import re
import socket
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple
lazy import http.client
lazy import ssl

from knarr.codec import Quantity, QuantityError
from knarr.conventions.node_address import node_address
from knarr.kits.objects import Object
lazy from knarr.kits.crypto.tls import client_context  # loads OpenSSL

log = logging.getLogger(__name__)

Container = tuple[str, str, str]  # Namespace, pod and name; all are empty for the node itself.

CPU_ANNOTATION: Final = "knarr.dev/cpu"
MEMORY_ANNOTATION: Final = "knarr.dev/memory"
_HOLLOW_DEFAULTS: Final = {CPU_ANNOTATION: "1m", MEMORY_ANNOTATION: "8Mi"}
_CACHE_SECONDS: Final = 10.0
_AVERAGE_SECONDS_MAX: Final = 60.0  # The longest window of a CPU average.
_WINDOW_MAX: Final = 86400.0  # In seconds. A longer gap between readings means that the clock was reset.
_SAMPLE_GAP_SECONDS: Final = 1.0  # The delay before a second sample, if there is no earlier one.
_TIMEOUT: Final = 5.0  # seconds
# The timeout in seconds for slow nodes, which no request waits for. Two samples must fit in one CPU window.
_SLOW_TIMEOUT: Final = 45.0
_PARALLEL_READS: Final = 32
_BATCH: Final = 512  # The number of nodes in a batch. Their first and second samples are taken together.
_READS_PER_SECOND: Final = 100  # A large cluster caches metrics longer, to stay below this rate.
_WAIT_SECONDS: Final = 15.0  # How long a request waits for nodes that have no metrics yet.
_PORT: Final = 10250
_UNREACHABLE: Final = (errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH)
_VALUE_MAX: Final = 2**63
_NODE: Final = ("", "", "")
_SAMPLE: Final = re.compile(
    r"^(node|container)_(cpu_usage_seconds_total|memory_working_set_bytes)(\{.*\})? (\S+)( \d{1,14})?$"
)
_LABEL: Final = re.compile(r'(\w+)="([^"]*)"')


class AgentRefused(OSError):
    """A node's server has answered with an error."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


class AgentUnreachable(OSError):
    """The TCP connection to a node's server failed. A server that is merely slow does not cause this error, because
    the node's kernel still accepts connections."""


class Sample(NamedTuple):
    """One reading of a node's counters. A kubelet repeats a reading for some seconds."""

    at: float  # When the sample arrived, on this process's monotonic clock.
    cpu: dict[Container, float]  # In seconds.
    memory: dict[Container, float]  # In bytes.
    measured: dict[Container, float]  # When the node read each CPU counter, by its own clock.


class ResourceUsage(NamedTuple):
    cpu: int  # In nanocores.
    memory: int  # In bytes.


class Window(NamedTuple):
    """The time that an average covers, in seconds since 1970 by the node's clock."""

    start: float
    end: float


class NodeUsage(NamedTuple):
    """The average usage of a node's containers and of the node itself."""

    used: Mapping[Container, ResourceUsage]
    windows: Mapping[Container, Window]

    def window(self, containers: Sequence[Container] = (_NODE,)) -> Window:
        """The window that covers all these containers."""
        windows = [self.windows[each] for each in containers]
        return Window(min(each.start for each in windows), max(each.end for each in windows))

    @property
    def node(self) -> ResourceUsage | None:
        return self.used.get(_NODE)


def parse_sample(text: str, at: float) -> Sample:
    """Parse the needed metrics from Prometheus' text format. Invalid lines are skipped, because one node's bad output
    must not fail an API response that covers many nodes."""
    sample = Sample(at, {}, {}, {})
    for line in text.splitlines():
        if (found := _SAMPLE.match(line)) is None:
            continue
        of, what, labels, number, milliseconds = found.groups()
        named = dict(_LABEL.findall(labels or ""))
        try:
            container = (named["namespace"], named["pod"], named["container"]) if of == "container" else _NODE
            value = float(number)
        except KeyError, ValueError:
            continue
        if 0 <= value < _VALUE_MAX:
            (sample.cpu if what.startswith("cpu") else sample.memory)[container] = value
            if what.startswith("cpu"):
                sample.measured[container] = int(milliseconds) / 1000 if milliseconds else time.time()
    return sample


def usage_between(before: Sample, after: Sample) -> NodeUsage:
    """The usage between two samples. Containers that started or restarted in between are left out, and so are
    those without a new reading."""
    used, windows = {}, {}
    for container, cpu in after.cpu.items():
        spent = cpu - before.cpu.get(container, float("inf"))
        seconds = after.measured[container] - before.measured.get(container, float("inf"))
        if spent >= 0 and 0 < seconds < _WINDOW_MAX and container in after.memory:
            used[container] = ResourceUsage(int(spent / seconds * 1e9), int(after.memory[container]))
            windows[container] = Window(before.measured[container], after.measured[container])
    return NodeUsage(used, windows)


def _in_background(work: Callable[[], None]) -> None:
    threading.Thread(target=work, name="node-metrics", daemon=True).start()


class UsageCache:
    """The latest usage of all nodes. `fetch` gets a node and a timeout. It returns text, or raises OSError."""

    def __init__(self, fetch: Callable[[Object, float], str], sleep: Callable[[float], None] = time.sleep) -> None:
        self._fetch = fetch
        self._sleep = sleep
        self._samples: dict[str, tuple[Sample | None, Sample]] = {}
        self._reading: set[str] = set()
        self._failed_at: dict[str, float] = {}  # When each node last failed to respond within _TIMEOUT.
        self._changed = threading.Condition()
        self._cache_seconds, self._retention_seconds = _CACHE_SECONDS, _AVERAGE_SECONDS_MAX

    def of(self, nodes: Iterable[Object]) -> dict[str, NodeUsage]:
        """The usage by node name. Nodes that do not respond in time are omitted."""
        wanted = {node["metadata"]["name"]: node for node in nodes}
        with self._changed:
            self._cache_seconds = max(_CACHE_SECONDS, max(len(wanted), len(self._samples)) / _READS_PER_SECOND)
            self._retention_seconds = max(_AVERAGE_SECONDS_MAX, 3 * self._cache_seconds)
            now = time.monotonic()
            self._failed_at = {
                name: at
                for name, at in self._failed_at.items()
                if now - at < self._retention_seconds or name in self._reading
            }
            just_failed = {name for name, at in self._failed_at.items() if now - at < self._cache_seconds}
            idle = wanted.keys() - self._reading - just_failed  # concurrent requests share one sample
            stale = {name: wanted[name] for name in idle if not self._has_samples_within(name, self._cache_seconds)}
            self._reading.update(stale)
            slow = {name: stale.pop(name) for name in stale.keys() & self._failed_at.keys()}
        if slow:
            _in_background(partial(self._refresh, slow, _SLOW_TIMEOUT))
        if len(stale) > _PARALLEL_READS:
            _in_background(partial(self._refresh, stale, _TIMEOUT))
        elif stale:
            self._refresh(stale, _TIMEOUT)
        with self._changed:
            missing = {
                name
                for name in wanted.keys() - self._failed_at.keys()
                if not self._has_samples_within(name, self._retention_seconds)
            }
            self._changed.wait_for(lambda: missing.isdisjoint(self._reading), _WAIT_SECONDS)
            pairs = {
                name: self._samples[name] for name in wanted if self._has_samples_within(name, self._retention_seconds)
            }
        return {name: usage_between(before, after) for name, (before, after) in pairs.items() if before is not None}

    def _has_samples_within(self, name: str, seconds: float) -> bool:
        before, after = self._samples.get(name, (None, None))
        return before is not None and after is not None and time.monotonic() - after.at < seconds

    def _refresh(self, nodes: dict[str, Object], timeout_seconds: float) -> None:
        names = list(nodes)
        try:
            while batch := names[:_BATCH]:
                if unpaired := self._sample_nodes({name: nodes[name] for name in batch}, timeout_seconds):
                    self._sleep(_SAMPLE_GAP_SECONDS)
                    self._sample_nodes(unpaired, timeout_seconds)
                del names[:_BATCH]
                self._finish_reading(batch)
        finally:
            self._finish_reading(names)

    def _finish_reading(self, names: list[str]) -> None:
        with self._changed:
            self._reading.difference_update(names)
            oldest = time.monotonic() - self._retention_seconds
            self._samples = {name: pair for name, pair in self._samples.items() if pair[1].at > oldest}
            self._changed.notify_all()

    def _sample_nodes(self, nodes: dict[str, Object], timeout_seconds: float) -> dict[str, Object]:
        """Sample each node's counters, and return the nodes that have no earlier sample."""
        with ThreadPoolExecutor(min(_PARALLEL_READS, len(nodes))) as threads:
            samples = dict(zip(nodes, threads.map(partial(self._sample, timeout_seconds), nodes.values()), strict=True))
        with self._changed:
            for name, (sample, is_slow) in samples.items():
                self._record(name, sample, is_slow)
            return {name: nodes[name] for name, (sample, _) in samples.items() if sample and not self._samples[name][0]}

    def _record(self, name: str, sample: Sample | None, is_slow: bool) -> None:
        if is_slow and name not in self._failed_at:
            log.warning("a node's metrics are late, and will be read in the background", extra={"node": name})
        if sample is None or is_slow:
            self._failed_at[name] = time.monotonic()
        else:
            self._failed_at.pop(name, None)
        if sample is not None:
            _, last = self._samples.get(name, (None, None))
            recent = last if last is not None and sample.at - last.at < self._retention_seconds else None
            self._samples[name] = (recent, sample)
        elif not is_slow:  # A slow node keeps its samples until they are too old.
            self._samples.pop(name, None)

    def _sample(self, timeout_seconds: float, node: Object) -> tuple[Sample | None, bool]:
        """Returns the node's sample (None on failure), and whether the node was slow."""
        began = time.monotonic()
        try:
            sample = parse_sample(self._fetch(node, timeout_seconds), time.monotonic())
        except OSError:
            sample = None
        return sample, time.monotonic() - began >= _TIMEOUT


def agent_address(node: Object) -> tuple[str, int]:
    """The host and port of a node's HTTPS server. The host is empty if the node has no address."""
    status = node["status"]
    return node_address(node), ((status.get("daemonEndpoints") or {}).get("kubeletEndpoint") or {}).get("Port") or _PORT


def agent_tls(pki_dir: str | None) -> ssl.SSLContext:
    """A TLS context with the cluster's CA and the API server's kubelet client certificate. Raises OSError."""
    if pki_dir is None:
        raise OSError("this server has no certificate for nodes")
    pki = Path(pki_dir)
    context = client_context(ca_file=str(pki / "ca.crt"))
    context.load_cert_chain(pki / "kubelet-client.crt", pki / "kubelet-client.key")
    return context


def fetch_metrics(pki_dir: str | None, node: Object, timeout_seconds: float) -> str:
    """Read a node's metrics. Raises OSError."""
    return fetch_from_agent(pki_dir, node, "/metrics/resource", timeout_seconds)


def _connect(host: str, port: int, timeout_seconds: float) -> socket.socket:
    try:
        connection = socket.create_connection((host, port), timeout_seconds)
    except OSError as error:
        if isinstance(error, TimeoutError) or error.errno in _UNREACHABLE:
            raise AgentUnreachable(f"cannot connect to port {port} of {host}: {error.strerror or error}") from None
        raise
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def fetch_from_agent(
    pki_dir: str | None,
    node: Object,
    path: str,
    timeout_seconds: float = _TIMEOUT,
    *,
    response_seconds: float = 0,
    body: bytes | None = None,
) -> str:
    """Read a path of a node's HTTPS server, or post a body to it. response_seconds: the timeout once it is connected.
    Raises OSError."""
    context, (host, port) = agent_tls(pki_dir), agent_address(node)
    connection = http.client.HTTPSConnection(host, port, timeout=timeout_seconds, context=context)
    try:
        connection.sock = context.wrap_socket(_connect(host, port, timeout_seconds), server_hostname=host)
        connection.sock.settimeout(response_seconds or timeout_seconds)
        connection.request("GET" if body is None else "POST", path, body)
        response = connection.getresponse()
        if response.status != http.client.OK:
            raise AgentRefused(f"{host}:{port} answered {response.status}", response.status)
        return response.read().decode(errors="replace")
    except http.client.HTTPException as error:
        raise OSError(f"{host}:{port}: {error!r}") from None
    finally:
        connection.close()


def is_hollow(node: Object) -> bool:
    """Whether a node is hollow, and so runs no containers."""
    version: str = (node["status"].get("nodeInfo") or {}).get("containerRuntimeVersion", "")
    return not version or version.startswith("hollow:")  # The nodes of load tests name no runtime.


def hollow_usage(annotations: Mapping[str, str]) -> ResourceUsage:
    """The usage of each container of a pod on a hollow node."""

    def amount(name: str) -> Quantity:
        try:
            return Quantity(annotations.get(name, _HOLLOW_DEFAULTS[name]))
        except QuantityError:
            return Quantity(_HOLLOW_DEFAULTS[name])

    return ResourceUsage(amount(CPU_ANNOTATION).milli * 1_000_000, amount(MEMORY_ANNOTATION).value)
