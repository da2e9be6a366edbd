"""Goal: everything that the documents mention exists. Method: their links, paths, commands, flags and kinds are
compared with the repository and the declarations."""

import importlib
import re
import subprocess
from pathlib import Path

import click
import pytest
from knarr.api import all_kinds
from knarr.cli.verbs import verb_names
from knarr.kubectl.main import command_names

from tests.support.doc_examples import SECTIONS
from tools.__main__ import GENERATORS

ROOT = Path(__file__).parents[2]
DOCUMENTS = sorted(path.relative_to(ROOT).as_posix() for path in [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])
PYTHON_BLOCK = re.compile(r"^```python\n.*?^```", re.MULTILINE | re.DOTALL)  # `class A[T](B)` is no link
LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
# a path in backticks that starts at the root of the repository
TREE_PATH = re.compile(r"`((?:bench|deploy|docs|proto|python|rust|tests|tools)/[\w./-]*[\w/])`")
DECISIONS = ROOT / "docs" / "maintainers" / "decisions"
REFERENCE = ROOT / "docs" / "reference"


def anchors(text: str) -> set[str]:
    """The anchors of a document's headings, as GitHub generates them."""
    titles = re.findall(r"^#+ (.+)$", text, re.M)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("document", DOCUMENTS)
def test_links_lead_somewhere(document: str) -> None:
    here = ROOT / document
    for target in LINK.findall(PYTHON_BLOCK.sub("", here.read_text())):
        if re.match(r"[a-z]+:", target):
            continue
        path, _, anchor = target.partition("#")
        there = (here.parent / path).resolve() if path else here
        assert there.exists(), f"{document} links to {target}"
        if anchor:
            assert anchor in anchors(there.read_text()), f"{document} links to {target}"


@pytest.mark.parametrize("document", DOCUMENTS)
def test_paths_that_are_named_exist(document: str) -> None:
    named = TREE_PATH.findall((ROOT / document).read_text())
    missing = [path for path in named if not (ROOT / path).exists()]
    assert not missing, f"{document} names {missing}"


def test_decisions_are_numbered_without_gaps_and_say_what_was_decided() -> None:
    files = sorted(DECISIONS.glob("*"))
    numbers = [re.fullmatch(r"(\d{4})-[a-z0-9-]+\.md", file.name) for file in files]
    assert all(numbers), [file.name for file, number in zip(files, numbers, strict=True) if not number]
    assert [int(number[1]) for number in numbers if number] == list(range(1, len(files) + 1))
    for file in files:
        text = file.read_text()
        assert text.startswith(f"# {file.name[:4]}: "), file.name
        for part in ("Context", "Decision", "Not chosen"):
            assert f"\n## {part}\n" in text, f"{file.name} has no part {part}"


def test_the_readme_begins_with_the_two_commands() -> None:
    lines = [line.split("#")[0].strip() for line in (ROOT / "README.md").read_text().splitlines()[:10]]
    assert [line for line in lines if line.startswith("sh ")] == ["sh deploy/up.sh", "sh tests/run.sh"]


@pytest.mark.parametrize(
    ("directory", "others"), [("docs", [f"{each}/*.md" for each in SECTIONS]), ("docs/maintainers", ["decisions"])]
)
def test_every_page_is_in_its_index(directory: str, others: list[str]) -> None:
    here = ROOT / directory
    paths = {path for pattern in ("*.md", *others) for path in here.glob(pattern)}
    pages = {path.relative_to(here).as_posix() for path in paths}
    assert pages - set(LINK.findall((here / "README.md").read_text())) == {"README.md"}


def test_pages_that_the_code_names_exist() -> None:
    """Hints and comments send their readers to the manual."""
    excluded = (":!proto", ":!*.json")
    search = ["git", "grep", "-IoE", r"(^|[ (`\"])docs/[a-z0-9/-]+\.md", "--", *excluded]
    matches = subprocess.run(search, cwd=ROOT, check=True, capture_output=True, text=True).stdout.splitlines()
    pages = {match[match.rindex("docs/") :] for match in matches}
    assert pages - {"docs/hosts.md"} <= set(DOCUMENTS)  # that page is containerd's


def test_the_reference_names_every_command_and_flag() -> None:
    own, kubectl = (REFERENCE / "commands.md").read_text(), (REFERENCE / "kubectl.md").read_text()
    assert not [name for name in command_names() if f"\n## knarr {name}" not in kubectl]
    for verb in verb_names():
        assert f"\n## knarr {verb}" in own
        command = importlib.import_module(f"knarr.cli.verbs.{verb}").command
        for each in command.commands.values() if isinstance(command, click.Group) else [command]:
            flags = [option.opts[-1] for option in each.params if isinstance(option, click.Option)]
            assert not [flag for flag in flags if not re.search(rf"{flag}[ `]", own)], verb


def test_the_python_reference_follows_aliases_and_base_classes() -> None:
    text = "".join(page.read_text() for page in (REFERENCE / "python").iterdir())
    for name in ("knarr.Cluster", "knarr.operators.Write", "knarr.operators.Event", "knarr.operators.Controller"):
        assert f"### {name}\n\n```python\nclass " in text
    assert not [name for name in ("Client.apply", "Lens.selected") if f"#### {name}\n" not in text]


def test_the_reference_names_every_kind() -> None:
    text = (REFERENCE / "kinds.md").read_text()
    assert not [kind.kind for kind in all_kinds() if f"\n| {kind.kind} |" not in text]


def test_the_reference_names_the_endpoints_of_a_node() -> None:
    text = (REFERENCE / "endpoints.md").read_text()
    paths = [
        "/metrics/cadvisor",
        "/metrics/probes",
        "/images/{digest}",
        "/attach/{namespace}/{pod}[/{uid}]/{container}",
    ]
    assert not [path for path in paths if f"| `{path}` |" not in text]


def test_the_development_document_names_every_generator() -> None:
    text = (ROOT / "docs" / "maintainers" / "development.md").read_text()
    assert not [name for name in GENERATORS if f"`generate {name}`" not in text]


def test_the_architecture_names_every_package() -> None:
    text = (ROOT / "docs" / "maintainers" / "architecture.md").read_text()
    packages = [path.parent.name for path in (ROOT / "python" / "knarr").glob("*/__init__.py")]
    assert not [name for name in packages if f"`{name}/`" not in text]


def test_scripts_parse() -> None:
    """A syntax error in a script would appear only when the script runs."""
    for script in [*(ROOT / "deploy").glob("*.sh"), *(ROOT / "tests").rglob("*.sh")]:
        assert subprocess.run(["sh", "-n", script], check=False).returncode == 0, script
