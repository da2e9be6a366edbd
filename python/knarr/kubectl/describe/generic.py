"""Describes kinds without their own describer, such as custom resources, by listing their fields."""

import re
from typing import Any, Final

from knarr.kubectl.describe.subject import Subject, write_header
from knarr.kubectl.describe.text import Text

_SHOWN_ABOVE: Final = ("managedFields", "name", "namespace", "labels", "annotations")
_ACRONYMS: Final = ("API", "URL", "UID", "GUID")
_WORDS: Final = re.compile(r"[A-Z]{3,}[a-z]+|[A-Z]+(?![a-z])|[A-Z]?[a-z]+|-+")


def describe_generic(subject: Subject, text: Text) -> None:
    write_header(subject, text)
    meta = {key: value for key, value in subject.meta.items() if key not in _SHOWN_ABOVE}
    _describe_fields(text, subject.item | {"metadata": meta})


def _describe_fields(text: Text, found: dict[str, Any]) -> None:
    for name, value in sorted(found.items()):
        if isinstance(value, dict):
            _describe_fields(text.section(field_title(name)), value)
        elif isinstance(value, list):
            inside = text.section(field_title(name))
            for each in value:
                if isinstance(each, dict):
                    _describe_fields(inside, each)
                else:
                    inside.row(each)
        else:
            text.field(field_title(name), value)


def field_title(field: str) -> str:
    """Turn a field name into a title: `API Version`. Names with digits or dots are map keys, and stay unchanged."""
    if not re.fullmatch(r"[A-Za-z-]*", field):
        return field
    words = _WORDS.findall(field)
    return " ".join(word.upper() if word.upper() in _ACRONYMS else word[:1].upper() + word[1:] for word in words)
