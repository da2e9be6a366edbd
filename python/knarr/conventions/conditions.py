"""Looks up the conditions in an object's status."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, TypeVar

Condition = TypeVar("Condition", bound=Mapping[str, Any])


def condition(conditions: Iterable[Condition] | None, kind: str) -> Condition | None:
    return next((each for each in conditions or () if each.get("type") == kind), None)


def condition_status(conditions: Iterable[Mapping[str, Any]] | None, kind: str) -> str | None:
    return (condition(conditions, kind) or {}).get("status")


def is_condition_true(item: Mapping[str, Any], kind: str) -> bool:
    return condition_status((item.get("status") or {}).get("conditions"), kind) == "True"


def is_ready(item: Mapping[str, Any] | None) -> bool:
    """Whether an object, such as a pod or a Node, exists and is Ready."""
    return item is not None and is_condition_true(item, "Ready")
