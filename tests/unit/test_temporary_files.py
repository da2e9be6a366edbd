"""Goal: a run keeps only the temporary files that it still needs, or that explain a failure. Method: runs pytest."""

import sys

import pytest

from tests.support.clusters import ROOT, run

TEST_FILE = """
def test_nothing():
    pass

def test_write(tmp_path, session_tmp_path):
    (tmp_path / "{name}.own").touch()
    (session_tmp_path / "{name}.shared").touch()
    assert {passes}
"""


@pytest.mark.parametrize("workers", [0, 1])
def test_only_files_of_the_session_and_of_failed_tests_stay(tmp_path, workers):
    for name, passes in (("a", True), ("b", False), ("c", True)):
        (tmp_path / f"test_{name}.py").write_text(TEST_FILE.format(name=name, passes=passes))
    base = tmp_path / "base"
    plugins = ("--disable-plugin-autoload", "-p", "xdist", "-p", "tests.support.temporary_files")
    options = (f"--basetemp={base}", f"--numprocesses={workers}")

    done = run(sys.executable, "-m", "pytest", *plugins, *options, tmp_path, PYTHONPATH=str(ROOT))

    assert "1 failed, 5 passed" in done.out, done.out + done.err
    assert {path.name for path in base.rglob("?.*")} == {"a.shared", "b.shared", "c.shared", "b.own"}
    assert len(list(base.rglob("test_write[0-9]"))) == 3
