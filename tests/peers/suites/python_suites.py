"""Runs the tests in a source package from PyPI."""

import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from xml.etree import ElementTree

from tests.peers.suites.go_suites import CACHE

HERE = Path(__file__).parent
PYTHON = CACHE / "python" / "bin" / "python"
PIP = (PYTHON, "-m", "pip", "--disable-pip-version-check", "-q")


@cache
def _create_environment() -> None:
    if not PYTHON.exists():
        subprocess.run([sys.executable, "-m", "venv", PYTHON.parents[1]], check=True)
    subprocess.run([*PIP, "install", "--no-compile", "-r", HERE / "requirements.txt"], check=True)


@dataclass(frozen=True)
class PythonSuite:
    """Tests that expect a whole cluster. requirements.txt has the package's version."""

    package: str
    paths: tuple[str, ...]

    @property
    def _source(self) -> Path:
        versions = dict(line.split("==") for line in (HERE / "requirements.txt").read_text().split())
        return CACHE / f"{self.package}-{versions[self.package]}"

    def prepare(self) -> None:
        _create_environment()
        if not self._source.exists():
            pinned = ("-c", HERE / "requirements.txt", "--no-deps", "--no-binary", self.package)
            subprocess.run([*PIP, "download", *pinned, self.package], cwd=CACHE, check=True)
            subprocess.run(["tar", "xf", f"{self._source}.tar.gz"], cwd=CACHE, check=True)

    def run(self, environment: Mapping[str, str], log: Path) -> dict[str, bool]:
        """Whether each test passed, by name. Skipped tests are absent."""
        report = log.with_suffix(".xml")
        report.unlink(missing_ok=True)
        # Without a file of its own, pytest would use knarr's, which is in a parent directory.
        (self._source / "pytest.ini").write_text("[pytest]\nasyncio_mode = auto\ntimeout = 120\n")
        with log.open("wb") as output:
            subprocess.run(
                [
                    PYTHON,
                    "-m",
                    "pytest",
                    "-v",
                    "--tb=short",
                    "-p",
                    "existing_cluster",
                    f"--junitxml={report}",
                    *self.paths,
                ],
                cwd=self._source,
                env={**environment, "PYTHONPATH": str(HERE / "plugins")},
                stdout=output,
                stderr=output,
            )
        results: dict[str, bool] = {}
        for case in ElementTree.parse(report).iter("testcase"):
            if case.find("skipped") is None:
                name = f"{case.get('classname')}.{case.get('name')}"
                results[name] = results.get(name, True) and not {each.tag for each in case} & {"failure", "error"}
        return results
