"""The controllers' process: connects to the server, watches and reconciles until SIGTERM.

`knarr controllers` calls `run`. Controllers are found by name in `knarr.controllers`. Each controller's module defines
it as `CONTROLLER`.
"""

import asyncio
import logging
import os
import socket
import uuid
from collections.abc import Callable, Coroutine
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

lazy import uvloop

from knarr._core import View
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection, connect
from knarr.client.protocol import Resource
from knarr.client.resources import LEASES, PODS
from knarr.controllers import load
from knarr.controllers.runtime.backlog import work_off
from knarr.controllers.runtime.credentials import Credentials
from knarr.controllers.runtime.declare import Controller, bind_views, subscribe, view_requirements
from knarr.controllers.runtime.hooks import Hooks
from knarr.controllers.runtime.leadership import HEADER, Leadership
from knarr.controllers.runtime.lease import run_as_leader, stop_on_signals
from knarr.controllers.runtime.metrics import serve_port, serve_socket
from knarr.controllers.runtime.runner import Runner
from knarr.controllers.runtime.shares import NamespaceThrottle
from knarr.controllers.runtime.sources import CatalogSources, Source
from knarr.kits.tasks import supervise

_log = logging.getLogger(__name__)

_LEASE: Final = "knarr-controllers"


@dataclass(slots=True)
class RunConfig:
    """The configuration of the controllers' process."""

    kubeconfig: str | os.PathLike[str] | None = None  # By default, the file that kubectl would use.
    servers: tuple[str, ...] = ()  # These servers replace the kubeconfig's server.
    # The CA file to publish in the ConfigMaps kube-root-ca.crt. Without a file, those ConfigMaps are not written.
    root_ca: str | os.PathLike[str] | None = None
    controllers: tuple[str | Controller, ...] | None = None  # By default, all built-in controllers.
    leader_elect: bool = False  # Whether to acquire a Lease before acting.
    beside_server: bool = False  # Whether to act only while this machine's knarr master is the leader.
    lease: str = _LEASE  # The name of the Lease for `leader_elect`.
    on_ready: Callable[[], None] | None = None  # Called once, when all kinds but the deferred ones have been listed.
    own_accounts: bool = True  # Whether each controller uses its ServiceAccount instead of the process's user.
    metrics_port: int = 0  # The loopback port for /metrics; 0 for none.
    settings: dict[str, Any] = field(default_factory=dict)  # Controllers read these settings as `views.settings`.
    metrics_socket: Path | None = None  # The socket at which the local API server reads the metrics.


def run(config: RunConfig) -> None:
    """Run the controllers until SIGTERM or SIGINT. Raises LostLease, OSError, ConfigError."""
    run_in_new_loop(serve(config))


def run_until_outdated(configure: Callable[[], tuple[RunConfig, Coroutine[Any, Any, None]]]) -> None:
    """Like `run`, but restarts whenever the coroutine from `configure` returns, calling `configure` again."""

    async def serve_each() -> None:
        stop = stop_on_signals()
        while not stop.is_set():
            config, outdated = configure()
            await _run_until(outdated, serve(config, stop))

    run_in_new_loop(serve_each())


def run_in_new_loop(work: Coroutine[Any, Any, None]) -> None:
    uvloop.run(work)


async def serve(config: RunConfig, stop: asyncio.Event | None = None, hooks: Hooks | None = None) -> None:
    """Run the controllers in the current event loop until `stop` is set, or by default until a signal."""
    hooks = hooks or Hooks()
    connection = hooks.connection or connect(config.kubeconfig)
    if config.servers:
        connection = connection.with_servers(*config.servers)
    if stop is None:
        stop = stop_on_signals()
    async with HttpClient(connection, user_agent="knarr-controllers") as client:
        if not config.leader_elect:
            return await run_as_leader(
                None, stop, lambda: _watch_and_reconcile(config, connection, client, lambda: True, hooks)
            )
        async with HttpClient(connection, user_agent="knarr-controllers") as lease_client:
            identity = f"{socket.gethostname()}_{uuid.uuid4()}"
            election = hooks.election = hooks.create_election(lease_client, config.lease, identity)
            await run_as_leader(
                election, stop, lambda: _watch_and_reconcile(config, connection, client, election.is_held, hooks)
            )


async def _watch_and_reconcile(
    config: RunConfig, connection: Connection, client: HttpClient, may_act: Callable[[], bool], hooks: Hooks
) -> None:
    """Keep the views up to date, and reconcile. With `beside_server`, reconcile only while the local server leads."""
    controllers = load(config.controllers)
    operators = [each for each in config.controllers or () if isinstance(each, Controller)]
    settings = dict(config.settings)
    if config.root_ca is not None:
        with open(config.root_ca, encoding="ascii") as file:  # noqa: ASYNC230 - a kilobyte, once
            settings["root_ca"] = file.read()
    metrics, sources = hooks.metrics, hooks.sources
    for controller in controllers:
        metrics.queue(controller.name)  # a follower exports these metrics too
    for resource, (fields, indexes, labels) in view_requirements(controllers).items():
        # Users' controllers may need the names of all volumes, so token volumes are not masked for them.
        is_masked = resource == PODS and not operators
        view = View(fields, indexes=indexes, label_index=labels, mask_token_volumes=is_masked)
        # Changes of Leases are not urgent, and neither is any change on a follower, so the server may delay them.
        query = f"background={'true' if resource == LEASES else 'follower'}" if config.beside_server else ""
        sources[resource] = Source(client, resource, view, namespace=hooks.namespace, query=query)

    async def run_controllers(connection: Connection) -> None:
        credentials = Credentials(connection, client, own_accounts=config.own_accounts)
        try:
            await _run_controllers(controllers, operators, settings, client, credentials, hooks, may_act)
        finally:
            await credentials.close()

    async with asyncio.TaskGroup() as group:
        if config.metrics_port:
            group.create_task(serve_port(metrics, config.metrics_port))
        if config.metrics_socket is not None:
            group.create_task(serve_socket(metrics, config.metrics_socket))
        required = {sources[watch.resource] for each in controllers for watch in each.watches if not watch.deferred}
        # Only the leader watches Leases, because their renewals are nearly all of the changes in a quiet cluster.
        leases = sources.get(LEASES) if config.beside_server else None
        required -= {leases}
        for source in sources.values():
            if source is not leases:
                group.create_task(source.informer.run() if source in required else source.run_once_served())
        await asyncio.gather(*(source.informer.synced.wait() for source in required))
        if config.on_ready is not None:
            config.on_ready()
        if not config.beside_server:
            await run_controllers(connection)
        leadership = Leadership(client)
        while True:
            term = await leadership.wait_until_leading(required)
            async with leases.running() if leases else nullcontext():
                await _run_until(
                    leadership.wait_until_lost(term), run_controllers(connection.with_headers(**{HEADER: str(term)}))
                )


async def _run_until(end: Coroutine[Any, Any, None], work: Coroutine[Any, Any, None]) -> None:
    """Run `work` until it or `end` completes. Exceptions propagate."""
    tasks = [asyncio.create_task(end), asyncio.create_task(work)]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _run_controllers(
    controllers: list[Controller],
    operators: list[Controller],
    settings: dict[str, Any],
    client: HttpClient,
    credentials: Credentials,
    hooks: Hooks,
    may_act: Callable[[], bool],
) -> None:
    """Reconcile until cancelled, beginning with all existing keys. `operators` are the users' own controllers. They get
    no spare workers, because they may rely on the number of workers that they declare."""
    sources = hooks.sources
    views = {resource: source.view for resource, source in sources.items()}
    runners: list[Runner] = []
    shares = NamespaceThrottle()
    try:
        for controller in controllers:
            bound, shared = bind_views(controller, views, settings), None if controller in operators else shares
            runner = Runner(
                controller=controller,
                views=bound,
                sources=sources,
                client=credentials.client,
                metrics=hooks.metrics,
                may_act=may_act,
                shares=shared,
                hooks=hooks,
            )
            hooks.queues[controller.name] = runner.queue
            for resource, subscription, wakes in subscribe(controller, views):
                runner.connect(sources[resource], subscription, wakes)
            runners.append(runner)
        for source in sources.values():
            source.dispatch()
        async with asyncio.TaskGroup() as group:
            readers = [runner for runner in runners if runner.controller.catalog]
            for runner in runners:
                if not runner.controller.catalog:
                    group.create_task(runner.run())
            group.create_task(work_off([runner.backlog for runner in runners]))
            _log.info("controllers work", extra={"controllers": [controller.name for controller in controllers]})
            if readers:  # Start these controllers last, because their catalog must first list some 50 more kinds.
                catalog = _start_catalog(client, sources, readers, group)
                await catalog.synced.wait()
                for runner in readers:
                    group.create_task(runner.run())
        await asyncio.Event().wait()  # No controllers run. Block, because a return would look like lost leadership.
    finally:
        for runner in runners:
            runner.unsubscribe_all()


def _start_catalog(
    client: HttpClient, sources: dict[Resource, Source], readers: list[Runner], group: asyncio.TaskGroup
) -> CatalogSources:
    """Start the catalog, and pass it to every controller that declares it."""

    collectors = [runner for runner in readers if runner.controller.ownership]

    def on_new(source: Source) -> None:
        for runner in collectors:
            runner.follow_ownership(source)

    def on_gone(resource: Resource) -> None:
        for runner in collectors:
            runner.unfollow_ownership(resource)

    catalog = CatalogSources(
        client, sources, on_new, on_gone, lambda source: group.create_task(source.informer.run()), readers[0].record
    )
    for runner in readers:
        runner.set_catalog(catalog.catalog)
    group.create_task(supervise("catalog", catalog.run))
    return catalog
