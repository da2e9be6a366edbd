"""Goal: no public name, argument, command, flag or route disappears. Method: every entry of the listings in interface/
must still be offered."""

import pytest

from tools.gen_public import DIRECTORY
from tools.public_interface import entries, missing


@pytest.fixture(scope="module")
def offered():
    return entries()


@pytest.mark.parametrize("listing", sorted(file.stem for file in DIRECTORY.iterdir()))
def test_everything_listed_is_still_offered(listing, offered):
    assert missing((DIRECTORY / f"{listing}.txt").read_text().splitlines(), offered) == []


@pytest.mark.parametrize(
    "entry",
    [
        "name knarr.Client.apply",
        "name knarr.apiserver.ApiServer.store",
        "command snapshot save",
        "command rollout status",
        "flag up --data-dir",
        "flag get -o",
        "route GET /livez",
        "route watch /api/v1/namespaces/{}/pods[/{}]",
    ],
)
def test_a_removed_entry_is_reported(entry, offered):
    listed = {line for file in DIRECTORY.iterdir() for line in file.read_text().splitlines()}
    assert missing(listed, offered - {entry}) == [entry]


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
    assert (missing(["call f(a, b=, *, c=)"], {f"call f({new})"}) == []) is kept
