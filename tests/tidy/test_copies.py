"""Goal: the pager, the accessors of objects and the table of workload kinds each exist once. Method: searches the
syntax trees of the package for what a copy looks like."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest
from knarr.conventions.workload_kinds import WORKLOAD_KINDS

PACKAGE = Path(__file__).parents[2] / "python/knarr"
#: An accessor's body without its brackets, calls of `get`, and defaults, such as `item metadata uid`.
ACCESSOR = re.compile(
    r"metadata (name|namespace|uid|labels|annotations|ownerReferences|deletionTimestamp)"
    r"|deletionTimestamp in metadata|status phase in Succeeded Failed"
)


@cache
def modules() -> dict[str, str]:
    return {str(path.relative_to(PACKAGE)): path.read_text() for path in PACKAGE.rglob("*.py")}


def is_accessor(function: ast.FunctionDef) -> bool:
    """Whether the function only returns a common field of its one argument."""
    *docstring, last = function.body
    if len(function.args.args) != 1 or len(docstring) > bool(ast.get_docstring(function)):
        return False
    ignored = {"return", "at", "get", "or", "str", "bool", function.args.args[0].arg}
    words = [word for word in re.findall(r"\w+", ast.unparse(last)) if word not in ignored]
    return ACCESSOR.fullmatch(" ".join(words)) is not None


def lists_workload_kinds(node: ast.AST) -> bool:
    items = node.elts if isinstance(node, ast.Tuple | ast.List | ast.Set) else ()
    return sum(isinstance(item, ast.Constant) and item.value in WORKLOAD_KINDS for item in items) >= 3


def test_only_the_pager_follows_continue_tokens() -> None:
    allowed = {
        "client/pages.py",
        "controllers/storage/storage_version_migrator.py",  # reads one page in each reconcile
        "apiserver/openapi/paths.py",  # describes the parameter
        "kubectl/gotemplate/__init__.py",  # has a keyword of this name
    }
    found = {name for name, text in modules().items() if re.search(r"""["'?&]continue["'=]""", text)}
    assert found <= allowed, "use client/pages.py"


def test_no_module_defines_its_own_accessor() -> None:
    candidates = {name: text for name, text in modules().items() if re.search('"metadata"|"phase"', text)}
    copies = [
        f"{name}: {node.name}"
        for name, text in candidates.items()
        for node in ast.parse(text).body
        if isinstance(node, ast.FunctionDef) and name != "kits/objects.py" and is_accessor(node)
    ]
    assert not copies, "use kits/objects.py"


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ('return item["metadata"].get("annotations") or {}', True),
        ('return str(at(item, "metadata", "uid") or "")', True),
        ('return "deletionTimestamp" in item["metadata"]', True),
        ('return item["status"].get("phase") in ("Succeeded", "Failed")', True),
        ('return at(item, "metadata", "labels", "app")', False),
    ],
)
def test_an_accessor_is_recognized_in_any_spelling(body: str, expected: bool) -> None:
    (function,) = ast.parse(f"def read(item): {body}").body
    assert isinstance(function, ast.FunctionDef) and is_accessor(function) is expected


def test_no_module_lists_the_kinds_of_workload() -> None:
    candidates = {name: text for name, text in modules().items() if any(f'"{kind}"' in text for kind in WORKLOAD_KINDS)}
    copies = [name for name, text in candidates.items() if any(map(lists_workload_kinds, ast.walk(ast.parse(text))))]
    assert not copies, "use conventions/workload_kinds.py"
