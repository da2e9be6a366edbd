"""The format of a kubeconfig file. A value of the wrong type is an error, never a guess.

Source: client-go `tools/clientcmd/api/v1/types.go`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from knarr.client.documents import documents, line_of

#: The lists of a kubeconfig, and the name under which each entry has its content.
SECTIONS: Final = {"clusters": "cluster", "contexts": "context", "users": "user"}
EXEC_FIELDS: Final[Mapping[str, Any]] = {
    "command": str,
    "args": list,
    "env": list,
    "apiVersion": str,
    "installHint": str,
    "provideClusterInfo": bool,
    "interactiveMode": str,
}
#: The type of each field of an entry, in kubectl's order; bytes are stored as base64.
FIELDS: Final[Mapping[str, Mapping[str, Any]]] = {
    "clusters": {
        "server": str,
        "tls-server-name": str,
        "insecure-skip-tls-verify": bool,
        "certificate-authority": str,
        "certificate-authority-data": bytes,
        "proxy-url": str,
        "disable-compression": bool,
    },
    "contexts": {"cluster": str, "user": str, "namespace": str},
    "users": {
        "client-certificate": str,
        "client-certificate-data": bytes,
        "client-key": str,
        "client-key-data": bytes,
        "token": str,
        "tokenFile": str,
        "as": str,
        "as-uid": str,
        "username": str,
        "password": str,
        "exec": EXEC_FIELDS,
    },
}
#: The whole file. A list stands for a list of its one item.
_SCHEMA: Final[Mapping[str, Any]] = {
    "current-context": str,
    "clusters": [{"name": str, "cluster": {**FIELDS["clusters"], "extensions": [{"name": str}]}}],
    "contexts": [{"name": str, "context": FIELDS["contexts"]}],
    "users": [
        {"name": str, "user": {**FIELDS["users"], "exec": {**EXEC_FIELDS, "env": [{"name": str, "value": str}]}}}
    ],
}
_TYPE_NAMES: Final = {str: "a string", bool: "true or false without quotes", list: "a list", dict: "a mapping"}

FieldPath = tuple[str | int, ...]


class ConfigError(ValueError):
    """A kubeconfig that cannot be used. The message names the file and the reason."""


def read(file: Path) -> dict[str, Any]:
    """The document in a file; empty for an empty file. Raises ConfigError, OSError."""
    data = file.read_bytes()
    try:
        document: dict[str, Any] = next(documents(data), {})
    except ValueError as error:
        raise ConfigError(f"{file}: {error}") from None
    for path, expected, value in _mismatches(document, _SCHEMA, ()):
        field = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path)[1:] or "a kubeconfig"
        # A number may be a password, so only the type is named.
        actual = {bool: "a boolean", int: "a number", float: "a number"}.get(type(value)) or _TYPE_NAMES[type(value)]
        raise ConfigError(f"{file}, line {line_of(data, path)}: {field} must be {_TYPE_NAMES[expected]}, not {actual}")
    return document


def _mismatches(value: Any, schema: Any, path: FieldPath) -> Iterator[tuple[FieldPath, type, Any]]:
    """Each value of the wrong type, with the expected type. Unknown fields are ignored, as by kubectl."""
    expected: Any = str if schema is bytes else schema if isinstance(schema, type) else type(schema)
    if not isinstance(value, expected):
        if value is not None:
            yield path, expected, value
    elif isinstance(schema, dict):
        for name, inner in schema.items():
            yield from _mismatches(value.get(name), inner, (*path, name))
    elif isinstance(schema, list):
        for index, item in enumerate(value):
            yield from _mismatches("" if item is None else item, schema[0], (*path, index))
