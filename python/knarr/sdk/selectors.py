"""Converts the arguments `labels` and `fields` to selector strings. A mistake must never select more than was meant."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from knarr._arguments import is_text, warn_caller, wrong_shape
from knarr.client.errors import InputError
from knarr.values import label_value, qualified_name

Selector = str | Mapping[str, Any] | None

# Fields that may be mistaken for labels. No object has such labels, so `status.phase!=Running` as a label selector
# would select everything.
_FIELD_AS_LABEL: Final = re.compile(r"(?:^|,)\s*!?(metadata\.name(?:space)?|status\.phase|spec\.nodeName)(?![\w./-])")


def label_selector(given: Selector) -> str:
    """`{"app": "web"}` becomes `app=web`, and the key `app!` gives `app!=web`. The server checks the syntax of a
    string. Raises InputError."""
    if not isinstance(given, str):
        pairs = list(_pairs("labels", given))
        for key, value in pairs:
            if problems := qualified_name(key.removesuffix("!")) or label_value(value):
                raise InputError(f"labels: {key!r}: {value!r} is not a label: {problems[0]}")
        given = ",".join(map("=".join, pairs))
    if field := _FIELD_AS_LABEL.search(given):
        raise InputError(f"labels: {field[1]} is a field: pass it in fields=")
    return given


def field_selector(given: Selector) -> str:
    """`{"spec.nodeName": "a"}` becomes `spec.nodeName=a`. Raises InputError."""
    if isinstance(given, str):
        if given and "=" not in given:
            raise InputError(f"fields must be a selector such as 'status.phase=Running', not {given!r}")
        return given
    pairs = list(_pairs("fields", given))
    for key, _ in pairs:
        if not re.fullmatch(r"[^\s,=!]+!?", key):
            raise InputError(f"fields: {key!r} is not a field such as 'status.phase'")
    return ",".join(key + "=" + re.sub(r"[\\,=]", r"\\\g<0>", value) for key, value in pairs)


def _pairs(argument: str, given: object) -> Iterator[tuple[str, str]]:
    if not given:
        return
    if not isinstance(given, Mapping):
        raise wrong_shape(argument, "a dict or a string such as 'a=b,c!=d'", given, InputError)
    for key, value in given.items():
        if key in ("matchLabels", "matchExpressions") and not isinstance(value, str):
            raise InputError(f"{argument} is a LabelSelector: pass its matchLabels, or a string such as 'a in (b,c)'")
        if isinstance(value, bool) and argument == "labels":  # A label can have the value "True", but a field cannot.
            warn_caller(f"labels: {key!r} selects '{value}', not '{str(value).lower()}': pass a string")
        elif not isinstance(key, str) or isinstance(value, bool) or not is_text(value):
            raise InputError(f"{argument} must map strings to strings, not {key!r} to {value!r:.60}")
        yield key, value if isinstance(value, str) else str(value)
