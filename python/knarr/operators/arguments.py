"""The argument checks that all parts of the framework share."""

import functools
import re
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final

from knarr._arguments import check_list, check_mapping, wrong_shape
from knarr.client.kubeconfig import did_you_mean

_LABEL: Final = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
DNS_LABEL: Final = re.compile(_LABEL)
DNS_NAME: Final = re.compile(rf"{_LABEL}(\.{_LABEL})*")
SELECTOR_KEYS: Final = ("matchLabels", "matchExpressions")


class UsageError(TypeError, ValueError):
    """A mistake in an operator's code, which no retry corrects."""


def with_check(base: Any, check: Callable[[Any], None]) -> type:
    """Create a subclass that calls `check` on each new instance. Built-in controllers use `base`, to avoid the cost."""

    @functools.wraps(base.__init__)
    def __init__(self: Any, *args: Any, **kwargs: Any) -> None:
        base.__init__(self, *args, **kwargs)
        check(self)

    body = {"__init__": __init__, "__slots__": (), "__doc__": base.__doc__, "__module__": check.__module__}
    return type(base.__name__, (base,), body)


def check_type(name: str, value: object, expected: type) -> None:
    if not isinstance(value, expected) or (expected is int and isinstance(value, bool)):
        raise wrong_shape(name, f"of type {expected.__name__}", value)


def check_optional(instance: object, expected: type, *fields: str) -> None:
    """Check the type of the fields that are not empty."""
    for field in fields:
        if value := getattr(instance, field):
            check_type(f"{type(instance).__name__}.{field}", value, expected)


def check_items(name: str, values: Any, expected: type) -> None:
    if isinstance(values, expected):
        raise wrong_shape(name, "a list or tuple (a tuple of one item needs a comma)", values)
    check_list(name, values, lambda item_name, item: check_type(item_name, item, expected))


def check_integer(name: str, value: int, minimum: int) -> None:
    check_type(name, value, int)
    if value < minimum:
        raise UsageError(f"{name} must be at least {minimum}, not {value}")


def check_choice(name: str, value: object, choices: Collection[str]) -> None:
    if not isinstance(value, str) or value not in choices:
        raise UsageError(
            f"{name} must be one of {', '.join(choices)}, not {value!r}{did_you_mean(str(value), choices)}"
        )


def check_name(name: str, value: str, pattern: re.Pattern[str] = DNS_LABEL) -> None:
    check_type(name, value, str)
    if not pattern.fullmatch(value):
        raise UsageError(f"{name} must be one name of lower-case letters, digits and '-', not {value!r}")


def check_labels(name: str, labels: Mapping[str, Any] | None) -> None:
    if labels is None:
        return
    check_mapping(name, labels)
    for key, value in labels.items():
        if key in SELECTOR_KEYS and not isinstance(value, str):
            raise UsageError(f"{name} must be a map of labels; for a LabelSelector, use selected()")
        check_type(f"{name}[{key!r}]", value, str)


def check_selector(selector: Mapping[str, Any] | None) -> None:
    """Check a LabelSelector.

    A plain map of labels is not accepted, because `{}` would be ambiguous: an empty map selects nothing, but an empty
    LabelSelector selects everything.
    """
    if selector is None:
        return
    check_mapping("selector", selector)
    for key in selector:
        if key not in SELECTOR_KEYS:
            hint = did_you_mean(str(key), SELECTOR_KEYS) or "; for a map of labels, use labelled(labels, namespace)"
            raise UsageError(f"a LabelSelector has only matchLabels and matchExpressions, not {key!r}{hint}")
    check_labels("matchLabels", selector.get("matchLabels"))
    expressions = selector.get("matchExpressions") or ()
    check_items("matchExpressions", expressions, Mapping)
    for expression in expressions:
        for key in expression:
            check_choice("a field of matchExpressions", key, ("key", "operator", "values"))
        operator, values = expression.get("operator"), expression.get("values") or ()
        check_type("matchExpressions.key", expression.get("key"), str)
        check_choice("matchExpressions.operator", operator, ("In", "NotIn", "Exists", "DoesNotExist"))
        check_items("matchExpressions.values", values, str)
        if values and operator in ("Exists", "DoesNotExist"):
            raise UsageError(f"the operator {operator} takes no values")
