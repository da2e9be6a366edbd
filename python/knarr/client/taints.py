"""Taints in the syntax of `kubectl taint`: `KEY[=VALUE]:EFFECT`, or a key alone."""

from typing import Final

from knarr.client.errors import InputError
from knarr.client.protocol import Object
from knarr.values import label_value, qualified_name

_EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")


def parse_taint(text: str) -> Object:
    pair, colon, effect = text.partition(":")
    key, equals, value = pair.partition("=") if colon else (text, "", "")
    if ":" in effect:
        raise InputError(f"invalid taint spec: {text}")
    if colon and effect not in _EFFECTS:
        raise InputError(f"invalid taint effect: {effect}, unsupported taint effect")
    if "=" in value:
        raise InputError(f"invalid taint spec: {text}")
    if problems := (label_value(value) if equals else []) or qualified_name(key):
        raise InputError(f"invalid taint spec: {text}, {'; '.join(problems)}")
    return {name: part for name, part in (("key", key), ("value", value), ("effect", effect)) if part}


def taint_matches(wanted: Object, taint: Object) -> bool:
    """Whether a taint has the wanted key and effect. A missing effect matches any."""
    return bool(taint["key"] == wanted["key"] and taint["effect"] == wanted.get("effect", taint["effect"]))
