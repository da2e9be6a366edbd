"""The tasks that run as the administrator in the controllers' process: manifests, ACME, repairs, volumes, images.

The modules of the larger tasks are imported only when they are in use.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from knarr.client.events import Recorder
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, ObjectSink, VersionSink
from knarr.client.resources import CONFIG_MAPS, NODES, SECRETS
from knarr.cluster.api.admin_client import admin_connection
from knarr.cluster.config import Config
from knarr.cluster.roles.record_keeper import RECORDS, RecordKeeper
from knarr.controllers.runtime.leadership import Leadership
from knarr.conventions.image_space import REQUEST_LABEL
from knarr.ingress.settings import COPIES, COPIES_NAMESPACE, MANAGER, NAMESPACE, SETTINGS, IngressSettings
from knarr.kits.tasks import Latch, TaskSet
from knarr.volumes.master.service import VolumeService
lazy from knarr.images.collector import respond_to_nodes
lazy from knarr.ingress import fault_events, monitor, repair
lazy from knarr.manifests.follower import FIELD_MANAGER, DirectoryFollower


async def run_until(config: Config, end: Callable[[], Awaitable[object]]) -> None:
    async with HttpClient(admin_connection(config), user_agent="knarr-repair") as client:
        tasks: dict[str, Callable[[], Awaitable[None]]] = {"ingress": partial(_follow_ingress_settings, config)}
        tasks |= {name: RecordKeeper(client, resource, name).run for name, resource in RECORDS.items()}
        tasks["volumes"] = partial(_serve_volume_tasks, config)
        tasks["images"] = partial(_collect_images, client)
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
    async with HttpClient(admin_connection(config), user_agent=FIELD_MANAGER) as client:
        await DirectoryFollower(client, root, config.node_name, config.paths.manifest_state).run()


async def _serve_volume_tasks(config: Config) -> None:
    async with HttpClient(admin_connection(config), user_agent="knarr-volumes") as client:
        await VolumeService(client, config).run()


async def _collect_images(client: HttpClient) -> None:
    requested, recorder = Latch(), Recorder(client, "image-collector")
    requests = VersionSink(lambda *_: requested.set())

    async def respond() -> None:
        while True:
            if requests.versions:
                await Leadership(client).wait_until_leading(())
                await respond_to_nodes(client, recorder)
            await requested.wait()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(Informer(client, NODES, requests, label_selector=REQUEST_LABEL).run())
        await respond()


async def _follow_ingress_settings(config: Config) -> None:
    changed, repair_due = Latch(), Latch()

    def on_settings(*_: object) -> None:
        changed.set()
        repair_due.set()

    sink = ObjectSink(on_settings)
    copies = VersionSink(lambda *_: repair_due.set())

    async def keep_objects() -> None:
        while True:
            if sink.objects or copies.versions:
                await repair.run(client, repair_due)
            else:
                await repair_due.wait()

    async def follow() -> None:
        while True:
            settings = IngressSettings.parse(sink.objects.get((NAMESPACE, SETTINGS)))
            if sink.objects:
                await _supervise_until(changed.wait, leadership=partial(_watch_routes_while_leading, client, settings))
            else:
                await changed.wait()

    async with HttpClient(admin_connection(config), user_agent=MANAGER) as client:
        informer = Informer(client, CONFIG_MAPS, sink, namespace=NAMESPACE, field_selector=f"metadata.name={SETTINGS}")
        selector = f"metadata.name={COPIES}"
        copies_informer = Informer(client, SECRETS, copies, namespace=COPIES_NAMESPACE, field_selector=selector)
        await _supervise_until(follow, settings=informer.run, copies=copies_informer.run, objects=keep_objects)


async def _watch_routes_while_leading(client: HttpClient, settings: IngressSettings) -> None:
    leadership = Leadership(client)
    work = partial(monitor.run, client, settings) if settings.enabled else partial(fault_events.delete_all, client)
    while True:
        term = await leadership.wait_until_leading(())
        await _supervise_until(partial(leadership.wait_until_lost, term), routes=work)
