"""Tries entrances once each, in up to three ways.

| way | tells | needs |
| --- | --- | --- |
| the table, with the sockets that nodes report | whether it leads to a port that listens | nothing is sent |
| a request inside one pod | the application's status | HTTP, and the right to use `portforward` |
| a connection to the public address | the whole path, as a user sees it | a network route from this machine |
"""

from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlsplit

from knarr.client.containers.forward import check_access
from knarr.client.errors import ApiError, ConnectionFailed
from knarr.client.http import HttpClient
from knarr.client.resources import PODS
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef
from knarr.conventions.release_gate import Check
from knarr.diagnosis.entrances.backends import ports_by_key
from knarr.diagnosis.entrances.rows import Backend, Entrance, Key, Obstacle, Target
from knarr.diagnosis.pod_facts import Listener
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.route_faults import parents_of
from knarr.kits.objects import Object, at, name_of, namespace_of
from knarr.releasing import attempts
from knarr.releasing.attempts import Answer
from knarr.releasing.protocols import COUNTS_CONNECTIONS, Protocol, protocol_of
from knarr.releasing.survey import Survey

_THREADS: Final = 8
_PORTS: Final = {"http": 80, "https": 443}
_UNTRIED: Final = Answer("untried")
#: These obstacles are ignored for a Service inside the cluster. A policy may block its clients on purpose, and the
#: release may have removed the clients.
_CLIENT_CODES: Final = ("ClientNotAllowed", "EgressNotAllowed", "DnsNotAllowed")


class Trial(NamedTuple):
    """The result of trying one entrance. The first three fields come from its row in the table of entrances.

    end: the obstacle that stops requests, according to the table; None if there is no obstacle.
    target: identifies the pods and the port behind the entrance; "" if no real container is behind it.
    check: the request inside the pod; None without a TCP port.
    is_seen: whether the sockets of that pod are known.
    listeners: where that pod listens, such as `127.0.0.1:8000`.
    """

    key: Key
    source: ObjectRef
    backends: tuple[Backend, ...]
    end: Obstacle | None
    target: str = ""
    check: Check | None = None
    inside: Answer = _UNTRIED
    outside: Answer = _UNTRIED
    is_seen: bool = False
    listeners: tuple[str, ...] = ()
    has_declared_ports: bool = False

    @property
    def is_open(self) -> bool:
        """Whether the entrance answers.

        A successful HTTP response overrides an obstacle in the table, unless the obstacle is at the pods. So the
        entrance is not open if only some of its pods have the port.
        """
        return self.end is None or (self.end.link != "pod" and 0 < self.outside.status < 400)

    @property
    def is_by_name(self) -> bool:
        """Whether the entrance's Service has no ports, so that the name leads to any port of the pods."""
        return any(each.port is None for each in self.backends)

    @classmethod
    def from_json(cls, value: Sequence[Any]) -> Trial:
        """Parse a saved trial. Raises TypeError and ValueError."""
        key, source, backends, end, target, check, inside, outside, is_seen, listeners, has_declared_ports = value
        return cls(
            key=Key(*key),
            source=ObjectRef(*source),
            backends=tuple(Backend(*each) for each in backends),
            end=Obstacle(*end) if end else None,
            target=target,
            check=Check(*check) if check else None,
            inside=Answer(*inside),
            outside=Answer(*outside),
            is_seen=is_seen,
            listeners=tuple(listeners),
            has_declared_ports=has_declared_ports,
        )


class _Attempts(NamedTuple):
    trial: Trial
    inside: Future[Answer] | None = None
    outside: Future[Answer] | None = None


class Trials:
    """Tries entrances, and remembers which attempts are useless or intrusive to repeat."""

    def __init__(self, http: HttpClient) -> None:
        self._http = http
        self._refusals: dict[str, str] = {}  # by namespace: why `portforward` cannot be used, or ""
        self._not_http: set[Key] = set()
        # The protocols of the entrances that answered over HTTP before the release.
        self._protocols: dict[Key, Protocol] = {}
        self._unreachable: set[Key] = set()
        # The non-HTTP entrances that have accepted a connection since the release. Later trials do not connect again,
        # and only read the pods' sockets.
        self._connected: set[Key] = set()

    def remember(self, trials: Sequence[Trial]) -> None:
        """Remember the trials from before the release."""
        self._connected.clear()
        for each in (each for each in trials if each.is_open):
            answers = (each.inside, each.outside)
            was_asked = any(answer.state == "open" for answer in answers)
            if each.key.kind != "route" and was_asked and not any(answer.status for answer in answers):
                self._not_http.add(each.key)
            if each.check and any(answer.status for answer in answers):
                self._protocols[each.key] = "https" if each.check.is_tls else "http"
            if each.outside.state == "closed":
                self._unreachable.add(each.key)

    def run(self, survey: Survey, rows: Sequence[Entrance], *, only_inside: bool = False) -> list[Trial]:
        """Try these entrances. only_inside: the public addresses do not lead to these pods yet. Raises ApiError."""
        started: dict[tuple[str, Check], Future[Answer]] = {}
        with ThreadPoolExecutor(_THREADS) as pool:

            def start(place: str, check: Check, attempt: Callable[[Check], Answer]) -> Future[Answer]:
                if (place, check) not in started:
                    started[place, check] = pool.submit(attempt, check)
                return started[place, check]

            pending = [self._start(survey, row, start, only_inside=only_inside) for row in rows]
        trials = [
            trial._replace(
                inside=inside.result() if inside else trial.inside,
                outside=outside.result() if outside else trial.outside,
            )
            for trial, inside, outside in pending
        ]
        self._not_http |= {each.key for each in trials if _is_other_protocol(each)}
        self._connected |= {each.key for each in trials if each.outside == Answer("open")}
        return trials

    def _start(
        self,
        survey: Survey,
        row: Entrance,
        start: Callable[[str, Check, Callable[[Check], Answer]], Future[Answer]],
        *,
        only_inside: bool,
    ) -> _Attempts:
        trial = Trial(row.key, row.source, row.backends, _final_obstacle(row))
        if not (found := _newest_pod(survey, row)):
            return _Attempts(trial)
        target, pod = found
        sockets = survey.listeners(pod)
        listeners = tuple(str(each) for each in sockets or () if each.protocol == "TCP")
        trial = trial._replace(
            target=f"{pod.owner or pod.uid}:{target.port}",
            is_seen=sockets is not None,
            listeners=listeners,
            has_declared_ports=bool(pod.ports),
        )
        if target.protocol != "TCP":
            return _Attempts(trial)
        address, port = _public_address(survey, row, survey.pod_object(pod))
        check = self._choose_check(survey, row, target, pod, _host(address, port) if address else "")
        trial = trial._replace(check=check)
        if trial.end and trial.end.link == "pod":
            return _Attempts(trial)
        inside = outside = None
        if check.path and (refusal := self._portforward_refusal(pod)):
            trial = trial._replace(inside=Answer("untried", detail=refusal))
        elif check.path and sockets and not any(_accepts_loopback(each, check.port) for each in sockets):
            trial = trial._replace(inside=Answer("untried", detail="it does not listen on its loopback address"))
        elif check.path:
            inside = start(pod.uid, check, partial(attempts.try_pod, self._http, pod.namespace, pod.name))
        if only_inside:
            return _Attempts(trial, inside)
        if row.key in self._unreachable:
            trial = trial._replace(outside=Answer("untried", detail="this machine cannot reach it"))
        elif row.key in self._connected and trial.is_seen and not check.path:
            trial = trial._replace(outside=Answer("open"))
        elif address and check.port not in COUNTS_CONNECTIONS:
            is_tls = check.is_behind_tls if row.key.kind == "route" else check.is_tls
            public = check._replace(port=port, is_tls=is_tls, is_behind_tls=False)
            outside = start(address, public, partial(attempts.try_address, address))
        return _Attempts(trial, inside, outside)

    def _choose_check(self, survey: Survey, row: Entrance, target: Target, pod: Pod, public_host: str) -> Check:
        protocol = protocol_of(survey.pod_object(pod), target.port, _service_port(survey, row))
        # Keep using HTTP if the entrance spoke HTTP before the release. Its clients still send HTTP, even if the
        # container's port has changed.
        if protocol == "tcp":
            protocol = self._protocols.get(row.key, protocol)
        if row.key.kind == "route":
            url = urlsplit(row.key.name)
            if url.scheme not in _PORTS or row.key.match not in ("", "exact", "default"):
                return Check(target.port)
            host = public_host if url.hostname == "*" else url.netloc.replace("*", "any")
            path = quote(url.path, safe="/%:@!$&'()*+,;=~")
            check = Check(target.port, path, host, is_tls=protocol == "https", is_behind_tls=url.scheme == "https")
        elif protocol == "tcp" or row.key in self._not_http:
            return Check(target.port)
        else:
            name, _, port = row.key.name.rpartition(":")
            host = f"{name.partition('.')[0]}:{port}" if row.key.kind == "service" else public_host or "localhost"
            check = Check(target.port, "/", host, is_tls=protocol == "https")
        return check if check.is_valid else Check(target.port)

    def _portforward_refusal(self, pod: Pod) -> str:
        if pod.namespace not in self._refusals:
            try:
                finish(check_access(self._http, PODS.path(pod.namespace, pod.name, "portforward")))
            except ConnectionFailed:
                raise
            except ApiError as error:
                if error.code != 403:
                    return error.message
                self._refusals[pod.namespace] = "you may not use pods/portforward"
        return self._refusals.setdefault(pod.namespace, "")


def published_port(key: Key) -> int:
    """The number of a published TCP port; 0 for another protocol."""
    text = key.name.split()[1] if key.name.startswith("port ") else key.name.rpartition(":")[2]
    return int(text) if text.isdecimal() else 0


def _accepts_loopback(socket: Listener, port: int) -> bool:
    return socket.port == port and (socket.is_loopback or socket.address in ("0.0.0.0", "::"))


def _is_other_protocol(trial: Trial) -> bool:
    return trial.key.kind != "route" and attempts.NOT_HTTP in (trial.inside.detail, trial.outside.detail)


def _final_obstacle(row: Entrance) -> Obstacle | None:
    """The obstacle that stops requests to an entrance, or None.

    A missing load balancer is ignored for pods on hollow nodes, because nothing could reach those pods anyway.
    """
    end = row.way.end
    is_hollow = bool(row.way.targets) and all(each.replicas.sample.is_hollow for each in row.way.targets)
    if end and end.code == "NoLoadBalancer" and is_hollow:
        return None
    return None if end and row.key.kind == "service" and end.code in _CLIENT_CODES else end


def _newest_pod(survey: Survey, row: Entrance) -> tuple[Target, Pod] | None:
    """The most recently started ready pod. The latest is chosen so that the trial reaches a new pod."""
    pods = [
        (target, pod)
        for target in row.way.targets
        for pod in target.replicas.pods
        if pod.ready and not pod.deleted and survey.is_reachable(pod)
    ]
    return max(pods, key=lambda each: each[1].started, default=None)


def _service_port(survey: Survey, row: Entrance) -> Object | None:
    for namespace, name, port in row.backends[:1]:
        if port is not None and (service := survey.service(namespace, name)):
            return ports_by_key(service).get(port)
    return None


def _public_address(survey: Survey, row: Entrance, pod: Object) -> tuple[str, int]:
    """The address and port to which a user connects. The address is "" for an entrance inside the cluster.

    The address of the pod's own node is preferred, because that node is known to work.
    """
    node = at(pod, "status", "hostIP") or ""
    if row.key.kind == "route":
        url = urlsplit(row.key.name)
        addresses, port = _route_addresses(survey, survey.items[row.source]), url.port or _PORTS.get(url.scheme, 0)
    elif row.key.kind == "published" and row.key.name.startswith("port "):
        addresses, port = list(row.addresses) or [node], published_port(row.key)
    elif row.key.kind == "published":  # No fallback to the node: its loopback address cannot be reached from here.
        addresses, port = list(row.addresses), published_port(row.key)
    else:
        return "", 0
    return (node if node in addresses else next(iter(addresses), "")), port


def _route_addresses(survey: Survey, route: Object) -> list[str]:
    if route["kind"] == "Ingress":
        entries = at(route, "status", "loadBalancer", "ingress") or ()
        return [each.get("ip") or each.get("hostname", "") for each in entries]
    parents = {(parent.namespace, parent.name) for parent, _ in parents_of(route)}
    gateways = (each for each in survey.of_kind("Gateway") if (namespace_of(each), name_of(each)) in parents)
    return [entry["value"] for each in gateways for entry in at(each, "status", "addresses") or ()]


def _host(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
