"""results.json: every recorded figure, in sections. Each section is from one run, and says how and where it was
measured. `python -m tools generate results` writes the tables of the documents from it."""

import json
import os
import platform
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path

from tests.support.programs import KNARR as KNARR
from tests.support.programs import KUBERNETES as KUBERNETES
from tests.support.programs import Unavailable as Unavailable

FILE = Path(__file__).parents[1] / "results.json"
KUBECTL, VICTORIALOGS, KOPF, RESTIC = "kubectl", "VictoriaLogs", "kopf", "restic"
RELEASES = ("0.1", "0.2", "0.3", "0.4", "0.5", "0.6")
RELEASE = RELEASES[-1]
LIGHTKUBE = "lightkube"
QUIET_NODE = "quiet node"
SOURCE_BUILD = "source build"
HISTORY_OFF, HISTORY_ON = "history off", "history on"
CORE_PATHS = ("rust", "Cargo.toml", "Cargo.lock", ".cargo", "rust-toolchain.toml")
PRODUCT_PATHS = (*CORE_PATHS, "python", "pyproject.toml")


@dataclass(frozen=True)
class Figure:
    """One row of a table. values: by column."""

    label: str
    unit: str
    values: Mapping[str, float]


@dataclass(frozen=True)
class Origin:
    """Where the figures of a section come from. peer: the release of Kubernetes or restic, if it was measured too."""

    command: str
    hardware: str
    commit: str
    date: str
    peer: str = ""

    @staticmethod
    def now(command: str) -> Origin:
        date = datetime.now(UTC).strftime("%Y-%m-%d")
        return Origin(command, _hardware(), _commit(), date)

    def is_current(self) -> bool:
        """Whether the product is still the one that was measured."""
        return is_same_code(self.commit) and not has_changes()


@dataclass(frozen=True)
class Section:
    origin: Origin
    figures: Sequence[Figure]


def column(name: str, rows: Sequence[tuple[str, str, float]]) -> list[Figure]:
    """The figures of one column, from (label, unit, value)."""
    return [Figure(label, unit, {name: value}) for label, unit, value in rows]


def merged(figures: Sequence[Figure]) -> list[Figure]:
    """One figure for each label and unit, with the columns of all."""
    rows: dict[tuple[str, str], dict[str, float]] = {}
    for figure in figures:
        rows.setdefault((figure.label, figure.unit), {}).update(figure.values)
    return [Figure(label, unit, values) for (label, unit), values in rows.items()]


def load() -> dict[str, Section]:
    return {
        name: Section(Origin(**section["origin"]), [Figure(**figure) for figure in section["figures"]])
        for name, section in json.loads(FILE.read_bytes()).items()
    }


def record(name: str, figures: Sequence[Figure], origin: Origin) -> None:
    """Store a section. It replaces the whole section of that name, so figures of different runs never mix."""
    save(load() | {name: Section(origin, merged(figures))})


def save(sections: Mapping[str, Section]) -> None:
    parts = []
    for key, section in sorted(sections.items()):
        rows = ",\n".join(f"   {json.dumps(asdict(_rounded(figure)))}" for figure in section.figures)
        parts.append(
            f' "{key}": {{\n  "origin": {json.dumps(asdict(section.origin))},\n  "figures": [\n{rows}\n  ]\n }}'
        )
    FILE.write_text("{\n" + ",\n".join(parts) + "\n}\n")


def _rounded(figure: Figure) -> Figure:
    values = {name: round(value) if value >= 100 else round(value, 3) for name, value in figure.values.items()}
    return Figure(figure.label, figure.unit, values)


def _hardware() -> str:
    models = [line for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name")]
    model = models[0].partition(":")[2].strip() if models else platform.machine()
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    return f"{os.cpu_count()} cores ({model}), {gib:.0f} GiB, Linux {platform.release().partition('-')[0]}"


def is_same_code(commit: str, paths: Sequence[str] = PRODUCT_PATHS) -> bool:
    """Whether this is a commit, and HEAD has the same files at these paths."""
    return _git("diff", "--quiet", commit, "HEAD", "--", *paths).returncode == 0


def has_changes() -> bool:
    return bool(_git("status", "--porcelain", "--", *PRODUCT_PATHS).stdout)


def _commit() -> str:
    commit = _git("rev-parse", "--short=8", "HEAD").stdout.strip() or "unknown"
    return f"{commit} with changes" if has_changes() else commit


def _git(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["git", *arguments], cwd=FILE.parents[1], capture_output=True, text=True)
