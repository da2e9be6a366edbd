"""Lists what programs may rely on: Python names with their arguments, commands, flags and routes, one entry a line.

It describes the `knarr` that it imports and the checkout that this lies in, and imports nothing else of the
repository. So another release's interpreter can run it: `RELEASE/.venv/bin/python tools/public_interface.py`.
"""

from __future__ import annotations

import dataclasses
import dis
import enum
import importlib
import importlib.util
import inspect
import itertools
import pkgutil
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import click
import knarr

# Documented modules without `__all__`: all that they define is public, except names with a leading underscore.
DOCUMENTED = (
    "knarr.apiserver.http",
    "knarr.declare.columns",
    "knarr.declare.defaults",
    "knarr.declare.kind",
    "knarr.declare.plugins",
    "knarr.declare.rules",
    "knarr.declare.steps",
    "knarr.load.script",
    "knarr.testing.plugin",
)
# Classes that nothing exports, but that public functions return.
RETURNED = {
    "knarr.apiserver.local": ("Local",),
    "knarr.client.field_diff": ("FieldChange",),
    "knarr.client.history": ("Change", "Entry", "Gap", "History", "HistoryUnavailable"),
    "knarr.client.log_search": ("LogLine", "LogNotice", "PartialResult"),
    "knarr.sdk.forward": ("Forward",),
    "knarr.sdk.informer": ("Informer", "SyncInformer"),
    "knarr.sdk.objects": ("Object",),
    "knarr.sdk.streams": ("Command", "CommandFailed", "Ended", "Listing", "Logs", "Session"),
    "knarr.sdk.sync": ("SyncClient", "SyncHttp", "SyncSession"),
}
ALL_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")
SPECIAL_METHODS = (
    "__aenter__",
    "__aiter__",
    "__await__",
    "__call__",
    "__enter__",
    "__getitem__",
    "__iter__",
    "__len__",
)


def entries() -> set[str]:
    """`name PATH`, `call PATH(ARGUMENTS)`, `command WORDS`, `flag WORDS --FLAG` and `route VERB PATH`."""
    root = Path(knarr.__file__).parents[2]
    return {*names(), *own_commands(), *kubectl_commands(), *routes(root)}


def missing(promised: Iterable[str], offered: set[str]) -> list[str]:
    """The promised entries that a program can no longer use."""
    forms = defaultdict(list)
    for name, arguments in (_split_call(entry) for entry in offered if entry.startswith("call ")):
        forms[name].append(arguments)

    def is_kept(entry: str) -> bool:
        if not entry.startswith("call "):
            return entry in offered
        name, arguments = _split_call(entry)
        return any(accepts(form, arguments) for form in forms[name])

    return [entry for entry in promised if not is_kept(entry)]


def accepts(new: list[str], old: list[str]) -> bool:
    """Whether every call that fitted the old arguments fits the new ones, with each value in the same argument."""

    def positional(arguments: list[str]) -> list[str]:
        end = next((at for at, argument in enumerate(arguments) if argument.startswith("*")), len(arguments))
        return [argument.rstrip("=") for argument in arguments[:end]]

    def required(arguments: list[str]) -> set[str]:
        return {argument for argument in arguments if argument.isidentifier()}

    def named(arguments: list[str]) -> set[str]:
        return {argument.rstrip("=") for argument in arguments} - {"*"}

    before = positional(old)
    return positional(new)[: len(before)] == before and named(old) <= named(new) and required(new) <= required(old)


def _split_call(entry: str) -> tuple[str, list[str]]:
    name, _, arguments = entry.removesuffix(")").partition("(")
    return name, arguments.split(", ") if arguments else []


def public_modules() -> Iterator[tuple[ModuleType, list[str]]]:
    """Each public module and its public names."""
    top = Path(knarr.__file__).parent
    for file in sorted(top.rglob("*.py")):
        parts = file.relative_to(top.parent).with_suffix("").parts
        name = ".".join(parts).removesuffix(".__init__")
        exports = re.search(r"^__all__\b", file.read_text(encoding="utf-8"), re.M)
        if "._" in name or not (exports or name in DOCUMENTED or name in RETURNED):
            continue
        module = importlib.import_module(name)
        yield module, list(getattr(module, "__all__", None) or RETURNED.get(name) or _defined_in(module))


def _defined_in(module: ModuleType) -> list[str]:
    members = vars(module).items()
    return [name for name, value in members if name[0] != "_" and getattr(value, "__module__", "") == module.__name__]


def names() -> Iterator[str]:
    for module, exported in public_modules():
        for name in exported:
            yield from _describe(f"{module.__name__}.{name}", getattr(module, name))


def _describe(path: str, value: Any) -> Iterator[str]:
    yield f"name {path}"
    if inspect.ismodule(value):
        for name in getattr(value, "__all__", None) or _defined_in(value):
            yield from _describe(f"{path}.{name}", getattr(value, name))
    elif inspect.isclass(value) and value.__module__.startswith("knarr"):
        if not getattr(value, "_is_protocol", False):
            yield from _call(path, value)
        for name, member in _members(value).items():
            yield f"name {path}.{name}"
            if callable(member) and not inspect.isclass(member) and name not in SPECIAL_METHODS:
                yield from _call(f"{path}.{name}", member)
    elif inspect.isroutine(value):
        yield from _call(path, value)


def _members(cls: type) -> dict[str, Any]:
    """Methods, properties, fields and what the constructor sets, with the inherited ones of knarr's own classes."""
    members: dict[str, Any] = {}
    if dataclasses.is_dataclass(cls):
        members = dict.fromkeys(field.name for field in dataclasses.fields(cls))
    for base in cls.__mro__:
        if base.__module__.startswith("knarr"):
            members |= dict.fromkeys(_attributes(vars(base).get("__init__")))
            members |= {name: getattr(cls, name, None) for name in vars(base)}
    return {name: member for name, member in members.items() if name[0] != "_" or name in SPECIAL_METHODS}


def _attributes(constructor: Any) -> list[str]:
    if not inspect.isfunction(constructor):
        return []
    steps = itertools.pairwise(dis.get_instructions(constructor))
    return [store.argval for load, store in steps if store.opname == "STORE_ATTR" and "self" in load.argrepr]


def _call(path: str, function: Any) -> Iterator[str]:
    """The form of a call."""
    try:
        arguments = _arguments(function)
    except ValueError:  # an exception class without a constructor of its own
        return
    yield f"call {path}({', '.join(arguments)})"


def _arguments(function: Any) -> list[str]:
    """`a` is required, `a=` optional; `*`, `*args` and `**kwargs` are as in Python."""
    arguments: list[str] = []
    if isinstance(function, enum.EnumType):  # `inspect` shows only one of the ways to call it.
        function = enum.EnumType.__call__.__get__(function)
    for parameter in inspect.signature(function).parameters.values():
        if parameter.kind is parameter.VAR_POSITIONAL:
            arguments.append("*args")
        elif parameter.kind is parameter.VAR_KEYWORD:
            arguments.append("**kwargs")
        elif parameter.kind is parameter.KEYWORD_ONLY and parameter.name.startswith("_"):
            continue  # The parameter is private.
        elif parameter.name != "self":
            if parameter.kind is parameter.KEYWORD_ONLY and not {"*", "*args"} & set(arguments):
                arguments.append("*")
            arguments.append(parameter.name + ("" if parameter.default is parameter.empty else "="))
    return arguments


def own_commands() -> Iterator[str]:
    verbs = importlib.import_module("knarr.cli.verbs")
    for module in pkgutil.iter_modules(verbs.__path__):
        yield from _click_command(module.name, importlib.import_module(f"{verbs.__name__}.{module.name}").command)


def _click_command(words: str, command: click.Command) -> Iterator[str]:
    yield f"command {words}"
    for option in command.params:
        if isinstance(option, click.Option):
            yield from (f"flag {words} {flag}" for flag in (*option.opts, *option.secondary_opts))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            if subcommand := command.get_command(context, name):
                yield from _click_command(f"{words} {name}", subcommand)


def kubectl_commands() -> Iterator[str]:
    if importlib.util.find_spec("knarr.kubectl") is None:  # the first release has none
        return
    yield from _kubectl_flags("*", importlib.import_module("knarr.kubectl.session").GLOBAL)
    commands = importlib.import_module("knarr.kubectl.commands")
    for module in pkgutil.walk_packages(commands.__path__, f"{commands.__name__}."):
        command = importlib.import_module(module.name).COMMAND
        *above, name = (part.strip("_").replace("_", "-") for part in module.name.split(".")[3:])
        yield from (f"command {' '.join((*above, word))}" for word in (name, *command.aliases))
        yield from _kubectl_flags(" ".join((*above, name)), command.flags)


def _kubectl_flags(words: str, flags: Iterable[Any]) -> Iterator[str]:
    for flag in flags:
        yield f"flag {words} --{flag.name}"
        if flag.short:
            yield f"flag {words} -{flag.short}"


def routes(root: Path) -> Iterator[str]:
    """Read from the page of endpoints, which is generated from the sources that serve them."""
    [page] = (root / "docs").rglob("endpoints.md")
    for path, column in re.findall(r"^\| `(/[^`]*)` \| ([^|]+) \|", page.read_text(encoding="utf-8"), re.M):
        verbs = ALL_VERBS if column == "all" else column.split(", ")
        if not all(verb in ALL_VERBS or verb.isupper() for verb in verbs):  # the node's table names no verbs
            verbs, path = ["node"], path.replace("[/{uid}]", "")
        yield from (f"route {verb} {re.sub(r'{[^}]*}', '{}', path)}" for verb in verbs)


if __name__ == "__main__":
    sys.stdout.writelines(f"{entry}\n" for entry in sorted(entries()))
