"""Goal: a selector selects the same objects in files as the server does. Method: each form of a requirement."""

import pytest
from knarr.kubectl.errors import CommandError
from knarr.kubectl.resource.builder import matches_selector


def check(selector: str, labels: dict[str, str], *, expected: bool) -> None:
    assert matches_selector(selector, {"metadata": {"labels": labels}}) is expected


def test_each_requirement() -> None:
    have = {"app": "web", "tier": "2", "x.example/y": ""}
    for selector in (
        *("app=web", "app == web", "app!=db", "other!=db", "app", "!other", "x.example/y=", "tier>1", "tier<3"),
        *("app in (db, web)", "app notin (db)", "other notin (db)", "app=web,tier in (1,2),!other"),
    ):
        check(selector, have, expected=True)
    for selector in ("app=db", "app!=web", "!app", "other", "app in (db)", "other in (db)", "tier>2", "app>1", "app,b"):
        check(selector, have, expected=False)


def test_mistakes() -> None:
    for selector in ("a=b=c", "a in b", "!a=b", "a b", "a>b"):
        with pytest.raises(CommandError):
            matches_selector(selector, {})
