"""References to container images, such as `registry.example.com/team/app:1.2`.

Source: distribution/reference `regexp.go`.
"""

import re

_REFERENCE = re.compile(
    r"(?:[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?(?::\d+)?/)?"
    r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*(?:/[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*)*"
    r"(?::[\w][\w.-]{0,127})?(?:@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?"
)
_DOCKER_HUB = re.compile(r"^(index\.)?docker\.io/")
_REGISTRY = re.compile(r"[^/]*[.:][^/]*/|localhost/")
_LENGTH_MAX = 1024  # above the longest host, path, tag and digest together


def is_reference(text: str) -> bool:
    return len(text) <= _LENGTH_MAX and _REFERENCE.fullmatch(text) is not None


def full_name(name: str) -> str:
    """The name that containerd uses for an image: `web:1` is `docker.io/library/web:1`."""
    path = _DOCKER_HUB.sub("", name)
    if path != name or not _REGISTRY.match(name):
        name = f"docker.io/{path if '/' in path else f'library/{path}'}"
    return name if ":" in name.rsplit("/", 1)[-1] else f"{name}:latest"


def server_url(registry: str) -> str:
    """The URL of the host that serves a registry."""
    return f"https://{'registry-1.docker.io' if registry == 'docker.io' else registry}"
