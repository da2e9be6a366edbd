"""A node's report about an image. The report travels from the agent through the API server to a release."""

import posixpath
from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple

PATH: Final = "/knarr/v1/images"
#: The reported keys of an image's configuration. Environment variables are left out, because they may be secret.
CONFIG_KEYS: Final = ("Volumes", "Healthcheck", "Shell", "User", "ExposedPorts", "Entrypoint", "Cmd")

State = Literal[
    "present",
    "pulling",
    "absent",  # The node lacks the image, and was not asked to pull it.
    "failed",
    "unknown",  # The node was not reached, or runs a kubelet.
]


class ImageReport(NamedTuple):
    """A node's report on an image.

    digest: the image's digest in its registry; empty for an image that was loaded or built.
    config: None if the image's configuration cannot be read.
    """

    node: str
    state: State
    message: str = ""
    id: str = ""
    digest: str = ""
    config: Mapping[str, Any] | None = None

    @classmethod
    def parse(cls, sent: Mapping[str, Any]) -> ImageReport:
        return cls(**{name: sent[name] for name in cls._fields if name in sent})


class ImageConfig(NamedTuple):
    """An image's configuration, as its Dockerfile has set it. The health check has Docker's keys and units."""

    volumes: tuple[str, ...] = ()
    health_check: Mapping[str, Any] | None = None
    shell: tuple[str, ...] = ()
    user: str = ""
    ports: tuple[str, ...] = ()  # such as 80/tcp
    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()

    @classmethod
    def parse(cls, config: Mapping[str, Any]) -> ImageConfig:
        paths = {posixpath.normpath("/" + each.lstrip("/")) for each in config.get("Volumes") or ()}
        return cls(
            volumes=tuple(sorted(paths - {"/"})),
            health_check=config.get("Healthcheck") or None,
            shell=tuple(config.get("Shell") or ()),
            user=config.get("User") or "",
            ports=tuple(sorted(config.get("ExposedPorts") or ())),
            entrypoint=tuple(config.get("Entrypoint") or ()),
            command=tuple(config.get("Cmd") or ()),
        )
