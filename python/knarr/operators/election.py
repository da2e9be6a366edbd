"""Leader election for an operator whose roles may not allow its Lease.

Without `lease=`, `roles()` cannot know which Lease name `run` will get, and RBAC has no way to allow every Lease except
the control plane's. So the requested Lease may be forbidden. The operator then uses a substitute: a Lease that is named
after its account, and annotated with the requested name.

Once a substitute exists, a candidate with access to both Leases must hold both. A candidate with access to only one
Lease must hold that Lease.
"""

import time
from typing import Final

from knarr.client.errors import Forbidden, NotFound
from knarr.client.protocol import Client
from knarr.client.resources import LEASES
from knarr.controllers.runtime.lease import DURATION_SECONDS, Election
from knarr.kits.log_format import library_logger

_log = library_logger(__name__)

_SUBSTITUTE_FOR: Final = "knarr.dev/substitute-for"
_SUBSTITUTE_WARNING: Final = (
    "the lease is forbidden, so a substitute is used, and an operator with another account could be active at the same"
    " time; pass lease= to roles()"
)


class ElectionWithSubstitute(Election):
    """A candidate for the Lease `name`. It uses the Lease `substitute` if access to `name` is forbidden."""

    def __init__(self, client: Client, name: str, identity: str, substitute: str) -> None:
        super().__init__(client, name, identity)
        self._substitute = Election(client, substitute, identity)
        # The substitute's holder may keep working until this time, even if the substitute can no longer be read.
        self._substitute_valid_until = 0.0
        self._is_substitute_forbidden = False

    async def _acquire_or_renew(self, now: str) -> bool:
        is_held = await self._acquire_or_renew_both(now)
        # Stop working at once: after a change of the roles, another candidate may get the other Lease without waiting.
        if not is_held:
            self._valid_until = 0.0
        return is_held

    async def _acquire_or_renew_both(self, now: str) -> bool:
        if self._is_substitute_forbidden and self.is_held():
            return await super()._acquire_or_renew(now)
        replaced = await self._read_replaced_name()
        if replaced == self._name:
            self._substitute_valid_until = time.monotonic() + DURATION_SECONDS
            if not await self._substitute._acquire_or_renew(now):
                return False
        elif time.monotonic() < self._substitute_valid_until and not self.is_held():
            return False
        try:
            return await super()._acquire_or_renew(now)
        except Forbidden:
            if replaced is None:
                await self._create_substitute()
                return False
            if replaced != self._name:
                raise
        if not self.is_held():
            fields = {"lease": self._name, "substitute": self._substitute._name}
            _log.warning(_SUBSTITUTE_WARNING, extra=fields)
        return True

    async def _read_replaced_name(self) -> str | None:
        """The name of the Lease that the substitute replaces. None if there is no substitute; "" if it is unusable."""
        self._is_substitute_forbidden = False
        try:
            lease = await self._client.get(LEASES, self._substitute._name, self._namespace)
        except NotFound:
            return None
        except Forbidden:
            self._is_substitute_forbidden = True
            return ""
        return str((lease["metadata"].get("annotations") or {}).get(_SUBSTITUTE_FOR, ""))

    async def _create_substitute(self) -> None:
        """Create the substitute Lease.

        It is created with a dummy holder, so nobody can acquire it for one lease duration. By then, any holder of the
        requested Lease has stopped.
        """
        metadata = {"name": self._substitute._name, "annotations": {_SUBSTITUTE_FOR: self._name}}
        spec = {"holderIdentity": f"the holder of {self._name}", "leaseDurationSeconds": DURATION_SECONDS}
        await self._substitute._create(
            {"apiVersion": LEASES.api_version, "kind": LEASES.kind, "metadata": metadata, "spec": spec}
        )

    async def release(self) -> None:
        await super().release()
        if self._substitute_valid_until:
            await self._substitute.release()
