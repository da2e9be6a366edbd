"""What a pod's status does not show: the facts that knarr's nodes report, and the result of a connection."""

from ipaddress import ip_address
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.past import time_of
from knarr.client.resources import NODES, PODS
from knarr.codec import json_loads
from knarr.conventions import planned_stops
from knarr.conventions.container_troubles import Trouble
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.reader import Reader
from knarr.kits.objects import annotations_of, is_ready

_PATH: Final = "/knarr/v1/pod-facts"
_TIMEOUT_SECONDS: Final = 15.0
_NODES_MAX: Final = 100  # nodes that one diagnosis asks
_OPTIONAL_NODES_MAX: Final = 20  # Beyond this number, a node is asked only if a verdict depends on it.
_SAMPLE_NOTE: Final = "only some nodes were asked about ports and images; name a namespace or an object to see more"
_FAILURES_MAX: Final = 3
_AGENT_ANNOTATION: Final = "knarr.dev/volumes"  # Every agent sets this annotation, and no kubelet does.
_PROXY_ERROR: Final = "error trying to reach service: "


class Listener(NamedTuple):
    """A listening socket."""

    protocol: str
    address: str
    port: int
    is_loopback: bool

    def __str__(self) -> str:
        host = f"[{self.address}]" if ":" in self.address else self.address
        suffix = "/UDP" if self.protocol == "UDP" else ""
        return f"{host}:{self.port}{suffix}"


class StalledPort(NamedTuple):
    """A TCP port whose server leaves incoming connections waiting. seconds: the longest wait."""

    port: int
    connections: int
    seconds: int


class Facts(NamedTuple):
    """What a node reports about one pod. knarr.agent.server.pod_facts describes the fields."""

    listeners: list[Listener] | None
    redirects: bool
    old_images: list[str]
    sources: dict[str, bool]
    missing: frozenset[tuple[str, ...]] | None = None  # None if the node does not tell
    lost_images: tuple[str, ...] = ()
    troubles: tuple[Trouble, ...] = ()
    token_accounts: tuple[str, ...] = ()
    stalled_ports: tuple[StalledPort, ...] = ()
    is_late: bool = False


_NO_FACTS: Final = Facts(None, False, [], {})


class PodFactReader:
    """Fetches the facts about pods from their nodes. A failure is recorded in the reader.

    Each node is asked at most once per namespace. With `all_namespaces`, each node is asked at most once in total.
    """

    def __init__(self, http: HttpClient, reader: Reader, *, all_namespaces: bool) -> None:
        self._http, self._all_namespaces = http, all_namespaces
        self._reader = reader
        self._silent: dict[str, str] = {}  # why a node is not asked, by its name
        self._reports: dict[tuple[str, str], dict[str, Facts]] = {}
        self._failures: dict[str, str] = {}  # by node
        self.unreachable_ports: dict[str, int] = {}  # by node, if the API server got no connection to its agent
        self.is_past = time_of(http) is not None
        self._refusal = "the history does not have them" if self.is_past else ""  # why no node can be asked

    def why_missing(self, pod: Pod) -> str:
        """Why the pod's sockets are not known."""
        if pod.is_hollow:
            return "a hollow node runs no containers"
        if self.is_beyond_limit(pod):
            return "there are too many nodes to ask"
        return (
            self._refusal or self._failures.get(pod.node) or self._silent.get(pod.node) or "its node cannot read them"
        )

    def is_beyond_limit(self, pod: Pod) -> bool:
        """Whether the pod's node was skipped only because of the limit on how many nodes are asked."""
        is_explained = self._refusal or pod.is_hollow or pod.node in self._silent
        return not is_explained and self._key(pod) not in self._reports

    def _key(self, pod: Pod) -> tuple[str, str]:
        return pod.node, "" if self._all_namespaces else pod.namespace

    async def facts(self, pod: Pod, *, is_needed: bool = False) -> Facts:
        key, limit = self._key(pod), _NODES_MAX if is_needed else _OPTIONAL_NODES_MAX
        if self.is_beyond_limit(pod) and len(self._failures) < _FAILURES_MAX:
            if len(self._reports) >= limit:
                self._reader.record_note(_SAMPLE_NOTE)
            elif await self._can_report(pod.node):
                self._reports[key] = await self._fetch(*key)
                if pod.node in self._failures:
                    self._reader.record_unchecked(self.describe_gap(pod.node))
        facts = self._reports.get(key, {}).get(pod.uid, _NO_FACTS)
        if facts.is_late:
            self._reader.record_unchecked(f"node {pod.node} is busy, and has not examined all of its pods; ask again")
        return facts

    def is_unchecked(self, pod: Pod) -> bool:
        """Whether the diagnosis already says that the pod's facts are missing."""
        return pod.node in self._failures or self._reports.get(self._key(pod), {}).get(pod.uid, _NO_FACTS).is_late

    def describe_gap(self, node: str) -> str:
        return f"cannot ask node {node} about its pods: {self._failures[node]}"

    async def why_still_unreachable(self, node: str) -> str:
        """Retry a node in `unreachable_ports`. Returns the error if the connection fails again, and otherwise ""."""
        del self.unreachable_ports[node]
        await self._fetch(node, "")
        return self._failures[node] if node in self.unreachable_ports else ""

    async def is_down(self, name: str) -> bool:
        """Whether a node is not ready, or is being restarted on purpose. Asking it would only cost a timeout."""
        node = await self._reader.get(NODES, name, optional=True)
        return node is not None and (not is_ready(node) or planned_stops.is_recent(node, self._reader.now))

    async def _can_report(self, name: str) -> bool:
        node = await self._reader.get(NODES, name, optional=True)
        if await self.is_down(name):
            self._silent[name] = "its node is down"
        elif node is not None and _AGENT_ANNOTATION not in annotations_of(node):
            self._silent[name] = "its node does not report them"
        return name not in self._silent

    async def _fetch(self, node: str, namespace: str) -> dict[str, Facts]:
        try:
            return await fetch_facts(self._http, node, namespace)
        except ApiError as error:
            if isinstance(error, Forbidden | NotFound) and not error.details.get("kind"):
                self._refusal = "this cluster does not report them"
            elif isinstance(error, Forbidden):
                self._refusal = "you may not get pods/log"
            elif isinstance(error, NotFound):
                self._silent[node] = "its node does not exist"
            else:
                self._failures[node] = error.message
                if isinstance(port := error.details.get("unreachablePort"), int):
                    self.unreachable_ports[node] = port
        except ValueError, TypeError, KeyError, AttributeError:
            self._failures[node] = f"the report of node {node} is invalid"
        return {}

    async def connect(self, pod: Pod, port: int) -> str:
        """Let the API server send `GET /` to a pod. Returns why the connection failed, or "" for any response, even
        in another protocol. Raises ApiError if the result says nothing about the pod."""
        path = PODS.path(pod.namespace, pod.name) + f":{port}/proxy/"
        try:
            await self._http.request("GET", path, accept="*/*", timeout_seconds=_TIMEOUT_SECONDS)
        except ApiError as error:
            if error.message.startswith(_PROXY_ERROR):
                return error.message.removeprefix(_PROXY_ERROR) if "dial " in error.message else ""
            if isinstance(error, ConnectionFailed) or error.details.get("kind") == "pods":
                raise
        return ""


async def fetch_facts(http: HttpClient, node: str, namespace: str) -> dict[str, Facts]:
    """The facts of a node's pods, by uid. namespace: "" for all.

    Raises ApiError. An invalid report raises other exceptions.
    """
    params = {"node": node, **({"namespace": namespace} if namespace else {})}
    return _parse(await http.request("GET", _PATH, params=params, timeout_seconds=_TIMEOUT_SECONDS))


def _parse(body: bytes) -> dict[str, Facts]:
    found = {}
    for uid, entry in json_loads(body).items():
        listeners = entry["listeners"] and [
            Listener(protocol, address, int(port), ip_address(address).is_loopback)
            for protocol, address, port in entry["listeners"]
        ]
        found[uid] = Facts(
            listeners=listeners,
            redirects=entry["redirects"],
            old_images=list(map(str, entry["oldImages"])),
            sources=dict(entry["sources"]),
            missing=frozenset(map(tuple, entry["missing"])) if "missing" in entry else None,
            lost_images=tuple(map(str, entry.get("lostImages", ()))),
            troubles=tuple(Trouble(*each[: len(Trouble._fields)]) for each in entry.get("troubles", ())),
            token_accounts=tuple(map(str, entry.get("tokenAccounts", ()))),
            stalled_ports=tuple(StalledPort(*map(int, each[:3])) for each in entry.get("stalledPorts", ())),
            is_late=bool(entry.get("late")),
        )
    return found
