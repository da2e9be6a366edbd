"""Goal: only a tag that is the version makes a release, with all packages and nothing else, and from workflows that
nobody else can change. Method: runs deploy/release.sh in a made-up checkout, and reads the repository's settings."""

import hashlib
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.manual.coverage.summary import table

ROOT = Path(__file__).parents[2]
WORKFLOWS = sorted((ROOT / ".github" / "workflows").glob("*.yml"))
CHANGELOG = "# Changes\n\n## 1.10\n\nLater.\n\n## 1.1 (May)\n\n### New\n\nA thing.\n\n## 1.0.0\n\nEarlier.\n"
LINUX_PACKAGES = (
    "install.sh",
    "knarr-1.1.0.tar.gz",
    "knarr_1.1.0_amd64.deb",
    "knarr_1.1.0_arm64.deb",
    "knarr-1.1.0-cp315-abi3-manylinux_2_28_x86_64.whl",
    "knarr-1.1.0-cp315-abi3-manylinux_2_28_aarch64.whl",
)
MACOS_WHEEL = "knarr-1.1.0-cp315-abi3-macosx_11_0_arm64.whl"


def checksum_lines(*names: str) -> list[str]:
    """The content of each made-up package is its name."""
    return [f"{hashlib.sha256(name.encode()).hexdigest()}  {name}\n" for name in names]


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    (tmp_path / "deploy" / "lib").mkdir(parents=True)
    for script in ("deploy/release.sh", "deploy/lib/messages.sh"):
        shutil.copy(ROOT / script, tmp_path / script)
    manifest = re.sub(r'(?m)^version = ".*"$', 'version = "1.1.0"', (ROOT / "Cargo.toml").read_text())
    (tmp_path / "Cargo.toml").write_text(manifest)
    (tmp_path / "CHANGELOG.md").write_text(CHANGELOG)
    (tmp_path / "dist").mkdir()
    for name in (*LINUX_PACKAGES, MACOS_WHEEL):
        (tmp_path / "dist" / name).write_text(name)
    (tmp_path / "dist" / "SHA256SUMS").write_text("".join(checksum_lines(*LINUX_PACKAGES)))
    return tmp_path


def release(checkout: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["sh", "deploy/release.sh", *arguments], cwd=checkout, capture_output=True, text=True)


def check_rejected(checkout: Path, tag: str, message: str) -> None:
    checksums = (checkout / "dist" / "SHA256SUMS").read_text()
    done = release(checkout, tag, "dist")
    assert (done.returncode, done.stdout) == (1, "")
    assert message in done.stderr
    assert (checkout / "dist" / "SHA256SUMS").read_text() == checksums


def test_the_notes_are_the_versions_section_of_the_changelog(checkout: Path) -> None:
    done = release(checkout, "v1.1.0")
    assert (done.returncode, done.stdout) == (0, "### New\n\nA thing.\n")


def test_links_in_the_notes_lead_to_the_tags_manual(checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (checkout / "CHANGELOG.md").write_text("## 1.1\n\n[All](docs/README.md#start)\n")
    monkeypatch.setenv("REPOSITORY_URL", "https://example.com/a/b")
    assert release(checkout, "v1.1.0").stdout == "[All](https://example.com/a/b/blob/v1.1.0/docs/README.md#start)\n"


def test_every_package_gets_a_checksum(checkout: Path) -> None:
    assert release(checkout, "v1.1.0", "dist").returncode == 0
    lines = (checkout / "dist" / "SHA256SUMS").read_text().splitlines(keepends=True)
    assert sorted(lines) == sorted(checksum_lines(*LINUX_PACKAGES, MACOS_WHEEL))


@pytest.mark.parametrize("tag", ["v1.1.1", "v1.1", "1.1.0", "v1.1.0-rc1", "v*", ""])
def test_a_tag_that_is_not_the_version_is_rejected(checkout: Path, tag: str) -> None:
    check_rejected(checkout, tag, "but the version is 1.1.0")


@pytest.mark.parametrize("changelog", ["## 1.10\n\nLater.\n", "## 1.1.0\n\n## 1.0\n\nEarlier.\n"])
def test_a_version_without_notes_is_rejected(checkout: Path, changelog: str) -> None:
    (checkout / "CHANGELOG.md").write_text(changelog)
    check_rejected(checkout, "v1.1.0", "says nothing about 1.1.0")


@pytest.mark.parametrize("name", [*LINUX_PACKAGES, MACOS_WHEEL])
def test_a_missing_package_is_rejected(checkout: Path, name: str) -> None:
    (checkout / "dist" / name).unlink()
    check_rejected(checkout, "v1.1.0", "is missing")


@pytest.mark.parametrize(
    ("name", "message"),
    [("knarr_1.0.0_amd64.deb", "is not a package of 1.1.0"), ("knarr_1.1.0_amd64.deb", "differ from their checksums")],
)
def test_a_stray_or_changed_package_is_rejected(checkout: Path, name: str, message: str) -> None:
    (checkout / "dist" / name).write_text("other")
    check_rejected(checkout, "v1.1.0", message)


def test_actions_are_pinned_by_commit() -> None:
    actions = [action for path in WORKFLOWS for action in re.findall(r"\buses: (.*)", path.read_text())]
    assert actions
    assert [action for action in actions if not re.fullmatch(r"[\w/-]+@[0-9a-f]{40} # v[\d.]+", action)] == []


def test_only_the_job_that_releases_may_write() -> None:
    writers = []
    for path in WORKFLOWS:
        workflow = yaml.safe_load(path.read_text())
        assert workflow["permissions"] == {"contents": "read"}, path.name
        for name, job in workflow["jobs"].items():
            if "write" in str(job.get("permissions")):
                writers.append((path.name, name))
    assert writers == [("packages.yml", "release")]


def test_every_pattern_of_gitattributes_matches_a_file() -> None:
    def matches(pattern: str) -> bool:
        command = ["git", "ls-files", "--cached", "--ignored", f"--exclude={pattern}"]
        return bool(subprocess.run(command, cwd=ROOT, check=True, capture_output=True).stdout)

    patterns = re.findall(r"(?m)^([^#\s]\S*) ", (ROOT / ".gitattributes").read_text())
    assert [pattern for pattern in patterns if not matches(pattern)] == []


def test_coverage_is_summed_up_by_package() -> None:
    def file(branches_taken: int, branches: int) -> dict:
        lines = {"covered_lines": 5, "num_statements": 10}
        return {"summary": {**lines, "covered_branches": branches_taken, "num_branches": branches}}

    files = {
        "python/knarr/network/a.py": file(1, 2),
        "python/knarr/network/virtual/b.py": file(0, 8),
        "python/knarr/errors.py": file(0, 0),
    }
    assert table({"files": files}).splitlines()[2:] == [
        "| (top level) | none | 50 % of 10 |",
        "| network | 10 % of 10 | 50 % of 20 |",
        "| **all** | 10 % of 10 | 50 % of 30 |",
    ]
