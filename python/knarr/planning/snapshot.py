"""Reads the objects of a cluster with the user's own rights, and cleans them for a copy."""

import ipaddress
import json
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

from knarr.client import resources
from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.discovery import ServedResource, discover
from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.pages import Query, continue_token, read_pages
from knarr.client.protocol import Object, Resource
from knarr.client.wire import finish
from knarr.diagnosis.entrances.objects import GROUPS
from knarr.planning import substitutes
from knarr.planning.cleaning import Cleaner
from knarr.planning.errors import PlanError
from knarr.planning.kinds import COPIED, COPIED_FOR_TESTS, REQUIRED, Coverage

PODS_MAX: Final = 20_000
OBJECTS_MAX: Final = 100_000
_PAGE: Final = 250
_LARGE_OBJECTS_PAGE: Final = 50
_DEFAULT_SERVICE_RANGE: Final = "10.96.0.0/12"
#: Secrets of these types are not copied, because no pod uses them. Helm's Secrets are also large. The restart records
#: are recreated in the copy by the controller that restarts workloads.
_SKIPPED_SECRETS: Final = ("helm.sh/release.v1", "knarr.dev/restart-record")
_FILTERS: Final = {
    resources.SECRETS: {"fieldSelector": ",".join(f"type!={each}" for each in _SKIPPED_SECRETS)},
    # Skip the slices of Services with a selector, because the selector already identifies the pods.
    resources.ENDPOINT_SLICES: {
        "labelSelector": "endpointslice.kubernetes.io/managed-by!=endpointslice-controller.k8s.io"
    },
}

Batch = tuple[Resource, list[Object]]


class Snapshot:
    """A snapshot of the real cluster.

    The constructor finds out what the user may read, and how large the cluster is. `batches` then lists the objects.

    `real` must be read-only. `namespaces` are tried for each kind that cannot be listed in the whole cluster.
    `for_tests` adds the kinds that a plan does not need. Raises PlanError, ApiError.
    """

    def __init__(self, real: HttpClient, namespaces: Iterable[str], *, for_tests: bool = False) -> None:
        self._real = real
        self._for_tests = for_tests
        self.coverage = Coverage(sorted(namespaces))
        self.cleaner = Cleaner(self._is_owner_copied)
        self.service_range = _DEFAULT_SERVICE_RANGE
        self.scheduler_names = {"default-scheduler"}
        self.owner_kinds: list[Resource] = []  # The custom kinds that were copied.
        self.gateway_kinds: list[Resource] = []  # The kinds of the Gateway API. Their objects were copied whole.
        self._ipv6_address = ""  # The IPv6 address of any Service.
        self._objects = 0
        self._pods = 0
        self._referenced: set[tuple[str, str]] = set()  # The group and kind of each owner.
        self._empty: set[tuple[Resource, str]] = set()
        self._kinds = [*COPIED, *(COPIED_FOR_TESTS if for_tests else ())]
        self._by_kind = {(each.group, each.kind): each for each in self._kinds}
        for resource in self._kinds:
            self._probe(resource)
        self._objects = self._pods = 0
        self.served = finish(discover(real))[0]
        self._custom = {
            (each.resource.group, each.resource.kind): each
            for each in self.served
            if each.preferred and each.resource.group not in BUILT_IN_GROUPS and "list" in each.verbs
        }
        self.is_knarr = "knarr" in self._get("/version").get("gitVersion", "")

    def batches(self) -> Iterator[Batch]:
        """The objects for the copy, a page at a time."""
        missing = substitutes.Substitutes(self.coverage)
        for resource in self._kinds:
            for items in self._pages(resource):
                kept = [each for each in items if self._is_wanted(resource, each)]
                for each in kept:
                    missing.note(resource, each)
                if resource == resources.SERVICES:
                    addresses = (address for each in kept for address in each["spec"].get("clusterIPs") or ())
                    self._ipv6_address = next((each for each in addresses if ":" in each), self._ipv6_address)
                if resource == resources.PODS:
                    placed = (each["spec"] for each in kept if each["spec"].get("nodeName"))
                    self.scheduler_names.update(each.get("schedulerName") or "default-scheduler" for each in placed)
                yield resource, self._cleaned(resource, kept)
        if not self.coverage.has(resources.NAMESPACES):
            yield resources.NAMESPACES, self._cleaned(resources.NAMESPACES, self._single_namespaces())
        yield from missing.objects()
        yield from self._ipv6_service_ranges()
        yield from self._definitions() if self._for_tests else ()
        yield from self._gateway_objects()
        yield from self._custom_owners()

    def _ipv6_service_ranges(self) -> Iterator[Batch]:
        """The IPv6 ranges of Services. If the user may not list them, the /64 of one Service's address is used."""
        try:
            listed = self._get(resources.SERVICE_CIDRS.path())["items"] or ()
            cidrs = [cidr for each in listed for cidr in each["spec"]["cidrs"] if ":" in cidr]
        except Forbidden, NotFound:
            cidrs = [str(ipaddress.ip_network(f"{self._ipv6_address}/64", strict=False))] if self._ipv6_address else []
        self.coverage.has_ipv6 = bool(cidrs)
        for number, cidr in enumerate(cidrs):
            kind = {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR"}
            yield resources.SERVICE_CIDRS, [kind | {"metadata": {"name": f"ipv6-{number}"}, "spec": {"cidrs": [cidr]}}]

    def _get(self, path: str, query: Query | None = None) -> Object:
        found: Object = json.loads(finish(self._real.request("GET", path, params=query)))
        return found

    def _probe(self, resource: Resource) -> None:
        """Record where the kind can be listed, and count its objects without reading them."""
        name = resource.group_resource
        is_limited = resource.namespaced and resources.PODS.group_resource in self.coverage.partial
        if not is_limited and self._probe_scope(resource, ""):
            self.coverage.complete.append(name)
            return
        namespaces = self.coverage.namespaces if resource.namespaced else []
        self.coverage.partial[name] = [each for each in namespaces if self._probe_scope(resource, each)]
        if resource in REQUIRED and (denied := sorted({*namespaces} - {*self.coverage.partial[name]})):
            raise PlanError(f"a plan must list {resource.plural} in the namespace {denied[0]}, which you may not do")

    def _probe_scope(self, resource: Resource, namespace: str) -> bool:
        try:
            page = self._get(resource.path(namespace), {"limit": "1"})
        except Forbidden:
            return False
        except NotFound:  # An older server lacks the kind.
            page = {"items": [], "metadata": {}}
        items = page["items"] or []
        if not items and not continue_token(page):
            self._empty.add((resource, namespace))
        # EndpointSlices do not count towards the size limit, because only a few of them are copied.
        if resource != resources.ENDPOINT_SLICES:
            self._count(resource, len(items) + (page["metadata"].get("remainingItemCount") or 0))
        if resource == resources.SERVICES and items and "." in (address := items[0]["spec"].get("clusterIP", "")):
            self.service_range = str(ipaddress.ip_network(f"{address}/12", strict=False))
        return True

    def _count(self, resource: Resource, count: int) -> None:
        self._objects += count
        self._pods += count if resource == resources.PODS else 0
        if self._pods > PODS_MAX or self._objects > OBJECTS_MAX:
            limit = f"{PODS_MAX:,} pods" if self._pods > PODS_MAX else f"{OBJECTS_MAX:,} objects"
            raise PlanError(f"the cluster is too large to copy: it has more than {limit}")

    def _pages(self, resource: Resource) -> Iterator[list[Object]]:
        is_large = resource in (resources.SECRETS, resources.CONFIG_MAPS)
        query = {"limit": str(_LARGE_OBJECTS_PAGE if is_large else _PAGE)} | _FILTERS.get(resource, {})
        for namespace in self.coverage.partial.get(resource.group_resource, [""]):
            if (resource, namespace) in self._empty:
                continue
            for page in read_pages(partial(self._get, resource.path(namespace)), query):
                self._count(resource, len(page["items"] or ()))
                yield page["items"] or []

    def _is_wanted(self, resource: Resource, item: Object) -> bool:
        """Whether to copy an object.

        A volume is left out if its claim was not read, because the copy would release a volume whose claim is missing.
        """
        if resource != resources.PERSISTENT_VOLUMES or not (claim := item["spec"].get("claimRef")):
            return True
        return self.coverage.has(resources.PERSISTENT_VOLUME_CLAIMS, claim.get("namespace", ""))

    def _cleaned(self, resource: Resource, items: Iterable[Object]) -> list[Object]:
        cleaned = [self.cleaner.clean(resource, each) for each in items]
        if resource in (resources.PODS, resources.NAMESPACES):
            return cleaned
        # Drop the terminating objects that have no finalizers after cleaning, because they are as good as deleted.
        return [
            each
            for each in cleaned
            if "deletionTimestamp" not in each["metadata"] or each["metadata"].get("finalizers")
        ]

    def _is_owner_copied(self, owner: Object, namespace: str) -> bool:
        """Whether the copy includes the owner that this owner reference names.

        A custom kind always counts as copied. If the kind turns out to be unreadable, the copy does not serve it, so
        the garbage collector keeps the dependents anyway.
        """
        key = owner.get("apiVersion", "").rpartition("/")[0], owner["kind"]
        if key[0] not in BUILT_IN_GROUPS:
            self._referenced.add(key)
            return True
        return key in self._by_kind and self.coverage.has(self._by_kind[key], namespace)

    def _single_namespaces(self) -> Iterator[Object]:
        """Read the namespaces one by one. A user who may not list namespaces can often read their own."""
        for name in self.coverage.namespaces:
            try:
                yield self._get(resources.NAMESPACES.path(name=name))
            except Forbidden:
                yield substitutes.namespace(name)
            except NotFound:
                continue

    def _definitions(self) -> Iterator[Batch]:
        """All CRDs, each followed by its objects."""
        self._probe(resources.CUSTOM_RESOURCE_DEFINITIONS)
        for definitions in self._pages(resources.CUSTOM_RESOURCE_DEFINITIONS):
            for each in self._cleaned(resources.CUSTOM_RESOURCE_DEFINITIONS, definitions):
                served = self._custom.pop((each["spec"]["group"], each["spec"]["names"]["kind"]), None)
                if served is not None and (items := self._custom_objects(served)) is not None:
                    yield resources.CUSTOM_RESOURCE_DEFINITIONS, [each]
                    yield served.resource, self._cleaned(served.resource, items)

    def _gateway_objects(self) -> Iterator[Batch]:
        for key in sorted(self._custom.keys() & {(group, kind) for kind, group in GROUPS.items()}):
            served = self._custom.pop(key)
            if (items := self._custom_objects(served)) is not None:
                self.gateway_kinds.append(served.resource)
                yield resources.CUSTOM_RESOURCE_DEFINITIONS, [substitutes.definition_of(served)]
                yield served.resource, self._cleaned(served.resource, items)

    def _custom_owners(self) -> Iterator[Batch]:
        """The custom objects that own copied objects. The copy needs them so that deleting an owner cascades."""
        while pending := sorted(self._referenced & self._custom.keys()):
            served = self._custom.pop(pending[0])
            if (items := self._custom_objects(served)) is not None:
                self.owner_kinds.append(served.resource)
                yield resources.CUSTOM_RESOURCE_DEFINITIONS, [substitutes.definition_of(served)]
                yield served.resource, self._cleaned(served.resource, map(substitutes.outline_of, items))

    def _custom_objects(self, served: ServedResource) -> list[Object] | None:
        """The objects of a custom kind.

        Returns None unless the user can read the kind in every namespace where they can read pods. With a partial list,
        an unread owner would look deleted.
        """
        resource = served.resource
        try:
            self._probe(resource)
            scopes = self.coverage.partial.get(resources.PODS.group_resource, [""])
            if all(self.coverage.has(resource, each) for each in scopes):
                return [each for page in self._pages(resource) for each in page]
        except ConnectionFailed:
            raise
        except ApiError:  # The kind's conversion webhook or its API server is down.
            pass
        self.coverage.unread_custom.append(resource.group_resource)
        return None
