"""Classes that represent kinds: `await client.get(Deployment, "web")`, `def handle(pod: Pod) -> None`.

They are for editors and type checkers, which read their fields in types.pyi. At run time each name is a class
without fields, and objects are plain `Object`s. `Pod({...})` gives a manifest its type.
"""

from typing import Any

from knarr.sdk.objects import Object, wrap_dicts


def _initialize(self: Object, /, *arguments: Any, **fields: Any) -> None:
    self.update(wrap_dicts(dict(*arguments, **fields)))


def __getattr__(name: str) -> type[Object]:
    if not name[:1].isupper():
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    members = {"__slots__": (), "__doc__": f"The kind {name}, or a part of one.", "__init__": _initialize}
    made = globals()[name] = type(name, (Object,), members)
    return made
