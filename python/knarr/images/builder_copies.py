"""Removes the images that `knarr image build` has left with Docker or buildah.

The last builds of each repository stay, because they hold the builder's cached layers, and a Dockerfile may start from
them. Only recorded images are touched, and only under the recorded name.
"""

import json
import subprocess
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.containerd import full_name
from knarr.images.loading import list_images
from knarr.images.users import repository_of
from knarr.kits.system.paths import write_atomic

BUILDS_KEPT: Final = 3
_LIST_FORMATS: Final = {"docker": "{{.ID}} {{.Repository}}:{{.Tag}}", "buildah": "{{.ID}} {{.Name}}:{{.Tag}}"}
_ERRORS: Final = (OSError, ValueError, subprocess.CalledProcessError)


class _Copy(NamedTuple):
    builder: tuple[str, ...]  # the builder's command
    name: str
    id: str


def record(config: Config, builder: tuple[str, ...], name: str, say: Say) -> None:
    """Record the image that was just built, for later removal.

    If recording fails, this only warns, and the image stays with the builder.
    """
    try:
        built = [_Copy(builder, name, image_id) for image_id, names in names_by_id(builder).items() if name in names]
        _write(config, [each for each in _read(config) if each not in built] + built)
    except _ERRORS as error:
        say(f"warning: {builder[0]} will keep its copy of {name}: {error}")


def remove_old(config: Config, say: Say) -> None:
    """Remove older builds, and the builds that the cluster no longer has. Raises Refusal."""
    if not (copies := _read(config)):
        return
    loaded = {image.entry.name for image in list_images(config)}
    later_builds, removed = Counter[str](), []
    for copy in reversed(copies):
        if copy.name in loaded and later_builds[repository_of(copy.name)] < BUILDS_KEPT:
            later_builds[repository_of(copy.name)] += 1
            continue
        try:
            _remove(copy)
            removed.append(copy)
        except _ERRORS as error:  # For example, a container uses the copy. The next call tries again.
            why = error.stderr.strip() if isinstance(error, subprocess.CalledProcessError) else error
            say(f"warning: {copy.builder[0]} keeps its copy of {copy.name}: {why}")
    if removed:
        _write(config, [each for each in _read(config) if each not in removed])


def _remove(copy: _Copy) -> None:
    names = names_by_id(copy.builder).get(copy.id)
    if names is not None and (copy.name in names or not names):
        _run(*copy.builder, "rmi", copy.name if names else copy.id)


def id_of(builder: Sequence[str], name: str) -> str:
    """The id of the builder's image of this full name, or "". Raises Refusal."""
    try:
        return next((image_id for image_id, names in names_by_id(builder).items() if name in names), "")
    except subprocess.CalledProcessError as error:
        raise Refusal(f"{builder[0]} cannot list its images: {error.stderr.strip()}") from None


def is_recorded(config: Config, builder: tuple[str, ...], name: str, image_id: str) -> bool:
    """Whether knarr has put this image into the builder."""
    return _Copy(builder, name, image_id) in _read(config)


def names_by_id(builder: Sequence[str]) -> dict[str, set[str]]:
    found = defaultdict[str, set[str]](set)
    for line in _run(*builder, "images", "--no-trunc", "--format", _LIST_FORMATS[builder[0]]).splitlines():
        image_id, name = line.split()
        found[image_id].update(() if name.startswith("<none>") else [full_name(name)])
    return found


def _run(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def _read(config: Config) -> list[_Copy]:
    """The copies, oldest first."""
    try:
        recorded = json.loads(config.paths.built_images.read_bytes())
        return [_Copy(tuple(builder), name, image_id) for builder, name, image_id in recorded]
    except OSError, ValueError, TypeError:
        return []


def _write(config: Config, copies: Sequence[_Copy]) -> None:
    write_atomic(config.paths.built_images, json.dumps(copies).encode())
