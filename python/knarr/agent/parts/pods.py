"""The manager of the node's pods, what their workers share, and their cgroups."""

from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from knarr.client.informer import Informer, VersionSink
from knarr.client.resources import PODS
from knarr.kits.tasks import Latch

from ..config import AgentConfig, instance_id
from ..devices.manager import DeviceManager, LazyClaims
from ..host.cgroups import root_path
from ..host.freezer import Freezer
from ..host.pid_shares import PidShares
from ..images.lazy_store import open_store
from ..images.pull import ImagePuller
from ..images.pull_records import PullRecords
from ..images.rewritten_pulls import RewrittenPulls
from ..node.machine import unreserved_resources
from ..node.orphans import OrphanRemover
from ..node.pressure import check_admission
from ..node.qos_cgroups import QosGroups
from ..pods import admission
from ..pods.manager import PodManager
from ..pods.pleg import Pleg
from ..pods.referenced_objects import ObjectCache, TokenCache
from ..pods.shared import WorkerContext
from ..pods.status import Host
from ..pools import Pools
from ..runtime import Runtime
from ..user_namespaces.manager import UserNamespaces
from .base import BaseParts
from .network import NetworkParts
from .runtime import RuntimeParts
from .volumes import VolumeParts
lazy from ..devices.dra.manager import ClaimManager
lazy from ..images import pinned
lazy from ..images.peers import fetch_archive, other_nodes
lazy from ..images.sync import loaded_image_ids

if TYPE_CHECKING:
    from ..images.pinned import PinnedImages


@dataclass(frozen=True, kw_only=True)
class PodParts:
    manager: PodManager
    shared: WorkerContext
    orphans: OrphanRemover
    pod_watch: Informer
    qos: QosGroups | None
    pull_records: PullRecords | None
    pinned_images: PinnedImages | None


async def build_pods(
    base: BaseParts, runtime: RuntimeParts, volumes: VolumeParts, network: NetworkParts, stack: AsyncExitStack
) -> PodParts:
    config = base.config
    table = base.table
    pods_changed = Latch()
    qos, pid_shares = await _prepare_cgroups(base, runtime, pods_changed)
    pools = Pools(base.node.machine.memory, config.settings.max_pods)
    objects = ObjectCache(base.connections.objects, table.objects_changed, pools)
    stack.push_async_callback(objects.close)

    volumes.csi.add_plugin_type("DevicePlugin", base.device_plugins.serve_discovered)
    devices = DeviceManager(base.device_plugins, config.pods_dir, table.active_pods, table.objects_changed)
    claims = _lazy_claims(base)
    volumes.csi.add_plugin_type("DRAPlugin", claims.serve_driver)
    user_namespaces = UserNamespaces(config, runtime.runtime)

    def pod_stopped(uid: str) -> None:
        devices.release(uid)
        claims.release(uid)
        user_namespaces.release(uid)

    def report_addresses() -> None:
        for worker in table.all_workers():
            worker.objects_changed()

    base.node.addresses.listeners.append(report_addresses)
    orphans = _orphan_remover(base, runtime, volumes, pod_stopped)
    pull_records = _open_pull_records(config, runtime.runtime)
    pinned_images = _pinned_images(base, runtime.runtime, pull_records) if network.loaded_images else None
    shared = WorkerContext(
        client=base.connections.requests,
        recorder=base.recorder,
        allocatable=base.node.allocatable,
        check_resize=lambda request: table.check_resize(request, base.node.node),
        check_disk_share=base.disk_shares.reason_to_wait,
        check_network=base.pod_cidrs.why_not_ready,
        running_pods=table.running_pods,
        runtime=runtime.runtime,
        logs=runtime.logs,
        cgroups=runtime.cgroups,
        facts=runtime.facts,
        host=lambda: Host(base.node.addresses.ips, runtime.info.name),
        pleg=Pleg(runtime.runtime, instance_id(config), lambda: table.workers, orphans.remove_if_unknown),
        images=ImagePuller(
            runtime.runtime,
            registries=base.registries,
            records=pull_records,
            rewritten=RewrittenPulls.of(base.config, runtime.runtime, base.registries),
            loaded=network.loaded_images,
            pinned=pinned_images,
        ),
        csi=volumes.csi,
        local_volumes=volumes.local_volumes,
        unpacked_images=volumes.unpacked_images,
        trust_bundles=volumes.trust_bundles,
        certificates=volumes.certificates,
        services=lambda: tuple(network.services.objects.values()),
        secure_pod=None if network.network is None else network.network.secure_pod,
        objects=objects,
        tokens=TokenCache(base.connections.requests),
        pools=pools,
        pid_shares=pid_shares,
        backoff_max=config.settings.max_container_restart_period,
        mounts=config.real,
        devices=devices if config.real else None,
        claims=claims if config.real else None,
        user_namespaces=user_namespaces if config.real else None,
        open_store=partial(open_store, config),
        pod_stopped=pod_stopped,
    )
    manager = PodManager(
        config,
        shared,
        table,
        base.node,
        admit_handlers=_admit_handlers(base),
        orphans=orphans,
        tasks=base.tasks,
        pods_changed=pods_changed.set,
    )
    watch = _pod_watch(base, manager)
    return PodParts(
        manager=manager,
        shared=shared,
        orphans=orphans,
        pod_watch=watch,
        qos=qos,
        pull_records=pull_records,
        pinned_images=pinned_images,
    )


def _lazy_claims(base: BaseParts) -> LazyClaims:
    directory = base.config.data_dir / "agent" / "resource-claims"

    def warn(uid: str, reason: str, message: str) -> None:
        if worker := base.table.workers.get(uid):
            base.recorder.pod(worker.pod, "Warning", reason, message)

    def create() -> ClaimManager:
        client = base.connections.requests
        return ClaimManager(client, base.config.node_name, directory, base.tasks, base.table.objects_changed, warn)

    return LazyClaims(directory, create)


async def _prepare_cgroups(
    base: BaseParts, runtime: RuntimeParts, pods_changed: Latch
) -> tuple[QosGroups, PidShares] | tuple[None, None]:
    cgroups = runtime.cgroups
    if cgroups is None:
        return None, None
    config = base.config
    instance = instance_id(config)
    driver = runtime.info.cgroup_driver

    def for_pods() -> dict[str, int]:
        return unreserved_resources(base.node.machine, config)

    qos = QosGroups(cgroups, instance, driver, for_pods, base.table.active_pods, pods_changed)
    await qos.prepare()
    Freezer.of(cgroups).thaw_pods(root_path(instance, driver))
    limit = config.settings.pod_max_pids
    pid_shares = PidShares(
        cgroups, lambda: for_pods()["pid"], limit if limit > 0 else None, lambda: base.table.cgroups(runtime.facts())
    )
    return qos, pid_shares


def _orphan_remover(
    base: BaseParts, runtime: RuntimeParts, volumes: VolumeParts, pod_stopped: Callable[[str], None]
) -> OrphanRemover:
    return OrphanRemover(
        runtime=runtime.runtime,
        logs=runtime.logs,
        csi=volumes.csi,
        cgroups=runtime.cgroups,
        facts=runtime.facts,
        node=base.node,
        table=base.table,
        tasks=base.tasks,
        pod_stopped=pod_stopped,
    )


def _open_pull_records(config: AgentConfig, runtime: Runtime) -> PullRecords | None:
    if not config.real:
        return None
    return PullRecords(config.data_dir / "agent" / "image-pulls", runtime, partial(loaded_image_ids, config))


def _pinned_images(base: BaseParts, runtime: Runtime, records: PullRecords | None) -> PinnedImages:
    assert records is not None
    config = base.config
    return pinned.PinnedImages(
        runtime,
        partial(open_store, config),
        config.data_dir / "agent",
        records,
        base.registries,
        list_peers=partial(other_nodes, config, base.connections.proxy()),
        fetch=partial(fetch_archive, config),
    )


def _admit_handlers(base: BaseParts) -> list[admission.Handler]:
    return [
        lambda request: check_admission(
            request.pod, base.pressures.now, base.disk_shares.is_freeing_space(request.pod)
        ),
        *admission.FIT_HANDLERS,
        partial(admission.check_sysctls, allowed_unsafe=base.config.allowed_unsafe_sysctls),
    ]


def _pod_watch(base: BaseParts, manager: PodManager) -> Informer:
    return Informer(
        base.connections.own,
        PODS,
        VersionSink(manager.on_change),
        field_selector=f"spec.nodeName={base.config.node_name}",
        consistent=True,  # Pods missing from the first list are removed, so a stale list would kill pods.
        paced=True,
        urgent=True,
    )
