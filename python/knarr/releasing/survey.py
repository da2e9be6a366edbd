"""Reads the table of entrances for the namespaces of a release, with the sockets of their pods."""

import copy
from collections.abc import Collection, Sequence
from typing import Final

from knarr.client import resources
from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.pages import list_objects
from knarr.client.protocol import Resource
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.diagnosis.entrances.objects import GROUPS, Objects
from knarr.diagnosis.entrances.table import Entrances
from knarr.diagnosis.pod_facts import Facts, Listener, fetch_facts
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.route_faults import GATEWAY_GROUP
from knarr.kits.objects import Object, is_ready, name_of

_READ: Final = (
    resources.PODS,
    resources.SERVICES,
    resources.ENDPOINT_SLICES,
    resources.INGRESSES,
    resources.NETWORK_POLICIES,
    resources.INGRESS_CLASSES,
    resources.NODES,
)
_PLURALS: Final = {"GatewayClass": "gatewayclasses", "Gateway": "gateways", "HTTPRoute": "httproutes"}
_GATEWAY_RESOURCES: Final = tuple(
    Resource(GATEWAY_GROUP, "v1", plural, kind, kind != "GatewayClass") for kind, plural in _PLURALS.items()
)


def list_all(
    http: HttpClient, resource: Resource, namespace: str = "", *, label_selector: str = ""
) -> list[Object] | None:
    """The objects, each with its kind. None if the user may not list them. Raises ApiError."""

    async def read() -> list[Object]:
        kind = {"apiVersion": resource.api_version, "kind": resource.kind}
        return [each | kind async for each in list_objects(http, resource, namespace, label_selector=label_selector)]

    try:
        return finish(read())
    except NotFound:
        return []
    except Forbidden:
        return None


class Survey:
    """A snapshot of the cluster. The client must be a blocking one. Raises ApiError.

    unread: the kinds that the user may not list.
    """

    def __init__(self, http: HttpClient, namespaces: Collection[str]) -> None:
        self._http = http
        self._facts: dict[tuple[str, str], dict[str, Facts]] = {}
        self.items: dict[ObjectRef, Object] = {}
        self.unread: set[str] = set()
        for resource in (*_READ, *_GATEWAY_RESOURCES):
            for namespace in namespaces if resource.namespaced else [""]:
                self._read(resource, namespace)
        parents = {
            ref.get("namespace") for route in self.of_kind("HTTPRoute") for ref in route["spec"].get("parentRefs") or ()
        }
        for namespace in parents - {None, *namespaces}:
            self._read(_GATEWAY_RESOURCES[1], namespace)
        self._nodes_down = {name_of(each) for each in self.of_kind("Node") if not is_ready(each)}
        self._namespaces = namespaces
        self.table = self._make_table()

    def _make_table(self) -> Entrances:
        unread = self.unread | GROUPS.keys() - {each.kind for each in (*_READ, *_GATEWAY_RESOURCES)}
        return Entrances(
            Objects(self.items.values(), listeners=self.listeners, unread=unread, namespaces=self._namespaces)
        )

    def with_writes(self, written: Sequence[Object], deleted: Collection[ObjectRef]) -> Survey:
        """The survey as it would be after these writes. An object keeps the status that it has now."""
        other = copy.copy(self)
        other.items = {ref: each for ref, each in self.items.items() if ref not in deleted}
        for item in written:
            other.items[ref_of(item)] = item | {"status": self.items.get(ref_of(item), {}).get("status") or {}}
        other.table = other._make_table()
        return other

    def _read(self, resource: Resource, namespace: str) -> None:
        listed = list_all(self._http, resource, namespace)
        if listed is None:
            self.unread.add(resource.kind)
        self.items |= {ref_of(each): each for each in listed or ()}

    def of_kind(self, kind: str) -> list[Object]:
        return [each for ref, each in self.items.items() if ref.kind == kind]

    def service(self, namespace: str, name: str) -> Object | None:
        return self.items.get(ObjectRef("v1", "Service", namespace, name))

    def pod_object(self, pod: Pod) -> Object:
        return self.items[ObjectRef("v1", "Pod", pod.namespace, pod.name)]

    def is_reachable(self, pod: Pod) -> bool:
        """Whether a pod has real containers on a node that works."""
        return not pod.is_hollow and pod.node not in self._nodes_down

    def listeners(self, pod: Pod) -> list[Listener] | None:
        """A pod's listeners; None if the node does not report them, or if a proxy in the pod intercepts connections."""
        if not self.is_reachable(pod):
            return None
        key = (pod.node, pod.namespace)
        if key not in self._facts:
            self._facts[key] = self._fetch(*key)
        facts = self._facts[key].get(pod.uid)
        return None if facts is None or facts.redirects else facts.listeners

    def _fetch(self, node: str, namespace: str) -> dict[str, Facts]:
        try:
            return finish(fetch_facts(self._http, node, namespace))
        except ConnectionFailed:
            raise
        except ApiError, ValueError, TypeError, KeyError, AttributeError:
            return {}
