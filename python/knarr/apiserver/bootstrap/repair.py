"""Creates bootstrap objects again after somebody has deleted them.

A check reads only this master's memory, and writes nothing while all objects exist. An object is created once it has
been missing at two checks in a row, so that `kubectl replace --force` can put its own object in place. Objects that
exist are never changed here.
"""

import json
import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import cache
from typing import Final, NamedTuple

from knarr import _core
from knarr.apiserver.local import ANY_REVISION, Local
from knarr.errors import AlreadyExists, NotFound, StatusError
from knarr.kits.objects import Object

log = logging.getLogger("knarr.apiserver")

_RANGE_FINALIZER: Final = "networking.k8s.io/service-cidr-finalizer"
_MERGE_PATCH: Final = "application/merge-patch+json"

Create = Callable[[Local, Object], object]


class _Address(NamedTuple):
    group: str
    version: str
    plural: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return "/".join(filter(None, (self.plural, self.namespace, self.name)))


class Repairer:
    """Recreates missing `objects`, in their order.

    creators: functions by plural, for the resources that need more than a plain create request.
    """

    def __init__(
        self, machinery: _core.Machinery, local: Local, objects: Iterable[Object], creators: Mapping[str, Create]
    ) -> None:
        self._machinery = machinery
        self._local = local
        self._creators = creators
        # Store the objects as JSON text: the hundreds of roles would take ten times the memory as dicts.
        self._wanted = {_Address(*local.of(each), each["metadata"]["name"]): json.dumps(each) for each in objects}
        # Each missing object has the error of its last attempt, or None before the first attempt.
        self._missing: dict[_Address, str | None] = {}

    @property
    def is_urgent(self) -> bool:
        """Whether a missing object still needs its second check."""
        return None in self._missing.values()

    def check(self) -> None:
        """Find the missing objects, and create those that were also missing at the last check. Raises StatusError."""
        before = self._missing
        self._missing = {address: before.get(address) for address in self._find_missing()}
        for address in [each for each in self._missing if each in before]:
            try:
                self._create(address)
                del self._missing[address]
            except StatusError as error:  # One failure must not hold up the other objects.
                if str(error) != self._missing[address]:
                    fields = {"object": str(address), "error": str(error)}
                    log.warning("could not create a deleted object again", extra=fields)
                self._missing[address] = str(error)

    def _find_missing(self) -> list[_Address]:
        @cache
        def names_of(group: str, version: str, plural: str) -> set[str]:
            return {name for name, _ in self._machinery.revisions(group, version, plural)}

        def is_present(address: _Address) -> bool:
            if address.plural == "storageclasses":  # The default class counts as present if any class exists.
                return bool(names_of(*address[:3]))
            if address.plural == "servicecidrs":
                found = self._read(address)
                return found is not None and "deletionTimestamp" not in found["metadata"]
            return self._read(address) is not None if address.namespace else address.name in names_of(*address[:3])

        return [address for address in self._wanted if not is_present(address)]

    def _read(self, address: _Address) -> Object | None:
        try:
            return self._local.request("get", *address, query=ANY_REVISION)
        except NotFound:
            return None

    def _create(self, address: _Address) -> None:
        wanted = json.loads(self._wanted[address])
        if address.plural == "servicecidrs":
            self._finish_deletion(address, wanted)
        create = self._creators.get(address.plural, Local.create)
        with suppress(AlreadyExists):
            create(self._local, wanted)
            log.warning("created a deleted object again", extra={"object": str(address)})

    def _finish_deletion(self, address: _Address, wanted: Object) -> None:
        """Finish the deletion of the default ServiceCIDR.

        A terminating range allocates no addresses, and its finalizer waits until its Services are deleted. The Service
        `kubernetes` always stays, so the deletion would never finish. Therefore this removes the finalizer.
        """
        found = self._read(address)
        if found is not None and "deletionTimestamp" in found["metadata"]:
            wanted["spec"]["cidrs"] += found["spec"]["cidrs"][1:]  # Recreate the IPv6 range too.
            kept = [each for each in found["metadata"].get("finalizers", ()) if each != _RANGE_FINALIZER]
            body = {"metadata": {"finalizers": kept, "resourceVersion": found["metadata"]["resourceVersion"]}}
            self._local.request("patch", *address, body=body, content_type=_MERGE_PATCH)
