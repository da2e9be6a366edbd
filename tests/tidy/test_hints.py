"""Goal: a command in a hint can be pasted into a shell. Method: finds the f-strings that put a path, a URL or another
free text into a command without quoting it. Most objects' names need no quotes, because the API restricts them."""

import ast
import re
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "python" / "knarr"
PROGRAMS = "knarr|kubectl|helm|docker|nsenter|chmod|chown|rm|mv|cp|mkdir|touch|umount|journalctl|restic"
COMMAND = re.compile(rf"(?:^|`|: )(?:sudo )?(?:{PROGRAMS}) (?!starts )[-a-z+]+ [^`;,\n]*")
FREE_TEXT = re.compile(r"(path|dir|directory|file|folder|parent|url|location|patch|words|image)\b")


def unquoted(source: str) -> list[str]:
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.JoinedStr):
            values = [ast.unparse(each.value) for each in node.values if isinstance(each, ast.FormattedValue)]
            numbers = iter(range(len(values)))
            text = "".join(
                each.value if isinstance(each, ast.Constant) else f"<{next(numbers)}>" for each in node.values
            )
            used = [values[int(number)] for number in re.findall(r"<(\d+)>", " ".join(COMMAND.findall(text)))]
            found += [each for each in used if FREE_TEXT.search(each) and not is_quoted(each, source)]
    return found


def is_quoted(expression: str, source: str) -> bool:
    return "shlex." in expression or f" {expression} = shlex." in source


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('f"run `knarr down --data-dir {config.data_dir}`"', ["config.data_dir"]),
        ('f"knarr cp -n {namespace} {pod}:{trouble.path} ."', ["trouble.path"]),
        ('f"run `knarr down --data-dir {shlex.quote(path)}` in {directory}"', []),
    ],
)
def test_the_search_finds_an_unquoted_path(source, expected):
    assert unquoted(source) == expected


def test_no_hint_has_an_unquoted_path():
    found = {str(path.relative_to(SOURCE)): unquoted(path.read_text()) for path in SOURCE.rglob("*.py")}
    assert {path: values for path, values in found.items() if values} == {}
