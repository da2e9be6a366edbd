"""Keeps the records of a server's objects up to date. It reads the store's own changes, so it is never behind."""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, Final

from knarr.apiserver import ApiServer
from knarr.client import resources
from knarr.client.pages import Query, read_items
from knarr.client.protocol import Object, Resource
from knarr.client.workload_resources import workload_resources
from knarr.conventions.workload_kinds import SELECTOR_KINDS
from knarr.diagnosis.entrances.objects import GROUPS
from knarr.errors import NotFound
from knarr.kits.objects import name_of, namespace_of
from knarr.plan_engine import records
from knarr.plan_engine.records import Key, Ref, State

_PAGE: Final = 250
_WORKLOADS: Final = workload_resources(SELECTOR_KINDS)
#: The field of `State` for each kind, and the function that makes its records.
_TABLES: Final[dict[Resource, tuple[str, Callable[[Object], Any]]]] = {
    resources.PODS: ("pods", records.pod_record),
    resources.NODES: ("nodes", records.node_record),
    resources.PERSISTENT_VOLUME_CLAIMS: ("claims", records.claim_record),
    resources.PERSISTENT_VOLUMES: ("volumes", records.volume_record),
    resources.RESOURCE_CLAIMS: ("allocations", records.allocation_record),
    **dict.fromkeys(_WORKLOADS, ("workloads", records.workload_record)),
}
_ROUTING: Final = (
    resources.SERVICES,
    resources.ENDPOINT_SLICES,
    resources.INGRESSES,
    resources.INGRESS_CLASSES,
    resources.NETWORK_POLICIES,
    resources.SECRETS,
    resources.NAMESPACES,
)
#: These tables hold several kinds, so their keys are `Ref`s.
_MIXED: Final = ("workloads", "routing")


def group_version_plural(resource: Resource) -> tuple[str, str, str]:
    return resource.group, resource.version, resource.plural


def load_objects(server: ApiServer, resource: Resource, objects: list[Object]) -> None:
    """Store objects as they are. When this returns, the kinds of loaded CRDs are served."""
    type_meta = {"apiVersion": resource.api_version, "kind": resource.kind}
    if resource == resources.SERVICE_CIDRS:  # ServiceCIDRs are made for the copy, and have no uid yet.
        for each in objects:
            server.local.create(each)
        return
    server.machinery.load(*group_version_plural(resource), [each | type_meta for each in objects])
    if resource == resources.CUSTOM_RESOURCE_DEFINITIONS:
        server.definitions.reconcile()


def gateway_kind(definition: Object) -> Resource | None:
    """The resource that a CRD defines, if it is a Gateway API kind that the table of entrances reads; else None."""
    spec, names = definition["spec"], definition["spec"]["names"]
    if GROUPS.get(names["kind"]) != spec["group"]:
        return None
    version = spec["versions"][0]["name"]
    return Resource(spec["group"], version, names["plural"], names["kind"], spec["scope"] == "Namespaced")


class Inventory:
    """The records of a server's objects.

    `state` is current after `refresh`. `version` grows whenever a record changes.
    """

    def __init__(self, server: ApiServer, gateway_kinds: Iterable[Resource] = ()) -> None:
        self.server = server
        routing = {each: ("routing", partial(records.routing_record, each)) for each in (*_ROUTING, *gateway_kinds)}
        self._tables = _TABLES | routing
        self.state = State()
        self.version = 0
        self._revision = 0

    def refresh(self) -> None:
        revision = self.server.store.revision()
        if revision == self._revision:
            return
        for resource in self._tables:
            changed = (
                self.server.machinery.changed_keys(*group_version_plural(resource), self._revision)
                if self._revision
                else None
            )
            if changed is None:
                self._list(resource)
            for namespace, _, name in (each.partition("/") for each in set(changed or ())):
                self._put(resource, (namespace, name), self.get(resource, (namespace, name)))
        self._revision = revision

    def written_since(self, revision: int, resource: Resource) -> set[Ref]:
        """The objects that were written since a revision; all objects if the store no longer has that history."""
        changed = self.server.machinery.changed_keys(*group_version_plural(resource), revision)
        if changed is None:
            changed = [f"{namespace_of(each)}/{name_of(each)}" for each in self.objects(resource)]
        return {Ref(resource.kind, *each.split("/", 1)) for each in changed}

    def get(self, resource: Resource, key: Key) -> Object | None:
        try:
            return self.request("get", resource, key)
        except NotFound:
            return None

    def request(
        self, verb: str, resource: Resource, key: Key, body: Object | None = None, subresource: str = ""
    ) -> Object:
        """Send a request to the copy. A patch is a strategic merge patch. Raises StatusError."""
        content_type = "application/strategic-merge-patch+json" if verb == "patch" else "application/json"
        return self.server.local.request(
            verb, *group_version_plural(resource), *key, subresource, None, body, content_type
        )

    def objects(self, resource: Resource, namespace: str = "") -> Iterator[Object]:
        def get(query: Query) -> Object:
            return self.server.local.request("list", *group_version_plural(resource), namespace, query=query)

        return read_items(get, {"limit": str(_PAGE)})

    def _list(self, resource: Resource) -> None:
        name = self._tables[resource][0]
        gone = {key[-2:] for key in getattr(self.state, name) if name not in _MIXED or key.kind == resource.kind}
        for item in self.objects(resource):
            key = item["metadata"].get("namespace", ""), item["metadata"]["name"]
            gone.discard(key)
            self._put(resource, key, item)
        for key in gone:
            self._put(resource, key, None)

    def _put(self, resource: Resource, key: Key, item: Object | None) -> None:
        name, to_record = self._tables[resource]
        table = getattr(self.state, name)
        full_key = Ref(resource.kind, *key) if name in _MIXED else key
        record = None if item is None else to_record(item)
        if record == table.get(full_key):
            return
        self.version += 1
        if record is None:
            del table[full_key]
        else:
            table[full_key] = record
