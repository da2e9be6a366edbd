"""The endpoints of a Service that have the same address family and ports, and the slices that hold them.

    a pod changes     ->  its endpoint is replaced, and its slice is unchecked
    a slice changes   ->  it is unchecked, and its endpoints are unplaced, whoever wrote it
    a plan            ->  compares the unchecked slices with their endpoints, and finds room for the unplaced ones

A slice is checked only when the view shows it with the right content. So a failed write needs no handling.
"""

from typing import Annotated, Any, Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import ENDPOINT_SLICES
from knarr.controllers._plans import delete_object
from knarr.controllers.runtime.declare import Lens, ObjectRow
from knarr.controllers.runtime.plan import Write
from knarr.controllers.services._endpoints import Service, target_ref

_DISTRIBUTIONS: Final = ("PreferClose", "PreferSameZone", "PreferSameNode")
_ENDPOINTS_MAX: Final = 100


class Slice(ObjectRow):
    labels: Annotated[dict[str, str] | None, "metadata.labels"]
    endpoints: Annotated[list[dict[str, Any]] | None, "endpoints"]


class Endpoint(NamedTuple):
    """One address of a pod. It needs a third of the memory of its form in a slice."""

    address: str
    name: str
    uid: str
    node: str | None
    zone: str | None
    hostname: str
    is_ready: bool
    is_serving: bool
    is_terminating: bool
    hinted_zone: str | None = None  # The zone that topology-aware routing has assigned.

    def to_object(self, service: Service) -> Object:
        conditions = {"ready": self.is_ready, "serving": self.is_serving, "terminating": self.is_terminating}
        endpoint: Object = {
            "addresses": [self.address],
            "conditions": conditions,
            "targetRef": target_ref(service.namespace, self.name, self.uid),
        }
        if self.node:
            endpoint["nodeName"] = self.node
        if self.zone:
            endpoint["zone"] = self.zone
        if self.hostname:
            endpoint["hostname"] = self.hostname
        if hints := self._hints(service):
            endpoint["hints"] = hints
        return endpoint

    def _hints(self, service: Service) -> Object:
        """The hints of topology-aware routing, or else those of the Service's trafficDistribution."""
        if self.hinted_zone:
            return {"forZones": [{"name": self.hinted_zone}]}
        if service.distribution not in _DISTRIBUTIONS or service.topology_aware or not self.is_ready:
            return {}
        node = self.node if service.distribution == "PreferSameNode" else None
        return {field: [{"name": name}] for field, name in (("forZones", self.zone), ("forNodes", node)) if name}


class SliceGroup:
    """The wanted endpoints and the existing slices of one family and one set of ports. Both are named by uid."""

    def __init__(self, service: Service, family: str, ports: list[Object]) -> None:
        self.family = family
        self.ports = ports
        self.endpoints: dict[str, Endpoint] = {}
        self._service = service
        self._members: dict[str, list[str]] = {}  # The endpoints of each slice, as of its last check.
        self._slice_of: dict[str, str] = {}
        self._unplaced: dict[str, None] = {}
        self._unchecked: set[str] = set()

    @property
    def is_unused(self) -> bool:
        return not self.endpoints and not self._members

    def put_endpoint(self, endpoint: Endpoint) -> None:
        if self.endpoints.get(endpoint.uid) == endpoint:
            return
        self.endpoints[endpoint.uid] = endpoint
        if holder := self._slice_of.get(endpoint.uid):
            self._unchecked.add(holder)
        else:
            self._unplaced[endpoint.uid] = None

    def remove_endpoint(self, uid: str) -> None:
        del self.endpoints[uid]
        self._unplaced.pop(uid, None)
        if holder := self._slice_of.pop(uid, None):
            self._unchecked.add(holder)

    def add_slice(self, uid: str) -> None:
        self._members[uid] = []
        self._unchecked.add(uid)

    def remove_slice(self, uid: str) -> None:
        for member in self._members.pop(uid):
            if self._slice_of.get(member) == uid:
                del self._slice_of[member]
                self._unplaced[member] = None
        self._unchecked.discard(uid)

    def plan(self, slices: Lens[Slice], template: Object, *, needs_placeholder: bool) -> list[Write]:
        """The writes that correct the slices.

        template: the fields of a slice that all groups share. needs_placeholder: the group must have one empty slice.
        """
        if not self._unchecked and not self._unplaced and (self._members or not needs_placeholder):
            return []
        rows = sorted(filter(None, map(slices.of_uid, self._unchecked)), key=lambda row: row.name)
        wrong = {row.uid for row in rows if not self._check(row, template["metadata"]["labels"])}
        # Empty slices stay unchecked, so that they are filled or deleted when the group changes.
        rows = [row for row in rows if row.uid in wrong or not self._members[row.uid]]
        self._unchecked = {row.uid for row in rows}
        added, left = self._distribute(rows)
        rows += filter(None, map(slices.of_uid, added.keys() - self._unchecked))
        writes = []
        for row in rows:
            members = self._members[row.uid] + added.get(row.uid, [])
            if not members and not (needs_placeholder and row is rows[0]):
                writes.append(delete_object(ENDPOINT_SLICES, row))
            elif row.uid in wrong or row.uid in added:
                body = self._body(template, members, name=row.name, uid=row.uid, resourceVersion=str(row.revision))
                writes.append(
                    Write("update", ENDPOINT_SLICES, row.namespace, row.name, body, uid=row.uid, revision=row.revision)
                )
        chunks = [left[start : start + _ENDPOINTS_MAX] for start in range(0, len(left), _ENDPOINTS_MAX)]
        for chunk in [[]] if needs_placeholder and not self._members else chunks:
            body = self._body(template, chunk, generateName=f"{self._service.name}-")
            writes.append(Write("create", ENDPOINT_SLICES, self._service.namespace, body=body))
        return writes

    def _check(self, row: Slice, labels: dict[str, str]) -> bool:
        """Give a slice the wanted endpoints that it lists and no other slice has. Returns whether it is correct."""
        members: dict[str, None] = {}
        for listed in row.endpoints or ():
            uid = (listed.get("targetRef") or {}).get("uid", "")
            if uid in self.endpoints and self._slice_of.setdefault(uid, row.uid) == row.uid:
                members[uid] = None
                self._unplaced.pop(uid, None)
        self._members[row.uid] = list(members)
        return (row.labels or {}) == labels and (row.endpoints or []) == self._objects(self._members[row.uid])

    def _distribute(self, written: list[Slice]) -> tuple[dict[str, list[str]], list[str]]:
        """Returns the unplaced endpoints that each slice gets, and those that need new slices.

        The slices that are written anyway come first, fullest first. Then comes the fullest slice that takes the rest.
        """
        left = list(self._unplaced)
        added: dict[str, list[str]] = {}
        for row in sorted(written, key=lambda row: -len(self._members[row.uid])):
            room = _ENDPOINTS_MAX - len(self._members[row.uid])
            if left and room > 0:
                added[row.uid] = left[:room]
                del left[:room]
        if not left:
            return added, left
        size_max = _ENDPOINTS_MAX - len(left)
        sizes = ((len(members), uid) for uid, members in self._members.items() if len(members) <= size_max)
        if fullest := max((each for each in sizes if each[1] not in added), default=None):
            return added | {fullest[1]: left}, []
        return added, left

    def _objects(self, members: list[str]) -> list[Object]:
        return [self.endpoints[uid].to_object(self._service) for uid in members]

    def _body(self, template: Object, members: list[str], **metadata: str) -> Object:
        own = {"addressType": self.family, "ports": self.ports, "endpoints": self._objects(members)}
        return template | {"metadata": template["metadata"] | metadata} | own
