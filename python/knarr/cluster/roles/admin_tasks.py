"""The tasks of the controllers' process that act as the administrator: the manifests directory, and ACME.

Each is imported only when it is in use.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from knarr.client.http import HttpClient
from knarr.client.informer import Informer, ObjectSink
from knarr.client.resources import CONFIG_MAPS
from knarr.cluster.api.admin_client import admin_connection
from knarr.cluster.config import Config
from knarr.cluster.ingress.settings import MANAGER, NAMESPACE, SETTINGS, IngressSettings
from knarr.controllers.runtime.leadership import Leadership
from knarr.kits.tasks import Latch, TaskSet


async def run_until(config: Config, end: Callable[[], Awaitable[object]]) -> None:
    tasks = {"acme": partial(_follow_ingress_settings, config)}
    if config.manifests_dir:
        tasks["manifests"] = partial(_follow_manifests, config, Path(config.manifests_dir))
    await _supervise_until(end, **tasks)


async def _supervise_until(end: Callable[[], Awaitable[object]], **work: Callable[[], Awaitable[None]]) -> None:
    tasks = TaskSet("admin")
    try:
        for name, run in work.items():
            tasks.supervise(name, run)
        await end()
    finally:
        await tasks.close()


async def _follow_manifests(config: Config, root: Path) -> None:
    from knarr.cluster.manifests.follower import FIELD_MANAGER, DirectoryFollower

    async with HttpClient(admin_connection(config), user_agent=FIELD_MANAGER) as client:
        await DirectoryFollower(client, root, config.node_name, config.paths.manifest_state).run()


async def _follow_ingress_settings(config: Config) -> None:
    changed = Latch()
    sink = ObjectSink(lambda *_: changed.set())

    async def follow() -> None:
        while True:
            settings = IngressSettings.parse(sink.objects.get((NAMESPACE, SETTINGS)))
            if settings.enabled and settings.acme_email:
                await _supervise_until(changed.wait, leadership=partial(_issue_while_leading, client, settings))
            else:
                await changed.wait()

    async with HttpClient(admin_connection(config), user_agent=MANAGER) as client:
        informer = Informer(client, CONFIG_MAPS, sink, namespace=NAMESPACE, field_selector=f"metadata.name={SETTINGS}")
        await _supervise_until(follow, settings=informer.run)


async def _issue_while_leading(client: HttpClient, settings: IngressSettings) -> None:
    from knarr.cluster.ingress.issuer import Issuer

    leadership = Leadership(client)
    while True:
        term = await leadership.wait_until_leading(())
        await _supervise_until(partial(leadership.wait_until_lost, term), issuer=lambda: Issuer(client, settings).run())
