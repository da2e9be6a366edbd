"""The fields of a kubeconfig that `config set` and `config unset` can reach by a path with dots, such as
`clusters.10.0.0.1.server`. Names may contain dots themselves, so a name ends where a known field begins.

Source: kubectl `pkg/cmd/config/navigation_step_parser.go`.
"""

import base64
import binascii
from collections.abc import Mapping
from typing import Any, NamedTuple

from knarr.client.kubeconfig_file import FIELDS
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import CommandError, as_command_error
from knarr.kubectl.session import Object


class Property(NamedTuple):
    """A field of a kubeconfig."""

    section: str  # "" for a top-level field
    name: str  # "" for the whole section
    path: tuple[str, ...]  # () for the whole entry
    type: Any  # a Mapping if the field has fields itself


def parse_property(text: str) -> Property:
    """Parse a dotted property path. Raises CommandError."""
    if not text:
        raise CommandError("you must specify a property")
    first, *rest = text.split(".")
    if text == "current-context":
        return Property("", "", (text,), str)
    if text == "preferences.colors":
        return Property("", "", ("preferences", "colors"), bool)
    if first not in FIELDS:
        raise CommandError(f"unable to parse {text}: there is no field {first!r}")
    known: Any = FIELDS[first]
    end = next((at for at, part in enumerate(rest) if at > 0 and part in known), len(rest))
    path = tuple(rest[end:])
    for part in path:
        if not isinstance(known, Mapping) or part not in known:
            raise CommandError(f"unable to parse {text}: there is no field {part!r}")
        known = known[part]
    return Property(first, ".".join(rest[:end]), path, known)


def parse_value(kind: Any, text: str, *, raw: bool = False) -> object:
    """Parse a property's value. Bytes are given as base64, unless `raw` is set. Raises CommandError."""
    if kind is bool:
        if text not in ("1", "t", "T", "TRUE", "true", "True", "0", "f", "F", "FALSE", "false", "False"):
            raise CommandError(f'strconv.ParseBool: parsing "{text}": invalid syntax')
        return text[0] in "1tT"
    if kind is list:
        raise CommandError("unrecognized slice type. string")
    if kind is bytes:
        if raw:
            return base64.b64encode(text.encode()).decode()
        with as_command_error(binascii.Error, "error decoding input value: "):
            base64.b64decode(text, validate=True)
    return text


def set_property(config: Kubeconfigs, wanted: Property, new: object) -> None:
    """Set a property, or remove it if `new` is None. Raises CommandError."""
    if not wanted.section:
        config.set_field(wanted.path[0], new or "" if len(wanted.path) == 1 else {wanted.path[1]: new} if new else {})
        return
    entries = config.sections[wanted.section]
    if new is None and not wanted.path:
        for name in [wanted.name] if wanted.name else list(entries):
            if name in entries:
                config.remove(wanted.section, name)
        return
    if new is None and wanted.name not in entries:
        raise CommandError(f"current map key `{wanted.name}` is invalid")
    entry: Object = dict(entries.get(wanted.name, {}))
    place = entry
    for part in wanted.path[:-1]:
        place[part] = dict(place.get(part) or {})
        place = place[part]
    if new is None:
        place.pop(wanted.path[-1], None)
    else:
        place[wanted.path[-1]] = new
    config.put(wanted.section, wanted.name, entry, relative=False)
