"""Builds a project's images, and puts them on the nodes."""

import re
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from knarr.client.kubeconfig import Connection, load_kubeconfig
from knarr.cluster.config import Config
from knarr.cluster.config import load as load_config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.compose.builds import Build
from knarr.compose.changed_keys import UNBUILT_TAG
from knarr.compose.component import Component
from knarr.compose.waiting import Show
from knarr.kits.system.presence import exists
lazy from knarr.compose import build_inputs, build_records
lazy from knarr.compose.build_records import known_image
lazy from knarr.images.builders import Recipe, build_by_content
lazy from knarr.images.loading import require_image_store

_ELSEWHERE = "run the command with sudo on a master. Or push the image to a registry, and name only `image`"


def building_host(components: Sequence[Component], connection: Connection, data_dir: str | None) -> Config | None:
    """This host's settings, or None if nothing is to be built.

    Raises Refusal if this host cannot load images into the cluster.
    """
    titles = ", ".join(each.title for each in components if each.build)
    if not titles:
        return None
    try:
        if sys.platform != "linux":
            raise Refusal("this machine is no master")
        config = load_config(data_dir)
        require_image_store(config)
        own = config.paths.admin_kubeconfig
        if not exists(own) or not _share_a_ca(load_kubeconfig(own), connection):
            raise Refusal("this host is no master of the cluster that the kubeconfig names")
    except Refusal as refusal:
        raise Refusal(f"cannot build {titles}: {refusal.message}", _ELSEWHERE) from None
    return config


def _share_a_ca(first: Connection, second: Connection) -> bool:
    """Whether two connections trust a common CA. During key rotation, a kubeconfig has two CAs."""
    return bool(first.ca and second.ca) and (first.ca.strip() in second.ca or second.ca.strip() in first.ca)


def build_images(config: Config, components: Sequence[Component], show: Show, say: Say) -> None:
    """Build the image of each service that has `build`, and set it in the service's container.

    Other services that name the same `image` get the built image too. Raises Refusal.
    """

    def image_of(title: str, build: Build, name: str) -> str:
        show(title, "building")
        digest = build_inputs.inputs_digest(build)
        image = _build(config, build, name, say)
        build_records.record(config, build, name, digest, image)
        return image

    _set_images(components, image_of)


def foresee_images(components: Sequence[Component], connection: Connection, data_dir: str | None) -> None:
    """Like `build_images`, but it builds nothing.

    An image counts as new unless this host's build records show otherwise.
    """
    try:
        config = building_host(components, connection, data_dir)
    except Refusal, OSError:
        config = None

    def image_of(title: str, build: Build, name: str) -> str:
        if config is not None and (image := known_image(config, build, name)):
            return image
        repository = re.sub(r"(:[^/@]*)?(@.*)?$", "", name)
        # Drop `localhost/`, because a plan expects an image with that prefix to be on the nodes already.
        return f"{repository.removeprefix('localhost/')}:{UNBUILT_TAG}"

    _set_images(components, image_of)


def _set_images(components: Sequence[Component], image_of: Callable[[str, Build, str], str]) -> None:
    built: dict[Build, str] = {}
    replacements: dict[str, str] = {}
    for component in components:
        if component.build is None:
            continue
        name = component.container["image"]
        if component.build not in built:
            built[component.build] = image_of(component.title, component.build, name)
        replacements[name] = built[component.build]
        component.container["image"] = built[component.build]
    for component in components:
        if component.build is None and component.container["image"] in replacements:
            component.container["image"] = replacements[component.container["image"]]
            component.container["imagePullPolicy"] = "IfNotPresent"


def _build(config: Config, build: Build, name: str, say: Say) -> str:
    with tempfile.TemporaryDirectory() as scratch:
        file = build.file or str(Path(scratch, "Dockerfile"))
        if not build.file:
            Path(file).write_text(build.inline)
        return build_by_content(
            config, Recipe(build.folder, file, build.arguments, build.target, build.flags), name, say
        )
