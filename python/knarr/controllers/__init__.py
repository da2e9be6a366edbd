"""The controllers, and `runtime`, which runs them. Each controller has one file, and directories group them by subject.

Knows: the client protocol and views. Does not know: the store, HTTP, the agent. Each controller is the CONTROLLER of
its module: what it reads, which changes trigger it, what it writes, and a pure `reconcile(views, key, now) -> Plan`.
Modules with a leading underscore are helpers.
"""

from collections.abc import Iterable
from importlib import import_module
from pathlib import Path

lazy from knarr.controllers.runtime.declare import Controller

_PACKAGES: dict[str, str] = {}
for _file in Path(__file__).parent.glob("[a-z]*/[a-z]*.py"):
    if _file.parent.name != "runtime" and _PACKAGES.setdefault(_file.stem, _file.parent.name) != _file.parent.name:
        raise ValueError(f"both {_PACKAGES[_file.stem]}/ and {_file.parent.name}/ have a controller {_file.name}")
NAMES = tuple(sorted(_PACKAGES))


def load(chosen: Iterable[str | Controller] | None = None) -> list[Controller]:
    """Load the declarations of the chosen controllers, or of all built-in controllers if `chosen` is None.

    chosen: a name for each built-in controller, and a `Controller` for any other. Raises ValueError for an unknown
    name, or if two built-in controllers declare the same name.
    """
    found: list[Controller] = []
    modules_by_name: dict[str, str] = {}
    for each in NAMES if chosen is None else chosen:
        if not isinstance(each, str):
            found.append(each)
        elif each in NAMES:
            found.append(import_module(f"{__name__}.{_PACKAGES[each]}.{each}").CONTROLLER)
            if (first := modules_by_name.setdefault(found[-1].name, each)) != each:
                raise ValueError(f"both {first}.py and {each}.py declare the controller {found[-1].name}")
        else:
            raise ValueError(f"no such controller: {each}; the controllers are {', '.join(NAMES)}")
    return found
