"""Finds values that an object has lost, but that its copy of the last applied manifest still has."""

import base64
import json
from collections.abc import Iterator
from typing import Any

from knarr.client.field_diff import LAST_APPLIED
from knarr.kits.objects import Object, annotations_of


def has_former_values(item: Object) -> bool:
    try:
        applied = json.loads(annotations_of(item).get(LAST_APPLIED, "{}"))
    except ValueError:
        return True
    present = {"", *_texts(item)}
    # The server moves a Secret's `stringData` into `data`, in base64.
    return any(present.isdisjoint((text, base64.b64encode(text.encode()).decode())) for text in _texts(applied))


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _texts(each)
