"""The part of run.py that runs inside pytest. No file of the checkout is changed.

The directory RECORD gets each passed test's duration, and the lines that it reached in the files of RECORD_FILES.
MUTATED_FILE is imported from the text in MUTATED_SOURCE instead.
"""

import json
import os
import time
from importlib.machinery import SourceFileLoader
from pathlib import Path

import pytest
lazy import coverage


def _import_mutation(path: str, source: bytes) -> None:
    get_code = SourceFileLoader.get_code

    def get_mutated_code(loader: SourceFileLoader, name: str):
        return loader.source_to_code(source, path) if loader.path == path else get_code(loader, name)

    SourceFileLoader.get_code = get_mutated_code


if "MUTATED_FILE" in os.environ:
    _import_mutation(os.environ["MUTATED_FILE"], Path(os.environ["MUTATED_SOURCE"]).read_bytes())


class Recorder:
    def __init__(self, directory: Path, files: list[str]) -> None:
        self.name = directory / str(os.getpid())
        self.coverage = coverage.Coverage(f"{self.name}.coverage", config_file=False, include=files)
        self.coverage.set_option("run:core", "ctrace")  # the other cores record a line only once
        self.seconds: dict[str, float] = {}
        self.failed: set[str] = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item):
        if not self.seconds:
            self.coverage.start()
        self.coverage.switch_context(item.nodeid)
        start = time.monotonic()
        result = yield
        self.seconds[item.nodeid] = time.monotonic() - start
        return result

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.failed.add(report.nodeid)

    def pytest_sessionfinish(self) -> None:
        if self.seconds:
            self.coverage.stop()
            self.coverage.save()
            passed = {test: seconds for test, seconds in self.seconds.items() if test not in self.failed}
            Path(f"{self.name}.json").write_text(json.dumps(passed))


def pytest_configure(config: pytest.Config) -> None:
    if "RECORD" in os.environ:
        config.pluginmanager.register(
            Recorder(Path(os.environ["RECORD"]), os.environ["RECORD_FILES"].split(os.pathsep))
        )


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keeps the tests that ONLY_TESTS lists, in its order."""
    if "ONLY_TESTS" in os.environ:
        by_id = {item.nodeid: item for item in items}
        items[:] = [by_id[test] for test in json.loads(Path(os.environ["ONLY_TESTS"]).read_text()) if test in by_id]
