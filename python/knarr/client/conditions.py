"""The conditions of `wait`, in the syntax of `kubectl wait --for`.

Source: kubectl `pkg/cmd/wait`.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from knarr.client.errors import InputError
from knarr.client.jsonpath import JsonPath, OutOfBounds, PathError, normalize_path
from knarr.kits.text.gofmt import format_value

Predicate = Callable[[Mapping[str, Any]], bool]

#: Matches the single `=` that separates a JSONPath from the expected value. A `==` is part of the path.
VALUE_SEPARATOR: Final = re.compile(r"(?<![=!<>])=(?!=)")


def parse_condition(text: str, *, lenient: bool = False) -> Predicate | None:
    """Parse `condition=TYPE[=STATUS]` or `jsonpath={.a.b}[=VALUE]` into a predicate; None for any other text.

    Both parsing and the predicate can raise InputError. With `lenient`, which the SDK uses, the predicate returns False
    for null or an index out of range, and compares lists and objects by their `str()`.
    """
    word, _, rest = text.partition("=")
    if word == "condition":
        kind, _, status = rest.partition("=")
        return lambda item: _has_condition(item, kind.casefold(), (status or "true").casefold())
    if word != "jsonpath":
        return None
    path, *values = VALUE_SEPARATOR.split(rest, 1)
    if not path:
        raise InputError("jsonpath expression cannot be empty")
    try:
        parsed = JsonPath(normalize_path(path.strip("'")))
    except PathError as error:
        raise InputError(str(error)) from None

    def test(item: Mapping[str, Any]) -> bool:
        try:
            return _has_value(parsed.find(item), values[0].strip("'\"") if values else None, lenient)
        except PathError as error:
            if lenient and isinstance(error, OutOfBounds):
                return False
            raise InputError(str(error)) from None

    return test


def _has_condition(item: Mapping[str, Any], kind: str, expected: str) -> bool:
    """Whether a condition has the expected status. A condition that is older than the object's spec does not count."""
    status = item.get("status") or {}
    for condition in status.get("conditions") or []:
        if condition.get("type", "").casefold() == kind and "status" in condition:
            generation = (item.get("metadata") or {}).get("generation", 0)
            observed = condition.get("observedGeneration", status.get("observedGeneration", generation))
            is_stale = isinstance(observed, int) and observed < generation  # some CRDs store a hash, not a number
            return not is_stale and str(condition["status"]).casefold() == expected
    return False


def _has_value(matches: list[list[Any]], expected: str | None, lenient: bool) -> bool:
    """Whether the match has the expected value. If `expected` is None, any value will do."""
    if not matches or not matches[0]:
        return False
    if len(matches) > 1 or len(matches[0]) > 1:
        raise InputError(f"given jsonpath expression matches more than one {'list' if len(matches) > 1 else 'value'}")
    value = matches[0][0]
    if lenient and value is None:
        return False
    if expected is None:
        return True
    if isinstance(value, dict | list):
        if lenient:
            return str(value) == expected
        raise InputError("jsonpath leads to a nested object or list which is not supported")
    return format_value(value).strip() == expected.strip()
