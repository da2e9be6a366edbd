"""Describes what programs may rely on: the Python names of docs/reference/python.md, commands, flags and routes.

A line is `NAME(ARGUMENTS)` for a call, or `SUBJECT: WORDS` for a module's names, a class's attributes, a command's
flags or a route's methods.
"""

import dataclasses
import dis
import enum
import importlib
import inspect
import itertools
import pkgutil
import re
from annotationlib import Format
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import click
from knarr.cli import verbs
from knarr.kubectl import commands, session

from tools.committed import ROOT

LIST = ROOT / "docs" / "reference" / "python.md"
LIST_ROW = re.compile(r"^\| \[(?P<module>[\w.]+)\]\(python/(?P<page>\w+)\.md#\w+\) \| (?P<names>.*) \|$", re.MULTILINE)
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


class PublicModule(NamedTuple):
    name: str
    page: str  # of the reference
    names: list[str]


def public_modules() -> list[PublicModule]:
    rows = LIST_ROW.finditer(LIST.read_text(encoding="utf-8"))
    return [PublicModule(row["module"], row["page"], re.findall(r"\w+", row["names"])) for row in rows]


def lines() -> list[str]:
    return sorted({*_python_names(), *_own_commands(), *_kubectl_commands(), *_routes()})


def missing(promised: Iterable[str], offered: Iterable[str]) -> list[str]:
    """The parts of the promised lines that a program can no longer use."""
    calls, words = _parse(offered)
    promised_calls, promised_words = _parse(promised)
    lost = [
        f"{name}({', '.join(arguments)})"
        for name, arguments in promised_calls.items()
        if name not in calls or not _accepts(calls[name], arguments)
    ]
    for subject, expected in promised_words.items():
        lost += [f"{subject}: {word}" for word in sorted(expected - words[subject])] if subject in words else [subject]
    return lost


def _parse(text: Iterable[str]) -> tuple[dict[str, list[str]], dict[str, set[str]]]:
    """The arguments of each call, and the words of each subject."""
    calls, words = {}, {}
    for line in text:
        if line.endswith(")"):
            name, _, arguments = line.removesuffix(")").partition("(")
            calls[name] = arguments.split(", ") if arguments else []
        else:
            subject, _, rest = line.partition(":")
            words[subject] = set(rest.split())
    return calls, words


def _line(subject: str, words: Iterable[str]) -> str:
    return " ".join((f"{subject}:", *sorted(set(words))))


def _accepts(new: list[str], old: list[str]) -> bool:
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


def _python_names() -> Iterator[str]:
    for module in public_modules():
        yield _line(module.name, module.names)
        for name in module.names:
            path, value = f"{module.name}.{name}", getattr(importlib.import_module(module.name), name)
            if inspect.isclass(value):
                yield from _describe_class(path, value)
            elif inspect.isroutine(value):
                yield _call(path, value)


def _describe_class(path: str, cls: type) -> Iterator[str]:
    if issubclass(cls, BaseException):
        # Programs catch errors, so what counts is their base classes and attributes, and not how they are built.
        attributes = {name for name, member in _members(cls).items() if not _is_method(member)}
        yield _line(path, attributes | {base.__name__ for base in cls.__mro__[1:-2]})
        return
    members = _members(cls)
    if not getattr(cls, "_is_protocol", False) and not issubclass(cls, dict):
        yield _call(path, cls)
    methods = {name for name, member in members.items() if _is_method(member) and name not in SPECIAL_METHODS}
    yield from (_call(f"{path}.{name}", members[name]) for name in methods)
    yield _line(path, members.keys() - methods)


def _is_method(member: Any) -> bool:
    return callable(member) and not inspect.isclass(member)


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


def _call(path: str, function: Any) -> str:
    return f"{path}({', '.join(_arguments(function))})"


def _arguments(function: Any) -> list[str]:
    """`a` is required, `a=` optional; `*`, `*args` and `**kwargs` are as in Python."""
    arguments: list[str] = []
    if isinstance(function, enum.EnumType):  # `inspect` shows only one of the ways to call it.
        function = enum.EnumType.__call__.__get__(function)
    for parameter in inspect.signature(function, annotation_format=Format.STRING).parameters.values():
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


def _own_commands() -> Iterator[str]:
    for name in verbs.verb_names():
        yield from _click_command(f"knarr {name}", importlib.import_module(f"{verbs.__name__}.{name}").command)


def _click_command(words: str, command: click.Command) -> Iterator[str]:
    options = (each for each in command.params if isinstance(each, click.Option))
    yield _line(words, (flag for option in options for flag in (*option.opts, *option.secondary_opts)))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            if subcommand := command.get_command(context, name):
                yield from _click_command(f"{words} {name}", subcommand)


def _kubectl_commands() -> Iterator[str]:
    yield _line("knarr *", _kubectl_flags(session.GLOBAL))
    for module in pkgutil.walk_packages(commands.__path__, f"{commands.__name__}."):
        command = importlib.import_module(module.name).COMMAND
        *above, name = (part.strip("_").replace("_", "-") for part in module.name.split(".")[3:])
        yield _line(" ".join(("knarr", *above, name)), _kubectl_flags(command.flags))
        yield from (_line(" ".join(("knarr", *above, alias)), ()) for alias in command.aliases)


def _kubectl_flags(flags: Iterable[Any]) -> Iterator[str]:
    for flag in flags:
        yield f"--{flag.name}"
        if flag.short:
            yield f"-{flag.short}"


def _routes() -> Iterator[str]:
    """Read from the page of endpoints. Tests compare the resources, which are left out here, with Kubernetes' own."""
    page = (ROOT / "docs" / "reference" / "endpoints.md").read_text(encoding="utf-8")
    methods: defaultdict[str, list[str]] = defaultdict(list)
    for path, column in re.findall(r"^\| `(/(?!apis?/)[^`]*)` \| ([^|]+) \|", page, re.MULTILINE):
        # The node's table names no methods.
        methods[re.sub(r"{[^}]*}", "{}", path)] += column.split(", ") if column.isupper() else ["node"]
    return (_line(path, each) for path, each in methods.items())
