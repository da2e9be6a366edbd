"""Goal: a newcomer finds a short path through the manual, and needs only `knarr` for it. Method: reads the pages."""

import ast
import re
from pathlib import Path

from knarr.kubectl.main import command_names

from tests.support import tutorial
from tests.support.doc_examples import blocks, users_pages

ROOT = Path(__file__).parents[2]
README = ROOT / "README.md"
KUBECTL_COMMAND = re.compile(rf"(?<![\w/.-])(?<!k3s )kubectl\s+(?:-|(?:{'|'.join(command_names())})\b).*")
MEASUREMENTS = re.compile(r"(?s)<!-- results: .*?<!-- /results -->")
WORDS_MAX = 80_000
README_LINES_MAX = 150
BOLD_WARNINGS_MAX = 20
BOLD = re.compile(r"\*\*(?=\S)(.+?)(?<=\S)\*\*")
CODE_BLOCK = re.compile(r"(?ms)^ *```.*?^ *```$")
TERM_WORDS_MAX = 3  # A longer bold passage is no term or heading, but a warning.


def search(pattern: re.Pattern[str], *, skip: tuple[str, ...]) -> list[str]:
    """The matches in the users' pages."""
    pages = [page for page in (README, ROOT / "docs" / "README.md", *users_pages()) if page.stem not in skip]
    texts = {page: MEASUREMENTS.sub("", page.read_text()) for page in pages}
    return [f"{page.name}: {match[0]}" for page, text in texts.items() for match in pattern.finditer(text)]


def test_the_manual_stays_short() -> None:
    """Words are counted as by `wc -w`. Generated pages do not count."""
    assert sum(len(page.read_text().split()) for page in users_pages()) <= WORDS_MAX
    assert len(README.read_text().splitlines()) <= README_LINES_MAX


def test_the_manual_has_few_bold_warnings() -> None:
    """A bold warning is for a danger that knarr cannot prevent. Any other danger needs a change of the product."""
    prose = (CODE_BLOCK.sub("", page.read_text()) for page in users_pages())
    warnings = [text for page in prose for text in BOLD.findall(page) if len(text.split()) > TERM_WORDS_MAX]
    assert 0 < len(warnings) <= BOLD_WARNINGS_MAX, warnings


def test_the_readme_leads_to_the_tutorial_first() -> None:
    text = README.read_text()
    assert "(docs/start/tutorial.md)" in "".join(text.splitlines()[:15])
    assert text.partition("\n## Documentation\n")[2].count("](docs/") <= 20


def test_the_readme_names_what_its_application_needs() -> None:
    section = README.read_text().partition("\n## Run an application\n")[2].partition("\n## ")[0]
    assert [word for word in ("root", "buildah", "docs/start/access.md", "localhost") if word not in section] == []


def test_the_tutorial_reaches_https_within_15_commands() -> None:
    """The installation counts, and so does saving a file."""
    installation = "".join(blocks("tutorial.md", "sh")).splitlines()
    commands = [*installation, *(command.text for session in tutorial.sessions() for command in session)]
    count = next(number for number, text in enumerate(commands, 1) if re.match("curl .*https://", text))
    assert not [text for text in commands[:count] if re.search("[;&|]", text.partition("#")[0])]
    assert count + len(tutorial.files()) <= 15


def test_examples_use_knarr() -> None:
    assert search(KUBECTL_COMMAND, skip=("benchmarks",)) == []  # Benchmarks run the real kubectl.


def test_hints_use_knarr() -> None:
    found = []
    for path in (ROOT / "python" / "knarr").rglob("*.py"):
        if "kubectl" not in path.parts and KUBECTL_COMMAND.search(text := path.read_text()):
            nodes = list(ast.walk(ast.parse(text)))
            docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
            strings = [str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
            found += [f"{path.name}: {each}" for each in strings if KUBECTL_COMMAND.search(each)]
    assert found == []


def test_notes_on_earlier_releases_are_in_the_changelog() -> None:
    note = re.compile(r"(?i)\b(earlier|older)\s+releases?|\b0\.\d\s+or\s+earlier|\brelease\s+0\.\d")
    assert search(note, skip=("compatibility", "benchmarks")) == []
