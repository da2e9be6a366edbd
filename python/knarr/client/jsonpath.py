"""kubectl's JSONPath templates, such as `{range .items[*]}{.metadata.name}{"\\n"}{end}`.

The core evaluates a template, and this module formats the results as kubectl does.
"""

import re
from typing import Any, Final

from knarr.codec import json_dumps
from knarr.kits.text.gofmt import format_value, sort_keys, type_name
from knarr.values import JsonPath as Template

_RELAXED: Final = re.compile(r"\{\.?([^{}]+)\}|\.?([^{}]+)")


class PathError(ValueError):
    """A path that cannot be read, or that does not fit the data."""


class OutOfBounds(PathError):
    """An index that the list does not have."""


class JsonPath:
    """A parsed template. allow_missing: a missing field is no error, but an empty result. Raises PathError."""

    def __init__(self, template: str, *, allow_missing: bool = True) -> None:
        self.template, self._allow_missing = template, allow_missing
        try:
            self._parsed = Template(template)
        except ValueError as error:
            raise PathError(str(error)) from None

    def find(self, data: Any) -> list[list[Any]]:
        """What each part of the template has found. Raises PathError."""
        try:
            return self._parsed.find(data, self._allow_missing)
        except IndexError as error:
            raise OutOfBounds(str(error)) from None
        except (ValueError, TypeError) as error:
            match error.args:
                case "slice", value:
                    raise PathError(f"{type_name(value)} is not array or slice") from None
                case "filter", value:
                    raise PathError(f"{format_value(value)} is not array or slice and cannot be filtered") from None
            raise PathError(str(error)) from None

    def text(self, data: Any) -> str:
        return "".join(" ".join(map(format_result, values)) for values in self.find(data))

    def json(self, data: Any) -> str:
        """The results of `find`, as JSON lists."""
        return "".join(json_dumps(sort_keys(values), indent=4).decode() + "\n" for values in self.find(data))


def format_result(value: Any) -> str:
    """Objects and lists as JSON, everything else as text."""
    if isinstance(value, dict | list):
        return json_dumps(sort_keys(value)).decode()
    return "null" if value is None else format_value(value)


def normalize_path(text: str) -> str:
    """Turn `a.b`, `.a.b` or `{a.b}`, as users write them for --sort-by or a column, into `{.a.b}`. Raises PathError."""
    if not text:
        return text
    found = _RELAXED.fullmatch(text)
    if not found:
        forms = "'name1.name2' or '.name1.name2' or '{name1.name2}' or '{.name1.name2}'"
        raise PathError(f"unexpected path string, expected a {forms}")
    return f"{{.{found[1] or found[2]}}}"
