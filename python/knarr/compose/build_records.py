"""Remembers which image each build gave, so that a plan can tell without building that nothing has changed.

The records stay on the building host. If the digest of a build's inputs were in the cluster, anyone who could read it
could test guesses of a secret among the inputs.
"""

import json
import re
from contextlib import suppress
from subprocess import CalledProcessError
from typing import Final, NamedTuple

from knarr.cluster.config import Config
from knarr.cluster.paths import write_private
from knarr.cluster.refusal import Refusal
from knarr.compose.build_inputs import dockerfile_of, inputs_digest
from knarr.compose.builds import Build
from knarr.containerd import full_name
from knarr.images.builders import builder_images
from knarr.images.users import repository_of

_RECORDS_MAX: Final = 200
_ERRORS: Final = (OSError, ValueError, CalledProcessError, Refusal)


class _Record(NamedTuple):
    digest: str  # the digest of the build's inputs
    name: str  # the image's name in the Compose file
    image: str
    builder_state: list[str]


def record(config: Config, build: Build, name: str, digest: str | None, image: str) -> None:
    """Record a build. Errors are ignored, because without the record a plan merely expects a new image.

    digest: the digest of the inputs before the build.
    """
    with suppress(*_ERRORS):
        if digest:
            others = [each for each in _read(config) if (each.digest, each.name) != (digest, name)]
            records = [*others, _Record(digest, name, image, _builder_state(config, build, image))]
            write_private(config.paths.compose_builds, json.dumps(records[-_RECORDS_MAX:]).encode())


def known_image(config: Config, build: Build, name: str) -> str | None:
    """The image that this build would give again. None if it may give a new one."""
    records = [each for each in _read(config) if each.name == name]
    digest = inputs_digest(build) if records else None
    with suppress(*_ERRORS):
        for each in records:
            if each.digest == digest and each.builder_state == _builder_state(config, build, each.image):
                return each.image
    return None


def _builder_state(config: Config, build: Build, image: str) -> list[str]:
    """The builder's images that can affect this build: any possible base image, and the built image (the cache)."""
    words = set(re.findall(r"[\w.-]+", " ".join([dockerfile_of(build), *build.arguments])))
    own = full_name(image)
    return sorted(
        f"{name} {image_id}"
        for image_id, names in builder_images(config).items()
        for name in names
        if name == own or (repository_of(name) != repository_of(own) and _last_part(name) in words)
    )


def _last_part(image: str) -> str:
    return repository_of(image).rpartition("/")[2]


def _read(config: Config) -> list[_Record]:
    try:
        return [_Record(*each) for each in json.loads(config.paths.compose_builds.read_bytes())]
    except OSError, ValueError, TypeError:
        return []
