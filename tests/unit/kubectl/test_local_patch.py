"""Goal: JSON patches work as RFC 6902 says. Method: its examples. test_patches.py has the other types."""

from typing import Any

import pytest
from knarr.kubectl.errors import CommandError
from knarr.kubectl.resource.local_patch import patch_locally


def check(item: Any, operation: dict[str, Any], expected: Any) -> None:
    assert patch_locally(item, [operation], "json") == expected


def test_each_operation() -> None:
    check({"a": [1, 3]}, {"op": "add", "path": "/a/1", "value": 2}, {"a": [1, 2, 3]})
    check({"a": [1]}, {"op": "add", "path": "/a/-", "value": 2}, {"a": [1, 2]})
    check({"a": 1}, {"op": "add", "path": "/b~1c", "value": 2}, {"a": 1, "b/c": 2})
    check({"a": 1}, {"op": "replace", "path": "/a", "value": 2}, {"a": 2})
    check({"a": 1}, {"op": "replace", "path": "/b", "value": 2}, {"a": 1, "b": 2})  # unlike the RFC, as in kubectl
    check({"a": 1, "b": 2}, {"op": "remove", "path": "/a"}, {"b": 2})
    check({"a": {"b": 1}}, {"op": "move", "from": "/a/b", "path": "/c"}, {"a": {}, "c": 1})
    check({"a": 1}, {"op": "copy", "from": "/a", "path": "/b"}, {"a": 1, "b": 1})
    check({"a": 1}, {"op": "test", "path": "/a", "value": 1}, {"a": 1})


def test_mistakes() -> None:
    for operation in (
        {"op": "replace", "path": "/b/c", "value": 1},
        {"op": "remove", "path": "/b"},
        {"op": "test", "path": "/a", "value": True},
        {"op": "add", "path": "/b/c", "value": 1},
        {"op": "add", "path": "/list/9", "value": 1},
        {"op": "invent", "path": "/a"},
    ):
        with pytest.raises(CommandError):
            patch_locally({"a": 1, "list": [1]}, [operation], "json")


def test_the_original_stays_as_it_is() -> None:
    item = {"a": [1]}
    patch_locally(item, [{"op": "add", "path": "/a/-", "value": 2}], "json")
    assert item == {"a": [1]}
