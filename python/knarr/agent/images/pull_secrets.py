"""Finds the logins for an image in pull secrets. Pure.

The names of fields may have any case, because Go's encoding/json ignores it.
Source: Kubernetes, pkg/credentialprovider/keyring.go and config.go.
"""

import base64
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from ..runtime.image_names import repository_of

DOCKER_HUB, DOCKER_HUB_INDEX = "docker.io", "index.docker.io"

# These limits apply to all pull secrets of a pod together. Each matching login costs one more pull.
BYTES_MAX, ENTRIES_MAX, MATCHES_MAX = 2 << 20, 2000, 64
LABEL_LENGTH_MAX = 63

Login = dict[str, str]


class SecretLogin(NamedTuple):
    login: Login
    secret_uid: str


class TooManyLogins(Exception):
    """A pod's pull secrets exceed a limit."""


def registry_of(image: str) -> str:
    return repository_of(image).partition("/")[0]


def credentials(image: str, secrets: Sequence[Mapping[str, Any] | None]) -> list[SecretLogin]:
    """Find an image's logins in dockerconfigjson and dockercfg Secrets. A login applies if its registry key matches the
    image, and the most specific key comes first. Raises TooManyLogins."""
    files = {
        file: (secret.get("metadata") or {}).get("uid", "")
        for secret in secrets
        if secret and (file := _docker_config_of(secret))
    }
    if sum(len(content) for _, content in files) > BYTES_MAX:
        raise TooManyLogins(f"the pod's imagePullSecrets have more than {BYTES_MAX >> 20} MiB")
    entries = [(*entry, uid) for file, uid in files.items() for entry in _parse_auth_entries(*file)]
    if len(entries) > ENTRIES_MAX:
        raise TooManyLogins(f"the pod's imagePullSecrets have more than {ENTRIES_MAX} logins")
    repository = repository_of(image)
    matching = [(key, login) for key, login in _parse_logins(entries) if _key_matches_repository(key, repository)]
    if len(matching) > MATCHES_MAX:
        raise TooManyLogins(f"the pod's imagePullSecrets have more than {MATCHES_MAX} logins for this image")
    # Sort in reverse to get the most specific key first: a path before its prefix, and a name before `*`.
    return [login for _, login in sorted(matching, key=lambda pair: pair[0], reverse=True)]


def _docker_config_of(secret: Mapping[str, Any]) -> tuple[str, str] | None:
    """Return the key and the base64 content of a Secret's Docker config."""
    data = secret.get("data") or {}
    return next(((name, data[name] or "") for name in (".dockerconfigjson", ".dockercfg") if name in data), None)


def _parse_auth_entries(name: str, content: str) -> list[tuple[str, Any]]:
    try:
        document = json.loads(_decode_base64(content))
        if name != ".dockerconfigjson":
            return list(document.items())
        return [entry for key, auths in document.items() if key.lower() == "auths" for entry in (auths or {}).items()]
    except ValueError, TypeError, AttributeError, RecursionError:
        return []


def _parse_logins(entries: Sequence[tuple[str, Any, str]]) -> Iterator[tuple[str, SecretLogin]]:
    """Yield the normalized server and the login of each well-formed entry."""
    for server, entry, secret_uid in entries:
        try:
            fields = {name.lower(): value for name, value in entry.items() if value is not None}
            username = fields.get("username") or ""
            password = fields.get("password") or ""
            if fields.get("auth"):
                username, password = _decode_base64(fields["auth"]).split(":", 1)
        except ValueError, TypeError, AttributeError:
            continue
        if isinstance(username, str) and isinstance(password, str):
            yield _normalize_server(server), SecretLogin({"username": username, "password": password}, secret_uid)


def _decode_base64(text: str) -> str:
    """Decode base64, with or without padding."""
    return base64.b64decode(text + "==").decode(errors="replace")


def _normalize_server(server: str) -> str:
    """Normalize a registry URL: `https://HOST/v2/team` becomes `HOST/team`."""
    host, _, path = re.sub(r"^https?://", "", server).partition("/")
    path = re.sub(r"^v[12](/|$)" if host == DOCKER_HUB_INDEX else r"^v[12]/", "", path)
    return f"{DOCKER_HUB if host == DOCKER_HUB_INDEX else host}/{path}"


def _key_matches_repository(key: str, repository: str) -> bool:
    """Whether the ports are equal, each host label matches its pattern, and the key's path is a prefix."""
    patterns, key_port, prefix = _split_host_port_path(key)
    labels, port, path = _split_host_port_path(repository)
    if key_port != port or len(patterns) != len(labels) or not f"{path}/".startswith(prefix):
        return False
    return all(map(_label_matches, labels, patterns, strict=True))


def _label_matches(label: str, pattern: str) -> bool:
    """Match a DNS label against a glob. Overlong globs are not compiled, because fnmatch would cache them."""
    return label == pattern or (len(pattern) <= LABEL_LENGTH_MAX and fnmatchcase(label, pattern))


def _split_host_port_path(name: str) -> tuple[list[str], str, str]:
    address, _, path = name.partition("/")
    host, _, port = address.partition(":")
    return host.split("."), port, path
