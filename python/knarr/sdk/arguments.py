"""Checks the arguments of each call to the client, so that a value of the wrong type is never misinterpreted.

An argument's name selects its check. `checked` fails at import if a method has an argument without a check.
"""

import inspect
import math
import os
import re
import time
from annotationlib import Format
from collections.abc import Callable, Iterable, Mapping, Set
from datetime import datetime, timedelta
from functools import wraps
from numbers import Real
from typing import Any, Final, cast

from knarr._arguments import Check, is_flag, warn_caller, wrong_shape
from knarr.client.errors import InputError
from knarr.client.http import PATCH_TYPES
from knarr.client.kubeconfig import Connection
from knarr.client.protocol import Resource
from knarr.sdk.kinds import ALL, Target
from knarr.sdk.objects import Object, reject_model
from knarr.sdk.selectors import field_selector, label_selector

_DNS_LABEL: Final = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_DECADE_SECONDS: Final = 10 * 365 * 86400


def must_be(expected: str, test: Callable[[Any], object], *, optional: bool = True) -> Check:
    """A check that accepts what passes `test`, and None if the argument is optional."""

    def check(name: str, value: Any) -> None:
        if not (optional if value is None else test(value)):
            raise wrong_shape(name, expected, value, InputError)

    return check


def _text(expected: str = "a string", pattern: str = "(?s).*") -> Check:
    return must_be(expected, lambda value: isinstance(value, str) and (not value or re.fullmatch(pattern, value)))


def _function(*arguments: str) -> Check:
    def fits(value: Any) -> bool:
        if not callable(value) or inspect.iscoroutinefunction(value) or inspect.isasyncgenfunction(value):
            return False
        try:
            inspect.signature(value, follow_wrapped=False, annotation_format=Format.FORWARDREF).bind(*arguments)
        except TypeError:
            return False
        except ValueError:  # Some built-in functions have no signature.
            return True
        return not inspect.isgeneratorfunction(value)

    return must_be(f"a function of ({', '.join(arguments)}), without async or yield", fits)


def _is_number(value: Any) -> bool:
    return isinstance(value, Real) and not isinstance(value, bool) and not math.isnan(value)


def _is_count(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and value >= 0


def _is_whole_seconds(value: Any) -> bool:
    return _is_number(value) and value >= 0 and value % 1 == 0


def _is_seconds_ago(value: Any) -> bool:
    """Whether a value is a number of seconds ago. A Unix time is rejected, because it would mean decades ago."""
    return _is_number(value) and 0 <= value < math.inf and abs(value - time.time()) > _DECADE_SECONDS


def _is_sequence(value: Any) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, bytes | bytearray | Mapping | Set)


def _is_kind(value: Any) -> bool:
    return isinstance(value, str | Mapping | Resource) or (isinstance(value, type) and issubclass(value, Object))


def _port(lowest: int) -> Check:
    expected = f"a number from {lowest} to 65535"
    return must_be(expected, lambda port: str(port).isdecimal() and lowest <= int(port) <= 65535, optional=False)


def reference(name: str, value: Any) -> None:
    """Checks an argument that refers to one object."""
    if not _is_kind(value) and not isinstance(value, Target):
        reject_model(value)
        raise wrong_shape(name, "one object, or a string such as 'pod/web-0'", value, InputError)


def optional_reference(name: str, value: Any) -> None:
    if value is not None:
        reference(name, value)


def manifest(name: str, value: Any) -> None:
    if isinstance(value, type):
        return reference(name, value)
    reject_model(value)
    if not isinstance(value, Iterable | os.PathLike | Resource):
        raise wrong_shape(name, "a dict, a list of them, a YAML text or a Path", value, InputError)


def collection(name: str, value: Any, *, strict: bool = False) -> None:
    """Checks an argument that refers to a kind. An object stands for its kind, unless `strict`."""
    if not _is_kind(value):
        raise wrong_shape(name, "a word such as 'pods', or a class of knarr.types", value, InputError)
    if isinstance(value, Mapping) and value.get("metadata"):
        hint = "name the kind, and select one object with fields={'metadata.name': NAME}"
        if strict:
            raise InputError(f"{name} is one object, but would select all of its kind: {hint}")
        warn_caller(f"{name} is one object, but selects all of its kind: {hint}")


def resource_version(name: str, value: Any) -> None:
    if not _is_count(value):
        _text("a resourceVersion, as a string")(name, value)
    elif value:
        warn_caller(f"{name} is a resourceVersion, not seconds: pass it as a string")


def _namespace(name: str, value: Any) -> None:
    if isinstance(value, str) and re.search(r"[=!(]", value):
        raise InputError(f"{name} {value!r} looks like a selector: pass it as labels= or fields=")
    if value != ALL:
        ONE_NAMESPACE(name, value)


def _item(name: str, value: Any) -> None:
    if not isinstance(value, Mapping):
        reject_model(value)
        raise wrong_shape(name, "one object as a dict", value, InputError)


def _condition(name: str, value: Any) -> None:
    if not isinstance(value, str):
        must_be("a string such as 'condition=Ready', or a function", callable)(name, value)
        _function("object")(name, value)


def _index(name: str, value: Any) -> None:
    must_be("a dict such as {'node': 'spec.nodeName'}", lambda value: isinstance(value, Mapping))(name, value or {})
    path = must_be(
        "a path such as 'spec.nodeName', or a function",
        lambda value: isinstance(value, str) and re.fullmatch(r"[^.{}\[\]]+(\.[^.{}\[\]]+)*", value),
        optional=False,
    )
    for key, index in (value or {}).items():
        (_function("object") if callable(index) else path)(f"{name}[{key!r}]", index)


ONE_NAMESPACE: Final = _text("the name of a namespace", _DNS_LABEL)
NODE_NAME: Final = _text("the name of a node", r"[-a-z0-9.]+")
ENTRY_ID: Final = _text("the id of an entry of the history", "[0-9a-f]{10}")
USER_NAME: Final = _text("the name of a user")
SECONDS_AGO: Final = must_be("a number of seconds ago", _is_seconds_ago)
_FLAG: Final = must_be("True or False", is_flag)
_DIGITS: Final = must_be("a whole number, at least 0", lambda value: str(value).isdecimal())
_PATH: Final = must_be("a path", lambda value: isinstance(value, str | os.PathLike) and value, optional=False)
_MOMENT: Final = must_be(
    "a time ago such as '2h' or 60, or a datetime",
    lambda value: isinstance(value, str | timedelta | datetime) or _is_seconds_ago(value),
)
_CHECKS: Final[dict[str, Check]] = {
    **dict.fromkeys(("accept_unchecked", "all", "connect", "follow", "force", "missing_ok", "partial"), _FLAG),
    **dict.fromkeys(("previous", "secrets", "system", "text", "timestamps", "tty"), _FLAG),
    **dict.fromkeys(("component", "context", "field_manager", "grep", "name"), _text()),
    **dict.fromkeys(("limit", "page", "tail"), _DIGITS),
    **dict.fromkeys(("node", "pod", "target"), reference),
    **dict.fromkeys(("at", "since", "until"), _MOMENT),
    **dict.fromkeys(("source", "to"), _PATH),
    "command": must_be("a string or a list of words", lambda value: _is_sequence(value) and value, optional=False),
    "condition": _condition,
    "container": _text("the name of a container", _DNS_LABEL),
    "dry_run": must_be("True or False", lambda value: is_flag(value) or value in ("All", "server", "client")),
    "fields": lambda _, value: field_selector(value),
    "grace_period": must_be("whole seconds, at least 0, or None for the object's own", _is_whole_seconds),
    "index": _index,
    "item": _item,
    "kind": collection,
    "kubeconfig": must_be("a path or a Connection", lambda value: isinstance(value, str | os.PathLike | Connection)),
    "labels": lambda _, value: label_selector(value),
    "local_port": _port(0),
    "namespace": _namespace,
    "on_change": _function("type", "new", "old"),
    "on_notice": _function("notice"),
    "patch": must_be("a dict or a list", lambda value: isinstance(value, Mapping | list | bytes), optional=False),
    "port": _port(1),
    "propagation": _text("'Background', 'Foreground' or 'Orphan'", "Background|Foreground|Orphan"),
    "replicas": must_be("a number, at least 0", _is_count, optional=False),
    "stdin": must_be("a string, bytes or True", lambda value: isinstance(value, str | bytes | bool)),
    "subresource": _text("a word such as 'status'", r"[\w-]+(/[\w-]+)*"),
    "taint": must_be("a string such as 'gpu=yes:NoSchedule'", lambda value: isinstance(value, str), optional=False),
    "timeout": must_be("a number of seconds, or None", _is_number),
    "type": must_be("'merge', 'strategic' or 'json'", lambda value: value in tuple(PATCH_TYPES), optional=False),
    "what": manifest,
    "where": must_be(
        "a string such as 'level=error', a list of them or a dict",
        lambda value: isinstance(value, Mapping | Set) or _is_sequence(value),
        optional=False,
    ),
}


def check_arguments(**arguments: object) -> None:
    for name, value in arguments.items():
        _CHECKS[name](name, value)


def checked[F: Callable[..., Any]](**special: Check) -> Callable[[F], F]:
    """Check a method's arguments at each call. special: checks that override the default for an argument's name."""

    def decorate(method: F) -> F:
        code = method.__code__
        names = code.co_varnames[1 : code.co_argcount + code.co_kwonlyargcount]
        positional = names[: code.co_argcount - 1]
        checks = {name: special.get(name) or _CHECKS[name] for name in names}

        def call(self: object, /, *arguments: Any, **options: Any) -> Any:
            for name, value in (*zip(positional, arguments, strict=False), *options.items()):
                if name in checks:  # Python itself reports unknown arguments.
                    checks[name](name, value)
            return method(self, *arguments, **options)

        async def call_async(self: object, /, *arguments: Any, **options: Any) -> Any:
            return await call(self, *arguments, **options)

        return cast("F", wraps(method)(call_async if inspect.iscoroutinefunction(method) else call))

    return decorate
