"""`knarr scheduler`: the scheduler alone, for any Kubernetes cluster."""

import asyncio
import socket
import uuid
from typing import Final

from knarr._core import RemoteScheduler
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import ConfigError, connect
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import notify
from knarr.controllers.runtime.lease import Election, LostLease, run_as_leader, stop_on_signals
from knarr.files.scheduler_file import create_with_config

_LEASE_POLL_SECONDS: Final = 1.0


def run(kubeconfig: str | None, configuration: str | None, lease: str) -> None:
    """Run until SIGTERM. Without a kubeconfig, connect as kubectl does. Only the holder of `lease` places pods."""
    try:
        asyncio.run(_serve(kubeconfig, configuration, lease))
    except ConfigError as error:
        raise Refusal(str(error), "name another file with --kubeconfig") from None
    except ValueError as error:
        raise Refusal(str(error), "correct the file; docs/guides/scheduling.md has an example") from None
    except LostLease as error:
        raise Refusal(f"the Lease {error}", "start it again to wait for the Lease") from None


async def _serve(kubeconfig: str | None, configuration: str | None, lease: str) -> None:
    """Run the scheduler while it holds the Lease. Raises ValueError for an invalid configuration."""
    client = HttpClient(connect(kubeconfig), user_agent="knarr-scheduler")
    scheduler = create_with_config(configuration, lambda text: RemoteScheduler(client.transport, text))
    stop = stop_on_signals()
    election = Election(client, lease, f"{socket.gethostname()}_{uuid.uuid4()}")

    async def work() -> None:
        try:
            while True:
                scheduler.lead_for(election.seconds_left())
                await asyncio.sleep(_LEASE_POLL_SECONDS)
        finally:  # This runs before the Lease is released.
            await asyncio.to_thread(scheduler.stop)

    notify.report_ready()
    try:
        await run_as_leader(election, stop, work)
    finally:
        await asyncio.to_thread(scheduler.stop)
        await client.close()
