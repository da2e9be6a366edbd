"""Converts between the name of a field in a message, such as `spec.ports[0].port`, and the steps that lead to it."""

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

_STEP: Final = re.compile(r"\[([^\]]*)\]|([^.\[]+)")


def format_path(steps: Iterable[str | int]) -> str:
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in steps).removeprefix(".")


def steps_to(field: str, value: Any) -> Iterator[str | int]:
    """The keys and indexes that lead to a field. They stop at the first part that `value` lacks.

    In `field`, a list item is written as `[0]` or `[name="web"]`.
    """
    key = ""
    for bracketed, name in _STEP.findall(field):
        step: Any
        if isinstance(value, dict):
            step = key = f"{key}.{bracketed or name}" if key else bracketed or name
            if key not in value:  # the key may contain dots
                continue
        elif isinstance(value, list):
            step = next((index for index, item in enumerate(value) if _is_item(bracketed, index, item)), None)
            if step is None:
                return
        else:
            return
        yield step
        value, key = value[step], ""


def _is_item(selector: str, index: int, item: Any) -> bool:
    if "=" not in selector or not isinstance(item, dict):
        return selector == str(index)
    pairs = (each.partition("=") for each in selector.split(","))
    return all(str(item[key]) == value.strip('"') for key, _, value in pairs if key in item)
