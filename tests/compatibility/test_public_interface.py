"""Goal: no public name, argument, command, flag or route disappears, and the manual shows only public names.

Method: the code must still offer every line of interface.txt.
"""

import importlib
import inspect
import re
import typing

import pytest

from tests.support.doc_examples import users_pages
from tools.committed import ROOT
from tools.gen_public import RECORD
from tools.public_interface import lines, missing, public_modules

WHOLE_MODULES = ("knarr.types", "knarr.containerd.api")


def test_everything_recorded_is_still_offered():
    assert missing(RECORD.read_text().splitlines(), lines()) == []


def test_all_annotations_can_be_evaluated():
    """inspect.signature evaluates them, so a name that only type checkers import would raise NameError."""
    values = [
        getattr(importlib.import_module(module.name), name) for module in public_modules() for name in module.names
    ]
    classes = list(filter(inspect.isclass, values))
    members = [getattr(member, "fget", member) for each in classes for _, member in inspect.getmembers(each)]
    functions = [each for each in (*values, *members) if inspect.isfunction(each) or inspect.ismethod(each)]
    assert len(functions) > 100
    for each in (*classes, *functions):
        typing.get_type_hints(each)
    assert "reconcile" in inspect.signature(importlib.import_module("knarr.operators").Controller).parameters


def test_the_manual_shows_only_public_names():
    public = {module.name for module in public_modules()}
    public |= {f"{module.name}.{name}" for module in public_modules() for name in module.names}
    shown = set()
    for page in (ROOT / "README.md", *users_pages(), *(ROOT / "deploy" / "examples").rglob("*.py")):
        text = page.read_text()
        for module, names in re.findall(r"from (knarr[\w.]*) import ([\w, ]+)", text):
            shown |= {f"{module}.{name}" for name in names.split(", ")}
        shown |= set(re.findall(r"`(knarr(?:\.[a-z_]+)*\.[A-Z]\w+)", text))
    assert {"knarr.Client", "knarr.undo.UndoFailed"} <= shown
    assert {name for name in shown - public if not name.startswith(WHOLE_MODULES)} == set()


@pytest.mark.parametrize(
    ("promised", "lost"),
    [
        ("knarr up: --port", []),
        ("knarr up: --port --gone", ["knarr up: --gone"]),
        ("knarr gone:", ["knarr gone"]),
        ("knarr.gone()", ["knarr.gone()"]),
    ],
)
def test_a_removal_is_reported(promised, lost):
    assert missing([promised], ["knarr up: --data-dir --port", "knarr.run()"]) == lost


@pytest.mark.parametrize(
    ("new", "kept"),
    [
        ("a, b=, *, c=", True),
        ("a=, b=, c=, d=", True),
        ("a, b=, *args, c=, **kwargs", True),
        ("a, b=", False),
        ("a, b, *, c=", False),
        ("a, d=, b=, *, c=", False),
        ("a, *, b=, c=", False),
        ("first, b=, *, c=", False),
        ("a, b=, *, c=, d", False),
    ],
)
def test_changed_arguments_are_reported_if_a_call_would_break(new, kept):
    assert (missing(["f(a, b=, *, c=)"], [f"f({new})"]) == []) is kept
