"""Builds and runs the tests of a Go module."""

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
BUILD_FLAGS = ("-gcflags", "all=-N -l -dwarf=false", "-gcflags", "std=-dwarf=false", "-ldflags", "-s -w")
LIBRARY = re.compile(r"^\t(k8s\.io/[a-z-]+) v0\.[1-9]\d\.\d+\b", re.M)
REQUIREMENT = re.compile(r"^\t(\S+) (v\S+)", re.M)
CONTROLLER_RUNTIME = "sigs.k8s.io/controller-runtime@v0.25.3"
VERDICT = re.compile(r"^\s*--- (PASS|FAIL): (\S+)", re.M)


@cache
def _go_path() -> str:
    return subprocess.check_output(["sh", ROOT / "tests/programs/go.sh"], text=True).strip()


def _go(directory: Path, *arguments: str | Path) -> str:
    environment = os.environ | {"CGO_ENABLED": "0", "GOFLAGS": "-mod=mod -buildvcs=false"}
    return subprocess.check_output([_go_path(), *arguments], cwd=directory, env=environment, text=True)


def build_program(source: Path, program: Path) -> None:
    """Build one Go file that uses controller-runtime."""
    _go(GoSuite(CONTROLLER_RUNTIME, ".").download(), "build", *BUILD_FLAGS, "-o", program, source)


def _shared_versions() -> str:
    """Lines for an operator's go.mod, with which it shares the compiled libraries of controller-runtime's suites."""
    source = GoSuite(CONTROLLER_RUNTIME, ".").download()
    targets = {path: f"{path} {version}" for path, version in REQUIREMENT.findall((source / "go.mod").read_text())}
    targets[CONTROLLER_RUNTIME.partition("@")[0]] = f"../{source.name}"
    return "".join(f"\nreplace {path} => {target}" for path, target in targets.items()) + "\n"


@dataclass(frozen=True)
class GoSuite:
    """The tests of one package. They start their own API server with envtest."""

    module: str  # PATH@VERSION
    package: str
    uses_ginkgo: bool = True
    is_operator: bool = False
    skipped: str = ""  # a pattern for -test.skip

    @property
    def _source(self) -> Path:
        return CACHE / self.module.rpartition("/")[2]

    @property
    def _program(self) -> Path:
        return self._source / self.package / "suite.test"

    def prepare(self) -> None:
        for script in (self.download() / self.package).glob("testdata/*.sh"):
            script.chmod(0o755)  # Go modules do not keep file modes.
        if not self._program.exists():
            _go(self._source, "test", "-c", "-vet=off", *BUILD_FLAGS, "-o", self._program, f"./{self.package}")

    def download(self) -> Path:
        if self._source.exists():
            return self._source
        replacements = _shared_versions() if self.is_operator else ""
        copy = CACHE / "download"
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(json.loads(_go(ROOT, "mod", "download", "-json", self.module))["Dir"], copy)
        subprocess.run(["chmod", "-R", "u+w", copy], check=True)
        version = "v0." + KUBERNETES.partition(".")[2]
        (copy / "go.mod").write_text(LIBRARY.sub(rf"\t\1 {version}", (copy / "go.mod").read_text()) + replacements)
        return copy.rename(self._source)

    def run(self, environment: Mapping[str, str], log: Path) -> dict[str, bool]:
        """Whether each test passed, by name. Tests that were skipped or not reached are absent."""
        report = log.with_suffix(".json")
        report.unlink(missing_ok=True)
        ginkgo = ["-ginkgo.seed=1", "-ginkgo.no-color", f"-ginkgo.json-report={report}"] if self.uses_ginkgo else []
        with log.open("wb") as output:
            ended = subprocess.run(
                [self._program, "-test.v", "-test.timeout=20m", f"-test.skip={self.skipped}", *ginkgo],
                cwd=self._program.parent,
                env=environment,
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
