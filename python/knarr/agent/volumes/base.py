"""The common parts of all volumes: their base class and its inputs."""

import math
from collections.abc import Awaitable, Callable, Hashable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from knarr.kits.system.presence import exists
from knarr.volumes.disk.local_volumes import LocalVolumes

from ..images.unpacked import UnpackedImages
from ..pods.env import Sources
from ..pools import Pools
from .csi.manager import CsiManager
from .errors import VolumeError
from .pod_certificates import PodCertificates
from .trust_bundles import TrustBundles

if TYPE_CHECKING:
    from ..pods import v1


class File(NamedTuple):
    data: bytes
    mode: int
    uid: int | None = None  # None means root.


class Budget:
    """Limits the number and size of the files in a pod's API volumes, such as configMap and secret.

    This is needed because a volume's `items` can repeat a key any number of times, and files that the agent writes do
    not count against the pod's own limits.
    """

    BYTES_MAX = 256 << 20
    BYTES_PER_FILE = 1 << 10
    ENTRIES_MAX = 20_000

    def __init__(self, pools: Pools, entries_max: int = ENTRIES_MAX) -> None:
        self._entries_max = entries_max
        self.computing = pools.loop_seconds.computing
        self._left, self._entries = self.BYTES_MAX, 0
        self._contents: dict[Hashable, bytes] = {}

    def content(self, source: Hashable, make: Callable[[], bytes]) -> bytes:
        """Return the cached content of a source, so that files with the same source share memory."""
        if source not in self._contents:
            self._contents[source] = make()
        return self._contents[source]

    def count(self, entries: int) -> None:
        """Count files or directories. Raises VolumeError."""
        self._entries += entries
        if self._entries > self._entries_max:
            raise VolumeError(f"the pod has more than {self._entries_max} files and directories from API objects")

    def file(self, data: bytes, mode: int) -> File:
        """Create a File, and charge it to the budget. Raises VolumeError."""
        self.count(1)
        self._left -= len(data) + self.BYTES_PER_FILE
        if self._left < 0:
            raise VolumeError(f"the pod's files from API objects are larger than {self.BYTES_MAX >> 20} MiB")
        return File(data, mode)


class Token(NamedTuple):
    """A bound ServiceAccount token."""

    value: str
    renew_at: float  # Unix time


TokenSource = Callable[[str, int], Awaitable[Token]]
"""Returns a token of the pod's ServiceAccount, given its audience and its lifetime in seconds. Raises VolumeError."""

VolumeLookup = Callable[[str], Awaitable[Mapping[str, Any]]]
"""Returns the PersistentVolume of the named claim. Raises VolumeError."""


async def _no_volume(claim: str) -> Mapping[str, Any]:
    raise VolumeError(f"the volume of claim {claim} is unknown")


@dataclass(frozen=True)
class Context:
    """The inputs of a volume. `warn` and `inform` record an Event."""

    pod: v1.Pod
    pod_dir: Path
    sources: Callable[[], Sources]
    token: TokenSource
    volume_of: VolumeLookup = _no_volume
    # The directory of the local volumes, directly below the data directory. Ignored if `local` is set.
    volumes_dir: Path | None = None
    mounts: bool = True  # whether this process may mount
    files: bool = True  # False on a hollow node, which writes no files
    warn: Callable[[str, str], None] = lambda _reason, _message: None
    is_in_use: Callable[[str], bool] = lambda _claim: False  # whether another running pod has the claim
    inform: Callable[[str, str], None] = lambda _reason, _message: None
    csi: CsiManager | None = None
    local: LocalVolumes | None = None  # the node's `local-path` volumes
    images: UnpackedImages | None = None
    trust_bundles: TrustBundles | None = None
    certificates: PodCertificates | None = None
    reject: Callable[[str, str], None] = lambda _reason, _message: None  # fails the pod

    @property
    def fs_group(self) -> int | None:
        value = (self.pod["spec"].get("securityContext") or {}).get("fsGroup")
        return None if value is None else int(value)

    def has_started(self) -> bool:
        """Whether a container has been prepared, which means that all volumes were set up and may be in use."""
        return exists(self.pod_dir / "containers")

    def directory(self, plugin: str, volume: str) -> Path:
        """Return a volume's directory in kubelet's layout, where other tools expect it."""
        return self.pod_dir / "volumes" / f"kubernetes.io~{plugin}" / volume


class Volume:
    """One volume of one pod. Containers mount `path`."""

    path: Path
    read_only: bool  # If true, this overrides the mount's setting.
    managed: bool  # The volume's files may get the pod's SELinux label.

    async def fetch(self, budget: Budget) -> None:
        """Get what `setup` needs from the API. Raises VolumeError."""

    def setup(self) -> None:
        """Create, update or repair the volume. Idempotent. Blocks. Raises VolumeError or OSError."""

    def renew_at(self) -> float:
        """Return the Unix time at which the volume must be refreshed, or infinity."""
        return math.inf

    def usage_limit(self) -> int | None:
        """Return the size limit in bytes that eviction enforces, or None."""
        return None


def item_file_mode(item: Mapping[str, Any], default: int) -> int:
    mode = item.get("mode")
    return default if mode is None else int(mode)
