"""The controllers, one file each in a directory for their subject, and `runtime`, which runs them.

Knows: the client protocol and views. Does not know: the store, HTTP, the agent. Each controller is the CONTROLLER of
its module: what it reads, which changes trigger it, what it writes, and a pure `reconcile(views, key, now) -> Plan`.
Modules with a leading underscore are helpers.
"""

from __future__ import annotations

from collections.abc import Iterable
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING

from knarr._released import accepts_legacy_signature

if TYPE_CHECKING:
    from knarr.controllers.runtime.declare import Controller

_PACKAGES = {
    file.stem: file.parent.name
    for file in Path(__file__).parent.glob("[a-z]*/[a-z]*.py")
    if file.parent.name != "runtime"
}
NAMES = tuple(sorted(_PACKAGES))

__all__ = ["NAMES", "load"]


def _load_names(names: Iterable[str] | None = None) -> list[Controller]:
    return load(names)


@accepts_legacy_signature(_load_names)
def load(chosen: Iterable[str | Controller] | None = None) -> list[Controller]:
    """The declarations of these controllers (None: all). Controllers that are not knarr's own are given as
    declarations. Raises ValueError for an unknown name."""
    found: list[Controller] = []
    for each in NAMES if chosen is None else chosen:
        if not isinstance(each, str):
            found.append(each)
        elif each in NAMES:
            found.append(import_module(f"{__name__}.{_PACKAGES[each]}.{each}").CONTROLLER)
        else:
            raise ValueError(f"no such controller: {each}; the controllers are {', '.join(NAMES)}")
    return found
