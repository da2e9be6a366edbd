"""The conditions of `wait`, in the format of `kubectl wait --for`: a test of an object, and the text of a timeout."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from knarr.client.conditions import Predicate, parse_condition
from knarr.client.errors import InputError
from knarr.client.kubeconfig import did_you_mean

Condition = str | Callable[[Any], bool]

_WORDS: Final = ("condition=Ready", "delete", "create", "jsonpath={.status.phase}=Running")


class WaitTimeout(TimeoutError):
    """The condition was not met in time. last: the last state of the object, or None."""

    def __init__(self, message: str, last: Any) -> None:
        super().__init__(message)
        self.last = last

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (str(self), self.last)


def parse(condition: Condition) -> Predicate:
    """The test for `condition=TYPE[=STATUS]`, `jsonpath={.a.b}[=VALUE]` or a function. The caller handles `delete` and
    `create`. Raises InputError."""
    if callable(condition):
        return condition
    test = parse_condition(condition, lenient=True) if condition.partition("=")[2] else None
    if test is None:
        hint = did_you_mean(condition, _WORDS) or f"; write one of {', '.join(map(repr, _WORDS))}, or give a function"
        raise InputError(f"{condition!r} is not a condition{hint}")
    return test


def describe_unmet_condition(item: Mapping[str, Any] | None) -> str:
    """Parts of an object's status that may explain why the condition is not met."""
    if item is None:
        return "it does not exist"
    status = item.get("status") or {}
    text = [
        f"{each['type']}={each.get('status')}: {each.get('message') or each.get('reason')}"
        for each in status.get("conditions") or []
        if each.get("status") != "True" and (each.get("message") or each.get("reason"))
    ]
    if text:
        return "; ".join(text)
    return f"its phase is {status['phase']}" if status.get("phase") else "its status does not say why"
