"""The built-in kinds, one file each: `<group>/<version>/<kind>.py` with a `KIND`. Adding the file is enough.

In the folder names, underscores replace the dots of a group (`rbac_authorization_k8s_io`); the core group is `core`.
Code that several kinds share (the rules of PodSpec, Container, ...) is in `_shared`, generated tables are in
`_tables`.
"""

import importlib
import pkgutil
from collections.abc import Iterator
from functools import cache

from knarr.admission import all_plugins
from knarr.api._names import complete_kind
from knarr.declare import Kind


def _walk_modules(package: str) -> Iterator[str]:
    module = importlib.import_module(package)
    for info in pkgutil.iter_modules(module.__path__, package + "."):
        if info.name.rpartition(".")[2].startswith("_"):
            continue
        if info.ispkg:
            yield from _walk_modules(info.name)
        else:
            yield info.name


def declared() -> Iterator[tuple[str, Kind]]:
    """Yield each module's name and its `KIND` as written. Raises TypeError if `KIND` is not a Kind."""
    for name in _walk_modules(__name__):
        kind = importlib.import_module(name).KIND
        if not isinstance(kind, Kind):
            raise TypeError(f"{name}.KIND is no Kind")
        yield name, kind


@cache
def all_kinds() -> tuple[Kind, ...]:
    """Every built-in kind, sorted by group, version and plural.

    Raises TypeError for a module without a `KIND`, ValueError if two kinds have the same name.
    """
    kinds: dict[tuple[str, str, str], Kind] = {}
    for name, kind in declared():
        kind = complete_kind(kind)
        key = (kind.group, kind.version, kind.plural)
        if key in kinds:
            raise ValueError(f"{name}: {key} is declared twice")
        kinds[key] = kind
    return tuple(kinds[key] for key in sorted(kinds))


def documents() -> Iterator[tuple[Kind, bytes]]:
    """Yield each kind and its encoded declaration for the Rust core, including its admission plugins."""
    plugins = all_plugins()
    for kind in all_kinds():
        yield kind, kind.encode(plugins)
