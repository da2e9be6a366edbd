"""Gives a builder the loaded images that a Dockerfile starts from.

The builder would otherwise ask a registry for them, where anybody may own their names.
"""

import asyncio
import re
import shlex
import subprocess
from collections.abc import Iterable
from itertools import takewhile
from pathlib import Path
from typing import Final

from knarr.agent import node_config
from knarr.agent.images.image_list import Entry, ImageList
from knarr.agent.images.lazy_store import opened
from knarr.agent.images.store import ImageStore, store_of
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.images import builder_copies
from knarr.images.loading import admin_client, read_image_list, save_archive, translate_errors
from knarr.kits.text.image_references import is_reference

_CONTINUATION: Final = re.compile(r"\\[ \t]*+\r?\n")
_VARIABLE: Final = re.compile(r"\$\{(\w++)(?::?-([^}$]*+))?\}|\$(\w++)")
_SOURCE: Final = re.compile(r"(?:^--|,|^--mount=)from=([^,]+)")


def base_names(dockerfile: str, arguments: Iterable[str]) -> list[str]:
    """The images that a Dockerfile's FROM, COPY and RUN name. arguments: the build's, as NAME=VALUE."""
    given = {name: value for name, equals, value in (each.partition("=") for each in arguments) if equals}
    variables: dict[str, str] = {}
    stages = {"scratch"}
    names: list[str] = []

    def expand(word: str) -> str:
        return _VARIABLE.sub(lambda found: variables.get(found[1] or found[3]) or found[2] or "", word).strip("\"'")

    for line in _CONTINUATION.sub(" ", dockerfile).splitlines():
        instruction, *words = line.split() or [""]
        flags = list(takewhile(lambda word: word.startswith("--"), words))
        match instruction.upper(), words[len(flags) :]:
            case "ARG", declarations:
                for name, _, default in (each.partition("=") for each in declarations):
                    variables.setdefault(name, given.get(name, expand(default)))
            case "FROM", [image, *alias]:
                names += {expand(image)} - stages
                stages.update(each.lower() for each in alias[1:])
            case "COPY" | "RUN", _:
                names += {expand(found[1]) for found in map(_SOURCE.search, flags) if found} - stages
    return [name for name in dict.fromkeys(names) if is_reference(name)]


def supply(config: Config, builder: tuple[str, ...], names: list[str], scratch: Path, say: Say) -> list[str]:
    """Copy the loaded images among `names` from this host's node to the builder. Returns their names.

    An image that the user has put into the builder stays. Raises Refusal.
    """
    with translate_errors():
        loaded = asyncio.run(_find_loaded(config, names)) if names else []
        for entry in loaded:
            archive = scratch / "base.tar"
            if asyncio.run(_save_if_needed(config, builder, entry, archive)):
                _load(builder, entry.name, archive)
                builder_copies.record(config, builder, entry.name, say)
    return [each.name for each in loaded]


async def _find_loaded(config: Config, names: list[str]) -> list[Entry]:
    async with admin_client(config) as client:
        listed = ImageList.parse(await read_image_list(client) or {})
    return [entry for name in names if "@" not in name and (entry := listed.find(name))]


async def _save_if_needed(config: Config, builder: tuple[str, ...], entry: Entry, archive: Path) -> bool:
    """Write the node's copy to `archive`, unless the builder has the same image or the user's own."""
    own_id = builder_copies.id_of(builder, entry.name)
    if own_id and not builder_copies.is_recorded(config, builder, entry.name, own_id):
        return False

    def open_store() -> ImageStore:
        return store_of(node_config(config.data_dir, config.node_name, config.cri or "", config.docker_endpoint))

    async with opened(open_store) as store:
        if entry.name not in await store.present():
            if own_id:
                return False
            remove = shlex.join(["knarr", "image", "remove", entry.name])
            raise Refusal(
                f"the build starts from the loaded image {entry.name}, which this host does not have",
                f"load it on this host. To get a registry's image of that name, run `{remove}`",
            )
        if own_id in (entry.digest, await store.image_id(entry.name)):
            return False
        await save_archive(store, entry.name, archive)
    return True


def _load(builder: tuple[str, ...], name: str, archive: Path) -> None:
    words = ("pull", f"docker-archive:{archive}") if builder[0] == "buildah" else ("load", f"--input={archive}")
    done = subprocess.run([*builder, *words], capture_output=True, text=True, errors="replace", check=False)
    if done.returncode != 0:
        raise Refusal(f"{builder[0]} cannot load the base image {name}: {done.stderr.strip()}")
