"""The format of a kubeconfig file. A value of the wrong type is an error, never a guess.

Source: client-go `tools/clientcmd/api/v1/types.go`.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from knarr.files.documents import check_types, documents
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_file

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
#: The schema of the whole file. `[X]` means a list whose items have the schema X.
_SCHEMA: Final[Mapping[str, Any]] = {
    "current-context": str,
    "clusters": [{"name": str, "cluster": {**FIELDS["clusters"], "extensions": [{"name": str}]}}],
    "contexts": [{"name": str, "context": FIELDS["contexts"]}],
    "users": [
        {"name": str, "user": {**FIELDS["users"], "exec": {**EXEC_FIELDS, "env": [{"name": str, "value": str}]}}}
    ],
}


class ConfigError(ValueError):
    """A kubeconfig that cannot be used. The message names the file and the reason."""


def read(file: Path) -> dict[str, Any]:
    """The document in a file; empty for an empty file. Raises ConfigError, OSError."""
    data = read_file(file, LARGE_FILE_BYTES_MAX)
    try:
        document: dict[str, Any] = next(documents(data), {})
    except ValueError as error:
        raise ConfigError(f"{file}: {error}") from None
    try:
        check_types(file, data, document, _SCHEMA, "a kubeconfig")
    except ValueError as error:
        raise ConfigError(str(error)) from None
    return document
