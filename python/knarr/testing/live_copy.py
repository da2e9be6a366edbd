"""Implements `Cluster.copy_of`.

Unlike the copy that `knarr plan` makes, this copy runs continuously. It also has the kinds that tests may read.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Final

from knarr.apiserver import ApiServer, Options
from knarr.client import resources
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import connect
from knarr.client.wire import Blocking
from knarr.errors import AlreadyExists, Conflict, NotFound
from knarr.plan_engine.control_plane import disabled_plugins
from knarr.plan_engine.controllers import controller_names
from knarr.plan_engine.inventory import Inventory, load_objects
from knarr.plan_engine.kubelets import Kubelets
from knarr.plan_engine.provisioners import serve_volumes
from knarr.plan_engine.scheduling import bind_anywhere
from knarr.planning.guard import read_only
from knarr.planning.snapshot import Snapshot

_POLL_SECONDS: Final = 0.02
_FURTHER_CONTROLLERS: Final = ("clusterrole_aggregation", "endpoints", "endpointslice", "root_ca")


class LiveCopy:
    """A copy of a live cluster.

    The constructor checks the user's rights and the cluster's size. Raises ApiError, ConfigError, PlanError.
    """

    def __init__(self, kubeconfig: str | os.PathLike[str] | None, context: str) -> None:
        connection = connect(kubeconfig, context)
        real = read_only(HttpClient(connection, user_agent="knarr-client", wire=Blocking()))
        self._read = partial(Snapshot, real, [connection.namespace], for_tests=True)
        self._snapshot = self._read()
        self._is_used = False
        self.controllers = (*controller_names(is_knarr=self._snapshot.is_knarr), *_FURTHER_CONTROLLERS)

    def adapt(self, options: Options) -> Options:
        """The options for a server that `load` fills."""
        if self._is_used:
            self._snapshot = self._read()
        self._is_used = True
        coverage = self._snapshot.coverage
        return replace(
            options,
            service_cidr=self._snapshot.service_range,
            disabled_plugins=disabled_plugins(coverage),
            schedules=coverage.has(resources.NODES),
            bare=True,
        )

    def load(self, server: ApiServer) -> None:
        for resource, objects in self._snapshot.batches():
            load_objects(server, resource, objects)

    @contextmanager
    def standing_in(self, server: ApiServer) -> Iterator[None]:
        """Run the stand-ins for kubelets and provisioners during the block."""
        inventory = Inventory(server)
        inventory.refresh()
        kubelets = Kubelets(inventory, self._snapshot.coverage, has_any_image=True)
        stop = threading.Event()

        def run() -> None:
            handled = 0
            while not stop.wait(_POLL_SECONDS):
                if (revision := server.store.revision()) != handled:
                    inventory.refresh()
                    with suppress(AlreadyExists, Conflict, NotFound):  # A newer change exists, and triggers a retry.
                        self._run_stand_ins(inventory, kubelets)
                    handled = revision

        thread = threading.Thread(target=run, name="knarr-stand-ins", daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def _run_stand_ins(self, inventory: Inventory, kubelets: Kubelets) -> None:
        serve_volumes(inventory, self._snapshot.coverage)
        if not self._snapshot.coverage.has(resources.NODES):
            bind_anywhere(inventory)
        kubelets.end_pods()
        kubelets.start_pods()
