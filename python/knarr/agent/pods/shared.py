"""The objects that all workers of a node share."""

import time
from collections.abc import Callable, Coroutine, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from knarr.client.protocol import Client
from knarr.volumes.disk.local_volumes import LocalVolumes

from ..devices.manager import DeviceManager, LazyClaims
from ..events import NodeRecorder
from ..host.cgroups import Cgroups
from ..host.pid_shares import PidShares
from ..images.pull import ImagePuller
from ..images.unpacked import UnpackedImages
from ..log_store.collector import LogCollector
from ..pools import Pools
from ..runtime import Runtime
from ..user_namespaces.manager import UserNamespaces
from ..volumes.csi.manager import CsiManager
from ..volumes.pod_certificates import PodCertificates
from ..volumes.trust_bundles import TrustBundles
from .observed import Rejection
from .pleg import Pleg
from .podspec import NodeFacts
from .referenced_objects import ObjectCache, TokenCache
from .resize import DeferredResize
from .status import Host

if TYPE_CHECKING:
    from ..images.store import ImageStore
    from . import v1


@dataclass(frozen=True, kw_only=True)
class WorkerContext:
    runtime: Runtime
    client: Client
    recorder: NodeRecorder
    images: ImagePuller
    objects: ObjectCache
    tokens: TokenCache
    cgroups: Cgroups | None
    pid_shares: PidShares | None
    host: Callable[[], Host]
    facts: Callable[[], NodeFacts]
    services: Callable[[], tuple[Mapping[str, Any], ...]]
    allocatable: Callable[[], Mapping[str, str]]
    pleg: Pleg
    check_resize: Callable[[DeferredResize], Rejection | None]
    local_volumes: LocalVolumes
    logs: LogCollector
    pools: Pools
    mounts: bool
    csi: CsiManager
    backoff_max: float
    unpacked_images: UnpackedImages | None = None
    trust_bundles: TrustBundles | None = None
    certificates: PodCertificates | None = None
    devices: DeviceManager | None = None
    claims: LazyClaims | None = None  # None on a hollow node, whose pods need no driver
    user_namespaces: UserNamespaces | None = None
    open_store: Callable[[], ImageStore] | None = None
    pod_stopped: Callable[[str], None] = lambda _: None
    """Releases the devices, claims and ids of the pod with this uid, whose containers have stopped for good."""
    clock: Callable[[], float] = time.time
    check_disk_share: Callable[[v1.Pod], str] = lambda _: ""
    """Returns why a new pod must wait for disk space, or ""."""
    check_network: Callable[[], str] = str  # returns why no new sandbox can be connected, or ""
    secure_pod: Callable[[str], Coroutine[Any, Any, None]] | None
    """Waits until the NetworkPolicies of the pod with this uid are in force. Raises StartFailed."""
    running_pods: Callable[[], Iterable[v1.Pod]]
    """The node's pods with a running container."""

    def claim_holders(self) -> set[str]:
        """The uids of the pods that have not yet released their ResourceClaims."""
        return self.claims.holders() if self.claims else set()
