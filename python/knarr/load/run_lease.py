"""Creates and renews the Lease that shows that a run is alive. Also finds other runs."""

import asyncio
from contextlib import suppress
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.pages import list_objects
from knarr.client.protocol import Object
from knarr.client.resources import LEASES, NAMESPACES, NODES
from knarr.conventions.load_runs import LABEL, RUN_LEASE_NAMESPACE, RUN_LEASE_SECONDS, run_lease_name, run_of
from knarr.kits import clock
from knarr.kits.text.timestamps import format_micro_time

RENEWAL_SECONDS: Final = RUN_LEASE_SECONDS / 5


async def create_lease(client: HttpClient, run: str) -> None:
    """Create the run's Lease. Raises ApiError."""
    metadata = {"name": run_lease_name(run), "namespace": RUN_LEASE_NAMESPACE, "labels": {LABEL: run}}
    spec = {"holderIdentity": run, "leaseDurationSeconds": RUN_LEASE_SECONDS} | _renewal()
    lease = {"apiVersion": LEASES.api_version, "kind": LEASES.kind, "metadata": metadata, "spec": spec}
    await client.call("POST", LEASES.path(RUN_LEASE_NAMESPACE), None, lease)


async def keep_renewing(client: HttpClient, run: str) -> None:
    path = LEASES.path(RUN_LEASE_NAMESPACE, run_lease_name(run))
    while True:
        await asyncio.sleep(RENEWAL_SECONDS)
        with suppress(ApiError):  # If the server fails, the scenario's steps report the failure.
            await client.call("PATCH", path, None, {"spec": _renewal()}, "application/merge-patch+json")


async def find_runs(client: HttpClient) -> dict[str, Object | None]:
    """The runs that have objects in the cluster, each with its Lease if that exists. Raises ApiError."""
    runs: dict[str, Object | None] = {}
    for resource in (NAMESPACES, NODES):
        async for item in list_objects(client, resource, label_selector=LABEL):
            runs[run_of(item)] = None
    async for lease in list_objects(client, LEASES, RUN_LEASE_NAMESPACE, label_selector=LABEL):
        runs[run_of(lease)] = lease
    runs.pop("", None)
    return runs


def _renewal() -> Object:
    return {"renewTime": format_micro_time(clock.now())}
