"""Goal: a rename cannot silently break a test or benchmark that tests/run.sh does not run. Method: imports their
modules, and compares the lists of tests with the tree."""

import pkgutil
import re
import shutil
import sys

import pytest
import yaml

from bench.harness.main import PARTS
from tests.support import stages
from tests.support.clusters import ROOT, run

TESTS = ROOT / "tests"
# These run in virtual environments of their own, and import nothing of this project.
FOREIGN_PROGRAMS = {"webs_with_kopf.py", "with_kopf.py", "with_kr8s.py"}


def test_every_script_and_benchmark_can_be_imported() -> None:
    modules = [
        ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for path in sorted([*TESTS.rglob("*.py"), *(ROOT / "bench").rglob("*.py")])
        if not path.name.startswith(("test_", "__init__")) and path.name not in FOREIGN_PROGRAMS
    ]
    done = run(sys.executable, "-c", f"import {', '.join(modules)}", PYTHONPATH=str(ROOT))
    assert done.code == 0, done.err


def test_every_benchmark_names_a_function() -> None:
    assert [part for part, name in PARTS.items() if not callable(pkgutil.resolve_name(name))] == []


def test_every_test_is_in_a_file_that_pytest_collects() -> None:
    others = [path for path in TESTS.rglob("*.py") if not path.name.startswith("test_")]
    assert [path for path in others if re.search(r"^ *(async )?def test_", path.read_text(), re.M)] == []


@pytest.mark.parametrize("name", ["LONG", "SYSTEM", "SLOW", "LONGEST_FILES"])
def test_listed_tests_exist(name: str) -> None:
    def exists(line: str) -> bool:
        files, _, test = line.partition("::")
        definition = "(def|class) " + re.split(r"[*\[:]", test)[0]
        return any(re.search(definition, path.read_text()) for path in TESTS.glob(files))

    assert [line for line in getattr(stages, name) if not exists(line)] == []


@pytest.mark.parametrize("failing", ["", "first", "second"])
def test_ci_runs_the_readmes_command_and_then_the_rest_even_after_a_failure(tmp_path, failing) -> None:
    (tmp_path / "tests").mkdir()
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    script = f'echo "[$*]"; call=${{1:+second}}; [ "${{call:-first}}" != "{failing}" ]'
    (tmp_path / "tests" / "run.sh").write_text(script)
    done = run(tmp_path / ".ci" / "run")
    assert (done.out, done.code) == ("[]\n[lint tidy cluster rust]\n", 1 if failing else 0)


def test_the_manual_tests_are_documented_and_run_weekly() -> None:
    names = set(re.findall(r"^test_(\w+)\(\)", (TESTS / "manual.sh").read_text(), re.M))
    names |= {script.parent.name for script in TESTS.glob("*/*/run.sh")}
    assert {path.parent.name for path in TESTS.glob("manual/*/*.py")} <= names
    assert names <= set(re.findall(r"^\| `(\w+)", (ROOT / "docs" / "maintainers" / "testing.md").read_text(), re.M))
    workflow = yaml.safe_load((ROOT / ".github" / "workflows" / "weekly.yml").read_text())
    weekly = {command.split()[0] for command in workflow["jobs"]["manual"]["strategy"]["matrix"]["test"]}
    assert weekly == names - {"packages", "record", "runtimes"}
