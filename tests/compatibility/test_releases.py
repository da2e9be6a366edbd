"""Goal: each release in docs/reference/compatibility.md is recorded, and only that page names its commit."""

import re
import subprocess

from bench.harness.results import RELEASES
from tools.committed import ROOT

PAGE = "docs/reference/compatibility.md"
COMMITS = dict(re.findall(r"^\| ([\d.]+) \| `(\w+)`", (ROOT / PAGE).read_text(), re.MULTILINE))


def test_the_manual_the_old_stores_and_the_benchmarks_know_the_same_releases():
    stores = {file.name.removesuffix(".tar.xz") for file in ROOT.glob("tests/compatibility/old_stores/?.?.tar.xz")}
    assert set(COMMITS) == set(RELEASES) == stores


def test_only_one_page_names_the_commits_of_releases():
    command = ["git", "grep", "-lIE", "|".join(COMMITS.values())]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    measurements = {"bench/results.json", "docs/reference/benchmarks.md"}  # A measurement names its commit.
    assert set(found) - measurements == {PAGE}


def test_the_changelog_has_every_release():
    headings = re.findall(r"^## ([\d.]+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert set(COMMITS) <= set(headings)
