"""Builds and runs the tests of a Go module."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from knarr.kits.api_level import KUBERNETES

from tests.support.programs import ROOT

CACHE = ROOT / ".cache" / "suites"
# The flags and versions of tests/programs/get.sh, so that the libraries of Kubernetes are compiled only once.
BUILD_FLAGS = ("-vet=off", "-gcflags", "all=-N -l -dwarf=false", "-gcflags", "std=-dwarf=false", "-ldflags", "-s -w")
LIBRARY = re.compile(r"^\t(k8s\.io/[a-z-]+) v0\.[1-9]\d\.\d+\b", re.M)
VERDICT = re.compile(r"^\s*--- (PASS|FAIL): (\S+)", re.M)


@cache
def _go_path() -> str:
    return subprocess.check_output(["sh", ROOT / "tests/programs/go.sh"], text=True).strip()


def _go(directory: Path, *arguments: str | Path) -> str:
    environment = os.environ | {"CGO_ENABLED": "0", "GOFLAGS": "-mod=mod -buildvcs=false"}
    return subprocess.check_output([_go_path(), *arguments], cwd=directory, env=environment, text=True)


@dataclass(frozen=True)
class GoSuite:
    """The tests of one package. They expect an API server without controllers, scheduler or nodes."""

    module: str  # PATH@VERSION
    package: str
    uses_ginkgo: bool = True
    needs_node = False

    @property
    def _source(self) -> Path:
        return CACHE / self.module.rpartition("/")[2]

    @property
    def _program(self) -> Path:
        return self._source / self.package / "suite.test"

    def prepare(self) -> None:
        if not self._source.exists():
            self._download()
        if not self._program.exists():
            _go(self._source, "test", "-c", *BUILD_FLAGS, "-o", self._program, f"./{self.package}")

    def _download(self) -> None:
        copy = CACHE / "download"
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(json.loads(_go(ROOT, "mod", "download", "-json", self.module))["Dir"], copy)
        subprocess.run(["chmod", "-R", "u+w", copy], check=True)
        version = "v0." + KUBERNETES.partition(".")[2]
        (copy / "go.mod").write_text(LIBRARY.sub(rf"\t\1 {version}", (copy / "go.mod").read_text()))
        copy.rename(self._source)

    def run(self, environment: Mapping[str, str], log: Path) -> dict[str, bool]:
        """Whether each test passed, by name. Tests that were skipped or not reached are absent."""
        report = log.with_suffix(".json")
        report.unlink(missing_ok=True)
        ginkgo = ["-ginkgo.seed=1", "-ginkgo.no-color", f"-ginkgo.json-report={report}"] if self.uses_ginkgo else []
        with log.open("wb") as output:
            ended = subprocess.run(
                [self._program, "-test.v", "-test.timeout=20m", *ginkgo],
                cwd=self._program.parent,
                env={**environment, "USE_EXISTING_CLUSTER": "true"},
                stdout=output,
                stderr=output,
            )
        results = {name: verdict == "PASS" for verdict, name in VERDICT.findall(log.read_text(errors="replace"))}
        for spec in json.loads(report.read_bytes())[0]["SpecReports"] if report.exists() else ():
            if spec["LeafNodeType"] == "It" and spec["State"] not in ("skipped", "pending"):
                name = " ".join([*(spec["ContainerHierarchyTexts"] or ()), spec["LeafNodeText"]])
                results[name] = results.get(name, True) and spec["State"] == "passed"
        has_crashed = ended.returncode != (0 if all(results.values()) else 1)
        return results | {"the program ends normally": False} if has_crashed else results
