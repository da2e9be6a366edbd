"""The parts that provide the volumes of pods, and the tasks that look after local volumes."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial

from knarr.kits.tasks import Latch
from knarr.settings.volume_settings import parse_bin_retention
from knarr.volumes.disk.local_volumes import LocalVolumes
from knarr.volumes.disk.sizes import VolumeSizes
from knarr.volumes.node.bin_keeper import BinKeeper
from knarr.volumes.node.meter import VolumeMeter
from knarr.volumes.node.report import VolumeReport
from knarr.volumes.node.watch import VolumeWatch

from ..host import kubelet_directories
from ..images.unpacked import UnpackedImages
from ..volumes.csi.manager import CsiManager
from ..volumes.pod_certificates import PodCertificates
from ..volumes.trust_bundles import TrustBundles
from .base import BaseParts


@dataclass(frozen=True, kw_only=True)
class VolumeParts:
    csi: CsiManager
    trust_bundles: TrustBundles
    certificates: PodCertificates
    unpacked_images: UnpackedImages
    local_volumes: LocalVolumes
    sizes: VolumeSizes
    volume_report: VolumeReport
    volume_meter: VolumeMeter
    volume_watch: VolumeWatch
    bin_keeper: BinKeeper
    bin_changed: Latch


def build_volumes(base: BaseParts, stack: AsyncExitStack) -> VolumeParts:
    config = base.config
    client = base.connections.requests
    csi = CsiManager(client, config.node_name, kubelet_directories.root(config), config.pods_dir)
    stack.push_async_callback(csi.close)
    trust_bundles = TrustBundles(base.connections.own, base.table.objects_changed)
    stack.push_async_callback(trust_bundles.close)
    certificates = PodCertificates(client, lambda: base.node.node, base.table.objects_changed)
    stack.push_async_callback(certificates.close)
    sizes = VolumeSizes()
    stack.callback(sizes.close)

    volumes_changed, bin_changed, directories_changed = Latch(), Latch(), Latch()

    def wake_tasks() -> None:
        volumes_changed.set()
        bin_changed.set()
        directories_changed.set()

    def is_in_use(claim: str) -> bool:
        return any(worker.names_claim(claim) for worker in base.table.all_workers())

    on_change = partial(asyncio.get_running_loop().call_soon_threadsafe, wake_tasks)
    volumes = LocalVolumes(config.data_dir, config.volumes_path, on_change=on_change)
    watch = VolumeWatch(client, volumes, lambda: base.node.node, base.table.all_workers, directories_changed)
    stack.callback(watch.close)
    return VolumeParts(
        csi=csi,
        trust_bundles=trust_bundles,
        certificates=certificates,
        unpacked_images=UnpackedImages(config),
        local_volumes=volumes,
        sizes=sizes,
        volume_report=VolumeReport(client, config.node_name, volumes, volumes_changed),
        volume_meter=VolumeMeter(client, volumes, sizes, base.recorder, is_in_use),
        volume_watch=watch,
        bin_keeper=BinKeeper(volumes, base.recorder, parse_bin_retention(config.settings.volume_bin_retention)),
        bin_changed=bin_changed,
    )
