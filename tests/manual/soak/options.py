"""What the soak's command tells its worker."""

from dataclasses import dataclass
from pathlib import Path

from knarr.kits.system.paths import short_id

from tests.support.polling import DEADLINE_SECONDS

CONTAINERD_LOG = "agent/containerd/containerd.log"
BUSY_DEADLINE_SECONDS = 600.0
WARM_UP_SHARE = 0.25
# The server keeps five minutes of history, so its memory rises for longer than that.
MEMORY_WARM_UP_SECONDS_MIN = 600.0


@dataclass(frozen=True)
class Options:
    """seconds: for how long new rounds begin, including the warm-up. busy: the number of busy processes."""

    folder: str
    seed: int
    seconds: float
    busy: int
    nodes: int

    @property
    def deadline_seconds(self) -> float:
        """After this time, one step counts as hung."""
        return BUSY_DEADLINE_SECONDS if self.busy else DEADLINE_SECONDS

    @property
    def warm_up_seconds(self) -> float:
        return self.seconds * WARM_UP_SHARE

    @property
    def judges_memory(self) -> bool:
        return self.warm_up_seconds >= MEMORY_WARM_UP_SECONDS_MIN

    @property
    def data_dirs(self) -> list[Path]:
        """Each is named like its node."""
        return [Path(self.folder, f"node-{number}") for number in range(1, self.nodes + 1)]

    @property
    def cgroups(self) -> set[str]:
        """The names of the cgroups that hold all pods of a node."""
        return {f"knarr-{short_id(str(path), path.name)}" for path in self.data_dirs}
