"""What the command tells its workers."""

from dataclasses import dataclass
from pathlib import Path

HOSTS = ("m1", "m2", "m3", "n1", "n2", "spare")


@dataclass(frozen=True)
class Options:
    """folder: has what the workers share. steps: of each sequence; 0 lets the seed choose. only: empty for all."""

    folder: str
    knarr: str
    runtime: str
    steps: int
    only: list[str]

    @property
    def clock(self) -> Path:
        return Path(self.folder, "clock.so")

    @property
    def images(self) -> Path:
        return Path(self.folder, "images.tar")
