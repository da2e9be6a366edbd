"""The built-in kinds, encoded for the core to compile. Their declarations take 2 MB, which a server needs only at
startup. To save that memory, another process can run `dump`, and the server only calls `load`."""

import json
import marshal
import pkgutil
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

lazy from knarr.api import all_kinds
lazy from knarr.declare import Plugin


class EncodedKind(NamedTuple):
    document: bytes
    hooks: Mapping[str, Callable[..., Any]]
    kind: str

    def with_hooks(self, added: Mapping[str, Callable[..., Any]]) -> EncodedKind:
        hooks = {**self.hooks, **added}
        document = json.loads(self.document) | {"hooks": sorted(hooks)}
        return EncodedKind(json.dumps(document).encode(), hooks, self.kind)


def dump(plugins: Sequence[Plugin], ranges: Mapping[str, Any]) -> bytes:
    """Serialize each kind's document and the names of its hooks. The hooks must be module-level functions."""
    return marshal.dumps([(kind.encode(plugins, ranges), _names_of(kind.hooks), kind.kind) for kind in all_kinds()])


def load(data: bytes) -> list[EncodedKind]:
    """Deserialize the output of `dump`. Imports only the modules that have hooks."""
    return [
        EncodedKind(document, {step: pkgutil.resolve_name(name) for step, name in hooks.items()}, kind)
        for document, hooks, kind in marshal.loads(data)
    ]


def _names_of(hooks: Mapping[str, Callable[..., Any]]) -> dict[str, str]:
    return {step: f"{hook.__module__}:{hook.__qualname__}" for step, hook in hooks.items()}
