"""The input of the table of entrances, with its indexes."""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from typing import Final

from knarr.diagnosis.budget import Budget
from knarr.diagnosis.entrances.rows import Client, Obstacle, Replicas, obstacle
from knarr.diagnosis.labels import LabelIndex, Labelled
from knarr.diagnosis.pod_facts import Listener
from knarr.diagnosis.pod_index import Pod, PodIndex
from knarr.diagnosis.route_faults import GATEWAY_GROUP
from knarr.kits.objects import Object, name_of, namespace_of

ROUTE_KINDS: Final = ("HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute")
#: The API group of each kind that the table reads. Of Secrets and Namespaces it needs only the metadata.
GROUPS: Final = {
    **dict.fromkeys(("Pod", "Service", "Secret", "Namespace", "Node"), ""),
    "EndpointSlice": "discovery.k8s.io",
    **dict.fromkeys(("Ingress", "IngressClass", "NetworkPolicy"), "networking.k8s.io"),
    **dict.fromkeys(("GatewayClass", "Gateway", "ListenerSet", "ReferenceGrant", *ROUTE_KINDS), GATEWAY_GROUP),
}

Listeners = Callable[[Pod], Collection[Listener] | None]


def is_foreign_policy(group: str, kind: str) -> bool:
    """Whether a kind belongs to a network add-on, which can allow or deny more than NetworkPolicies do."""
    return kind.endswith("NetworkPolicy") and group != GROUPS["NetworkPolicy"]


class Objects:
    """The indexed objects from which a table of entrances is computed.

    items: objects of any kind, each with its apiVersion and kind.
    pods: more pods. A caller that builds many tables can keep these summaries.
    listeners: the sockets of a pod, or None if they are not known.
    unread: the kinds that were not read. An object of such a kind may exist even if `items` lacks it.
    namespaces: the namespaces whose pods and policies are given; None for all.
    """

    def __init__(
        self,
        items: Iterable[Object],
        pods: Iterable[Pod] = (),
        *,
        listeners: Listeners | None = None,
        unread: Collection[str] = (),
        namespaces: Collection[str] | None = None,
    ) -> None:
        self.listeners = listeners
        self.unread = unread
        self.namespaces = namespaces
        self.budget = Budget()
        self.foreign_policy = ""  # the kind of an add-on's policy, if there is one
        self._by_name: dict[tuple[str, str, str], Object] = {}
        self._by_kind: defaultdict[str, list[Object]] = defaultdict(list)
        self._by_namespace: defaultdict[tuple[str, str], list[Object]] = defaultdict(list)
        self._pods: defaultdict[str, list[Pod]] = defaultdict(list)
        self._replicas: dict[str, list[Replicas]] = {}
        self._by_labels: dict[str, LabelIndex[Replicas]] = {}
        index = PodIndex(0)
        for item in items:
            kind = item["kind"]
            group = item["apiVersion"].rpartition("/")[0]
            if is_foreign_policy(group, kind):
                self.foreign_policy = kind
            elif (group, kind) == ("", "Pod"):
                index.add(item)
            elif GROUPS.get(kind) == group:
                self._add(kind, item)
        for pod in (*pods, *index.pods):
            if not pod.ended:
                self._pods[pod.namespace].append(pod)

    def _add(self, kind: str, item: Object) -> None:
        namespace = namespace_of(item)
        self._by_name[kind, namespace, name_of(item)] = item
        self._by_kind[kind].append(item)
        self._by_namespace[kind, namespace].append(item)
        self.budget.record_input(namespace, 1)

    def get(self, kind: str, namespace: str, name: str) -> Object | None:
        return self._by_name.get((kind, namespace, name))

    def of_kind(self, kind: str, namespace: str | None = None) -> Sequence[Object]:
        return self._by_kind.get(kind, ()) if namespace is None else self._by_namespace.get((kind, namespace), ())

    def doubt_if_unread(self, kind: str) -> Obstacle | None:
        return obstacle("service", "NotRead", kind=kind) if kind in self.unread else None

    @property
    def namespaces_with_pods(self) -> Collection[str]:
        return self._pods.keys()

    def replicas(self, namespace: str) -> list[Replicas]:
        if namespace not in self._replicas:
            found: dict[Hashable, Replicas] = {}
            for pod in self._pods.get(namespace, ()):
                key = (pod.owner or pod.uid, *pod.labels.items(), pod.ports, pod.host_ports, pod.uses_host_network)
                if key not in found:
                    found[key] = Replicas(pod)
                found[key].pods.append(pod)
                self.budget.record_input(namespace, pod.size)
            self._replicas[namespace] = list(found.values())
        return self._replicas[namespace]

    def selected(self, namespace: str, selector: Object, payer: str | None = None) -> list[Replicas]:
        """The pods that match a LabelSelector. Raises TooMuchWork."""
        if namespace not in self._by_labels:
            entries = (Labelled(each, each.sample.labels, each.sample.size) for each in self.replicas(namespace))
            self._by_labels[namespace] = LabelIndex(self.budget, namespace, entries)
        return self._by_labels[namespace].selected(selector, payer)


def client_of(replicas: Replicas) -> Client:
    pod = replicas.sample
    _, kind, name = pod.controller or ("", "Pod", pod.name)
    suffix = f"-{pod.labels.get('pod-template-hash')}"
    if kind == "ReplicaSet" and name.endswith(suffix):
        return Client(pod.namespace, "Deployment", name.removesuffix(suffix))
    return Client(pod.namespace, kind, name)
