"""Hooks that let `knarr.operators` restrict and observe the runtime. The built-in controllers use the defaults."""

from knarr.client.http import HttpClient, Outcomes
from knarr.client.kubeconfig import Connection
from knarr.client.protocol import Resource
from knarr.controllers.runtime.lease import Election
from knarr.controllers.runtime.metrics import Metrics
from knarr.controllers.runtime.plan import Write
from knarr.controllers.runtime.queue import WorkQueue
from knarr.controllers.runtime.sources import Source


class Hooks:
    """The options and the visible state of one call of `serve`."""

    is_strict = False  # In a test: the server must reject unknown fields, and a reconcile cannot end the process.

    def __init__(self, connection: Connection | None = None, namespace: str = "") -> None:
        self.connection = connection  # The connection replaces the kubeconfig.
        self.namespace = namespace  # The only namespace to watch. The election's Lease is in it too.
        self.metrics = Metrics()
        self.election: Election | None = None
        self.sources: dict[Resource, Source] = {}
        self.queues: dict[str, WorkQueue] = {}  # The queue of each controller, once the controllers have started.

    def create_election(self, client: HttpClient, lease: str, identity: str) -> Election:
        return Election(client, lease, identity, self.namespace)

    def on_failure(self, controller: str, key: str, error: BaseException) -> None:
        """Called when a reconcile has raised, or one of its requests has failed."""

    def on_woken(self, controller: str, resource: Resource, keys: list[str]) -> None:
        """Called when changes of this kind have woken the keys."""

    def on_executed(self, controller: str, key: str, writes: list[Write], outcomes: Outcomes) -> None:
        """Called with the results of a key's writes."""

    def on_written(self, client: HttpClient) -> None:
        """Called when the writes of a plan have been sent with this client."""
