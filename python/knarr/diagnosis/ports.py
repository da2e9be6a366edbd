"""Whether the pods of a Service accept connections on its target ports.

The best evidence is the list of a pod's sockets, which knarr's nodes report. A passed probe or a connection also shows
that a port works. A declared port shows nothing.
"""

from collections.abc import Iterable
from functools import cached_property, partial
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import SERVICES
from knarr.conventions.faults import ObjectRef, Severity, ref_of
from knarr.diagnosis.entrances.backends import TargetPorts
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.labels import LabelIndex
from knarr.diagnosis.pod_facts import Facts, Listener
from knarr.diagnosis.pod_index import Pod, index_by_labels
from knarr.kits.objects import name_of, namespace_of, title
from knarr.kits.text.human_time import duration
from knarr.kits.text.wording import command, format_count, format_names
from knarr.values import selector_text

LOOPBACK_HINT: Final = "make the server listen on 0.0.0.0; only the pod itself reaches its loopback address"
_CONNECTIONS_MAX: Final = 3  # the maximum number of pods to connect to, per port
_SUGGESTED_SOCKETS_MAX: Final = 50
_LISTEN_SECONDS: Final = 120  # how long a server without probes may take to open its port


def describe_listeners(pod: Pod, listeners: list[Listener]) -> str:
    owner = f"the host of pod {pod.name}" if pod.uses_host_network else f"pod {pod.name}"
    return f"{owner} listens on {format_names(map(str, listeners), total=len(listeners)) or 'no port'}"


async def port_causes(inquiry: Inquiry, service: Object, pods: list[Pod]) -> list[Cause]:
    """Check each port of a Service against the pods that it selects."""
    ports = service["spec"].get("ports") or ()
    inquiry.reader.budget.spend(namespace_of(service), len(ports) * len(pods))
    backends = _Backends(inquiry, service, pods)
    causes: dict[Cause, None] = {}
    for port in ports if pods else ():
        for cause in await _PortCheck(inquiry, service, port, backends).causes():
            cause.port = port
            causes[cause] = None
    return list(causes)


async def unreachable_pod_causes(inquiry: Inquiry, pods: list[Pod]) -> list[Cause]:
    """Why the ready pods of one workload get no connections, as far as their nodes can tell."""
    known = [(pod, await inquiry.nodes.facts(pod)) for pod in pods if pod.ready and not pod.deleted]
    known = [(pod, facts) for pod, facts in known if facts.listeners is not None or inquiry.may_connect]
    if not known:
        return []
    namespace, causes = pods[0].namespace, []
    index = index_by_labels(inquiry.reader.budget, namespace, (pod for pod, _ in known))
    services = await inquiry.reader.objects(SERVICES, namespace) or ()
    inquiry.reader.budget.spend(namespace, len(services))
    for service in services:
        if service["spec"].get("selector") and service["spec"].get("type") != "ExternalName":
            causes += await inquiry.isolated(ref_of(service), _selected_pod_causes(inquiry, service, index))
    pod, facts = known[0]
    servers = [each for each in facts.listeners or () if each.protocol == "TCP"]
    if not causes and servers and all(each.is_loopback for each in servers):
        text, evidence = "the pod listens only on its loopback address", describe_listeners(pod, servers)
        where = await inquiry.workload_of(pod.stub())
        causes.append(inquiry.cause("warning", "LoopbackOnly", text, where, evidence, hint=LOOPBACK_HINT))
    return causes


async def _selected_pod_causes(inquiry: Inquiry, service: Object, pods: LabelIndex[Pod]) -> list[Cause]:
    found = await port_causes(inquiry, service, pods.selected({"matchLabels": service["spec"]["selector"]}))
    # Drop these reasons, because only some of the Service's pods were checked. The other pods may have the named port.
    return [each for each in found if each.reason not in ("PortMismatch", "UnverifiedPort")]


class _Backends:
    """The pods of a Service, with the indexes that the checks of its ports share."""

    def __init__(self, inquiry: Inquiry, service: Object, pods: list[Pod]) -> None:
        self.pods = pods
        self._budget = inquiry.reader.budget
        self._ports = service["spec"].get("ports") or ()
        self.target_number = TargetPorts().number
        self._sockets: dict[str, dict[tuple[str, int], list[Listener]]] = {}  # by uid, then by protocol and number
        self._unused: dict[str, list[Listener]] = {}  # by uid

    @cached_property
    def declared(self) -> list[tuple[str, int, str]]:
        return sorted({each for pod in self.pods for each in pod.ports})

    @cached_property
    def declared_targets(self) -> set[tuple[str | int, str]]:
        """Each declared name and number, with its protocol."""
        return {(target, protocol) for name, number, protocol in self.declared for target in (name, number)}

    def sockets(self, pod: Pod, listeners: list[Listener], protocol: str, number: int) -> list[Listener]:
        """The pod's listeners that have this port."""
        if pod.uid not in self._sockets:
            self._budget.spend(pod.namespace, len(listeners))
            self._sockets[pod.uid] = {}
            for each in listeners:
                self._sockets[pod.uid].setdefault((each.protocol, each.port), []).append(each)
        return self._sockets[pod.uid].get((protocol, number), [])

    def unused_sockets(self, pod: Pod, listeners: list[Listener]) -> list[Listener]:
        """The pod's listeners that no port of the Service leads to, at most _SUGGESTED_SOCKETS_MAX."""
        if pod.uid not in self._unused:
            used = {(each["protocol"], self.target_number(each, pod)) for each in self._ports}
            self._unused[pod.uid] = [each for each in listeners if (each.protocol, each.port) not in used]
        return self._unused[pod.uid][:_SUGGESTED_SOCKETS_MAX]


class _PortCheck:
    def __init__(self, inquiry: Inquiry, service: Object, port: Object, backends: _Backends) -> None:
        self._inquiry, self._service, self._pods = inquiry, service, backends.pods
        self._backends = backends
        self._target, self._protocol = port["targetPort"], port["protocol"]
        self._number_in = partial(backends.target_number, port)
        self._route = f"{title(service)} sends port {port['port']}/{self._protocol} to port {self._target}"
        # A headless Service's clients choose the port themselves.
        self._is_headless = service["spec"].get("clusterIP") == "None"
        self._has_ipv6 = "IPv6" in (service["spec"].get("ipFamilies") or ())

    def _cause(self, severity: Severity, reason: str, clause: str, *evidence: str, hint: str) -> Cause:
        text = f"{self._route}, {clause}"
        return self._inquiry.cause(severity, reason, text, ref_of(self._service), *evidence, hint=hint)

    async def causes(self) -> list[Cause]:
        if not any(map(self._number_in, self._pods)):
            return [self._undeclared_cause("error", "correct targetPort, or give a containerPort this name")]
        ready = [pod for pod in self._pods if pod.ready and not pod.deleted and self._number_in(pod)]
        causes: list[Cause] = []
        checked: set[str] = set()  # The controllers with a checked pod. One pod stands for all its replicas.
        listens: dict[str, tuple[Pod, bool]] = {}  # by controller: one pod, and whether any replica listens on the port
        for pod in ready:
            is_needed = pod.owner not in checked
            is_probed = self._protocol == "TCP" and self._number_in(pod) in pod.probed_ports
            if is_probed:
                checked.add(pod.owner or pod.uid)
                listens[pod.owner or pod.uid] = pod, True
            # Probes use IPv4, so for an IPv6 Service the sockets are checked even if the port has a probe.
            if self._protocol != "SCTP" and (self._has_ipv6 or not is_probed):
                facts = await self._inquiry.nodes.facts(pod, is_needed=is_needed)
                if facts.listeners is not None:
                    checked.add(pod.owner or pod.uid)
                    causes += self._socket_causes(pod, facts)
                    if self._backends.sockets(pod, facts.listeners, self._protocol, self._number_in(pod)):
                        listens[pod.owner or pod.uid] = pod, True
                    listens.setdefault(pod.owner or pod.uid, (pod, False))
        if silent := [each for each in causes if each.reason == "NotListening"]:
            hint = await self._selector_hint(listens.values())
            for cause in silent:
                cause.hint = hint or cause.hint
        if self._protocol == "TCP":
            causes += await self._stalled_causes(ready)
        is_certain = any(each.severity == "error" for each in causes)
        if self._inquiry.may_connect and self._protocol == "TCP" and not is_certain:
            samples = {pod.owner or pod.uid: pod for pod in ready if not pod.is_hollow}
            for key, pod in list(samples.items())[:_CONNECTIONS_MAX]:
                checked.add(key)
                if causes := await self._connection_causes(pod):
                    break
        unchecked = next((pod for pod in ready if (pod.owner or pod.uid) not in checked), None)
        if causes or self._is_headless or (ready and unchecked is None):
            return causes
        return self._unverified_causes(unchecked)

    async def _stalled_causes(self, ready: list[Pod]) -> list[Cause]:
        """The causes for a server that leaves incoming connections waiting.

        A tcpSocket probe does not detect this, because the kernel completes the handshake even if the server hangs.
        """
        causes = []
        for pod in ready:
            for port, count, seconds in () if pod.is_hollow else (await self._inquiry.nodes.facts(pod)).stalled_ports:
                if port != self._number_in(pod):
                    continue
                is_starting = self._inquiry.now - pod.started < _LISTEN_SECONDS
                waiting = format_count(count, "connection")
                evidence = f"pod {pod.name} has left {waiting} unread for up to {duration(seconds)}"
                hint = command("see whether it hangs or is overloaded: knarr logs {} -n {}", pod.name, pod.namespace)
                hint += "; a livenessProbe that makes a request restarts a server that hangs"
                severity: Severity = "progressing" if is_starting else "error"
                cause = self._cause(severity, "NotResponding", "where the server does not respond", evidence, hint=hint)
                cause.history = "none"
                causes.append(cause)
        return causes

    async def _selector_hint(self, samples: Iterable[tuple[Pod, bool]]) -> str:
        """A hint about the selector if only some of the selected workloads listen on the port; otherwise "".

        In that case, changing targetPort would only break the workloads that do listen.
        samples: a pod of each controller, and whether it listens.
        """
        workloads: dict[ObjectRef, bool] = {}
        for pod, listens in samples:
            workload = await self._inquiry.workload_of(pod.stub())
            workloads[workload] = listens or workloads.get(workload, False)
        serving = [f"{each.kind} {each.name}" for each, listens in workloads.items() if listens]
        others = [f"{each.kind} {each.name}" for each, listens in workloads.items() if not listens]
        if not serving or not others:
            return ""
        selector = selector_text({"matchLabels": self._service["spec"]["selector"]})
        return (
            f"its selector {selector} matches {format_names(others)} besides {format_names(serving)}, where the port"
            f" works; unless all should serve it, select by a label that only the latter has: {self._edit_command()}"
        )

    def _edit_command(self) -> str:
        return command("knarr edit service/{} -n {}", name_of(self._service), namespace_of(self._service))

    def _socket_causes(self, pod: Pod, facts: Facts) -> list[Cause]:
        bound = self._backends.sockets(pod, facts.listeners or [], self._protocol, self._number_in(pod))
        if reachable := [each for each in bound if not each.is_loopback]:
            return self._ipv4_only_causes(pod, facts, reachable)
        if self._is_headless and not bound:
            return []
        severity: Severity = "unknown" if facts.redirects else "error"
        doubt = "it may forward the port by packet rules; --connect tries it" if facts.redirects else ""
        evidence = describe_listeners(pod, bound or facts.listeners or []), doubt
        if bound:
            clause = f"where the server listens only on {bound[0].address}"
            return [self._cause(severity, "LoopbackOnly", clause, *evidence, hint=LOOPBACK_HINT)]
        hint = self._retarget_hint(pod, facts.listeners or [])
        if not hint and self._inquiry.now - pod.started < _LISTEN_SECONDS:
            severity = "progressing"
        hint = hint or "check targetPort and the pod's log; if the server starts slowly, add a readinessProbe"
        return [self._cause(severity, "NotListening", "where nothing listens", *evidence, hint=hint)]

    def _ipv4_only_causes(self, pod: Pod, facts: Facts, bound: list[Listener]) -> list[Cause]:
        if not self._has_ipv6 or not pod.has_ipv6 or any(":" in each.address for each in bound):
            return []
        severity: Severity = "warning" if facts.redirects or self._is_headless else "error"
        clause, evidence = "where the server listens only on IPv4", describe_listeners(pod, bound)
        hint = "make the server listen on [::] too, or give the Service only IPv4"
        return [self._cause(severity, "ListensOnlyOnIPv4", clause, evidence, hint=hint)]

    def _retarget_hint(self, pod: Pod, listeners: list[Listener]) -> str:
        """A hint to point the port at one of the pod's unused sockets; "" if no such socket is suitable."""
        if pod.uses_host_network:  # The sockets may belong to any program, such as the API server.
            return ""
        unused = self._backends.unused_sockets(pod, listeners)
        edit = self._edit_command()
        if protocol := next((each.protocol for each in unused if each.port == self._number_in(pod)), ""):
            return f"set protocol to {protocol}: {edit}"
        sockets = [each for each in unused if each.protocol == self._protocol]
        if not (others := [each for each in sockets if not each.is_loopback] or sockets):
            return ""
        field = "targetPort" if isinstance(self._target, int) else "targetPort, or the containerPort of that name,"
        numbers = " or ".join(map(str, sorted({each.port for each in others})[:3]))
        also = f"; also {LOOPBACK_HINT}" if others[0].is_loopback else ""
        return f"set {field} to {numbers}: {edit}{also}"

    async def _connection_causes(self, pod: Pod) -> list[Cause]:
        reader, number = self._inquiry.reader, self._number_in(pod)
        try:
            may_try = reader.allow_costly_request("connections were tried")
            failure = await self._inquiry.nodes.connect(pod, number) if may_try else ""
        except ApiError as error:
            reader.record_unchecked(f"cannot try port {number} of pod {pod.name}: {error.message}")
            return []
        evidence = f"the API server tried pod {pod.name}: {failure}"
        if "refused" in failure:
            hint = "correct targetPort, or make the server listen on 0.0.0.0 instead of 127.0.0.1"
            severity: Severity = "warning" if self._is_headless else "error"
            return [self._cause(severity, "ConnectionFailed", "which refuses connections", evidence, hint=hint)]
        hint = "check NetworkPolicies, and that the API server reaches the pods' network"
        return (
            [self._cause("unknown", "ConnectionFailed", "which was not reached", evidence, hint=hint)]
            if failure
            else []
        )

    def _unverified_causes(self, pod: Pod | None) -> list[Cause]:
        """Judge by the declared ports alone. pod: a ready pod whose sockets are unknown."""
        if pod is not None and self._inquiry.nodes.is_unchecked(pod):
            return []
        is_declared = (self._target, self._protocol) in self._backends.declared_targets
        if self._backends.declared and not is_declared:
            hint = "correct targetPort; if the pods do listen there, add it to their ports"
            # This is just a warning if no pod is ready (as when all pods restart), or if the cluster has too many nodes
            # to ask. Neither case suggests that the port is broken.
            is_suspect = pod is not None and not self._inquiry.nodes.is_beyond_limit(pod)
            return [self._undeclared_cause("unknown" if is_suspect else "warning", hint)]
        if pod is None or (is_declared and pod.is_hollow):
            return []
        why = "those of SCTP are not read" if self._protocol == "SCTP" else self._inquiry.nodes.why_missing(pod)
        attempt = "" if self._inquiry.nodes.is_past else "add --connect to try it, or "
        advice = f"{attempt}give the pods a readinessProbe on that port" if self._protocol == "TCP" else ""
        clause = f"but no probe{'' if is_declared else ' and no declared port'} shows that its pods listen there"
        # A lack of evidence is no sign of a fault, so it must not change the exit code.
        return [self._cause("warning", "UnverifiedPort", clause, f"their sockets are unknown: {why}", hint=advice)]

    def _undeclared_cause(self, severity: Severity, hint: str) -> Cause:
        declared = self._backends.declared
        ports = (f"{number}/{protocol}{f' ({name})' if name else ''}" for name, number, protocol in declared)
        evidence = f"its pods declare {format_names(ports, total=len(declared)) or 'no ports'}"
        return self._cause(severity, "PortMismatch", "which no pod declares", evidence, hint=hint)
