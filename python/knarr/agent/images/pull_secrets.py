"""Finds the logins for an image in pull secrets. Pure.

Source: Kubernetes 1.34, pkg/credentialprovider/keyring.go and config.go.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

from knarr.containerd import full_name

DOCKER_HUB, DOCKER_HUB_INDEX = "docker.io", "index.docker.io"

Login = dict[str, str]


def registry_of(image: str) -> str:
    return _repository_of(image).partition("/")[0]


def credentials(image: str, secrets: Sequence[Mapping[str, Any] | None]) -> list[Login]:
    """The logins in dockerconfigjson and dockercfg Secrets whose keys match the image, the most specific first."""
    repository = _repository_of(image)
    matching = [(key, login) for secret in secrets for key, login in _logins(secret) if _matches(key, repository)]
    # In reverse order, a path comes before its prefix, and a name before `*`.
    return [login for _, login in sorted(matching, key=lambda pair: pair[0], reverse=True)]


def _repository_of(image: str) -> str:
    """With its registry, and without tag or digest."""
    return full_name(image.partition("@")[0]).rpartition(":")[0]


def _logins(secret: Mapping[str, Any] | None) -> Iterator[tuple[str, Login]]:
    """(key, login) of each well-formed entry of a Secret."""
    data = (secret or {}).get("data") or {}
    try:
        if ".dockerconfigjson" in data:
            entries = json.loads(_decode(data[".dockerconfigjson"]))["auths"].items()
        else:
            entries = json.loads(_decode(data[".dockercfg"])).items()
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError):
        return
    for server, entry in entries:
        try:
            username, password = entry.get("username") or "", entry.get("password") or ""
            if entry.get("auth"):
                username, password = _decode(entry["auth"]).split(":", 1)
        except (ValueError, TypeError, AttributeError):
            continue
        if isinstance(username, str) and isinstance(password, str):
            yield _key_of(server), {"username": username, "password": password}


def _decode(text: str) -> str:
    """Base64, with or without padding."""
    return base64.b64decode(text + "==").decode(errors="replace")


def _key_of(server: str) -> str:
    """`https://HOST/v2/team` is `HOST/team`."""
    host, _, path = re.sub(r"^https?://", "", server).partition("/")
    path = re.sub(r"^v[12](/|$)" if host == DOCKER_HUB_INDEX else r"^v[12]/", "", path)
    return f"{DOCKER_HUB if host == DOCKER_HUB_INDEX else host}/{path}"


def _matches(key: str, repository: str) -> bool:
    """The ports are equal, each label of the host matches its pattern, and the key's path is a prefix."""
    patterns, key_port, prefix = _split(key)
    labels, port, path = _split(repository)
    if key_port != port or len(patterns) != len(labels) or not f"{path}/".startswith(prefix):
        return False
    return all(map(fnmatchcase, labels, patterns))


def _split(name: str) -> tuple[list[str], str, str]:
    address, _, path = name.partition("/")
    host, _, port = address.partition(":")
    return host.split("."), port, path
