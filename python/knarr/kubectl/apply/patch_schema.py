"""How the fields of built-in kinds are merged.

The rules come from the table of Kubernetes' types that knarr's own server uses. So no command has to download a
server's OpenAPI.
"""

import json
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from knarr.kubectl.errors import CommandError

# The table is found by its path, because importing knarr.api would make `apply` take 25% longer.
_TABLE = Path(__file__).parents[2] / "api" / "_tables" / "types.json.zz"


class UnknownField(CommandError):
    """A field is missing from the type table: the server is newer, or the field has no schema."""


@dataclass(frozen=True, slots=True)
class MergeRule:
    """How a patch merges a field."""

    strategy: str = ""  # `merge`, `replace`, or "" for the default: objects are merged, lists replaced
    key: str = ""  # the merge key of a list's items; "" for a list of scalars
    retain: bool = False  # retainKeys: the patch lists all fields to keep


@dataclass(frozen=True, slots=True)
class Schema:
    """The type of a value."""

    types: Sequence[Mapping[str, Any]]  # all types of Kubernetes
    shape: str  # `#12` (a type in the table), `[]string`, `{}#12`

    @property
    def name(self) -> str:
        """The name of a type in the table, such as `Container`."""
        return str(self.types[int(self.shape[1:])]["n"].rpartition(".")[2])

    def fields(self) -> dict[str, Schema]:
        """The fields of a type in the table."""
        return {each["n"]: Schema(self.types, each["s"]) for each in self.types[int(self.shape[1:])]["f"]}

    def field(self, name: str) -> tuple[Schema, MergeRule]:
        """The type of a field, or of the items if it is a list. Raises UnknownField."""
        if self.shape.startswith("{}"):
            return Schema(self.types, self.shape[2:].removeprefix("[]")), MergeRule()
        if not self.shape.startswith("#"):
            raise UnknownField(f'unable to find api field "{name}"')
        known = self.types[int(self.shape[1:])]
        for each in known["f"]:
            if each["n"] == name:
                words = each.get("ps", "").split(",")
                strategy = next((word for word in words if word != "retainKeys"), "")
                rule = MergeRule(strategy, each.get("pk", ""), "retainKeys" in words)
                return Schema(self.types, each["s"].removeprefix("[]")), rule
        raise UnknownField(f'unable to find api field in struct {self.name} for the json field "{name}"')


@cache
def find_schema(api_version: str, kind: str) -> Schema | None:
    """The type of a built-in kind. None for others: they have no strategic merge patch."""
    group, _, version = api_version.rpartition("/")
    wanted = [group, version, kind]
    types = _load_type_table()
    return next((Schema(types, f"#{at}") for at, each in enumerate(types) if wanted in each.get("k", ())), None)


@cache
def _load_type_table() -> Sequence[Mapping[str, Any]]:
    packed = _TABLE.read_bytes()
    types: Sequence[Mapping[str, Any]] = json.loads(zlib.decompress(packed))["types"]
    return types
