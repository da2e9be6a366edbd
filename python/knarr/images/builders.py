"""Images from this machine's Docker or buildah, for `knarr image load --from-docker`, `image build` and `compose up`.

Both builders export the image as an archive, which is then loaded like any other archive.
"""

import asyncio
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple, NoReturn

from knarr.agent.daemons.docker import wait_for_engine
from knarr.agent.errors import AgentError
from knarr.agent.images.lazy_store import opened
from knarr.agent.images.store import DockerStore
from knarr.agent.runtime.docker.engine import SOCKET, Engine
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.containerd import full_name
from knarr.images import base_images, buildah, builder_copies
from knarr.images.loading import list_images, load, require_image_store, save_archive, translate_errors
from knarr.images.users import repository_of
from knarr.kits.system.bounded_read import read_file, read_stdin
from knarr.kits.text.decoding import decode_text
from knarr.kits.text.image_references import is_reference
from knarr.kits.text.printing import echo

DOCKER_SECONDS = 2.0
BUILDAH = ("buildah",)
TAG_LENGTH = 12
NO_CLIENT = "install the package docker-cli (docker-ce-cli in Docker's own repository), or buildah"
NO_BUILDER = "run `sudo apt-get install buildah`; `knarr image load` takes an image that was built elsewhere"


def local_docker_endpoint(config: Config) -> str:
    """The Docker that `docker` would use: the daemon in DOCKER_HOST, or the node's own.

    Raises Refusal if that daemon is remote.
    """
    given = os.environ.get("DOCKER_HOST", "") or config.docker or SOCKET
    if not given.startswith(("unix://", "/")):
        raise Refusal(f"DOCKER_HOST is {given}, and only a Docker on this machine can be used", "unset DOCKER_HOST")
    return given


def load_from_docker(
    config: Config, name: str, nodes: Sequence[str], say: Say, *, is_for_release: bool = False
) -> None:
    """Load an image of this machine's Docker onto the nodes. Raises Refusal."""
    require_image_store(config)
    with tempfile.TemporaryDirectory(dir=config.data_dir, prefix="image-") as scratch:
        archive = Path(scratch) / "image.tar"
        with translate_errors():
            asyncio.run(_export_image(local_docker_endpoint(config), name, archive))
        load(config, str(archive), nodes, say, is_for_release=is_for_release)


async def _export_image(endpoint: str, name: str, archive: Path) -> None:
    await wait_for_engine(endpoint, DOCKER_SECONDS)
    async with opened(lambda: DockerStore(Engine(endpoint))) as store:
        await store.image_id(name)  # This raises a clear error if the image does not exist.
        await save_archive(store, name, archive)


class Recipe(NamedTuple):
    """What to build. The fields mean the same as in `docker build`."""

    folder: str
    file: str = ""
    arguments: Sequence[str] = ()
    target: str = ""
    flags: Sequence[str] = ()  # further flags, which both builders know

    def command_line(self) -> list[str]:
        """The arguments for either builder. Raises Refusal."""
        if not os.path.isdir(self.folder):
            raise Refusal(f"{self.folder} is not a folder", "name the folder to build in, and the Dockerfile with -f")
        if self.file not in ("", "-") and not os.path.isfile(self.file):
            raise Refusal(f"{self.file} is not a file", "-f is relative to the current folder, not to DIR")
        usual = (os.path.join(self.folder, name) for name in ("Dockerfile", "Containerfile"))
        if not (file := self.file or next(filter(os.path.isfile, usual), "")):
            raise Refusal(f"{self.folder} has no Dockerfile", "name the folder that contains it, or the file with -f")
        return [
            f"--file={file if file == '-' else os.path.abspath(file)}",
            *(f"--build-arg={each}" for each in self.arguments),
            *([f"--target={self.target}"] if self.target else []),
            *self.flags,
            os.path.abspath(self.folder),
        ]


def build(config: Config, recipe: Recipe, name: str, nodes: Sequence[str], say: Say) -> None:
    """Build an image with the local Docker or buildah, and load it onto the nodes. Raises Refusal."""
    require_image_store(config)
    recipe.command_line()  # Report a missing Dockerfile before a missing builder.
    if not is_reference(name) or "@" in name:
        raise Refusal(f"{name!r} is not a name for an image", "write NAME:TAG with a lowercase name, such as web:1")
    for unset in (each for each in recipe.arguments if "=" not in each and each not in os.environ):
        say(f"warning: --build-arg {unset} has no value; sudo drops variables, so write {unset}=VALUE")
    builder = _find_builder(config)
    # Use the full name. With a short one, buildah would prepend `localhost/`, and Docker would export all tags.
    name = full_name(name)
    with _prepared(config, builder, recipe, say) as (arguments, scratch):
        if builder == BUILDAH:
            _run_buildah(buildah.prepare(arguments, scratch), buildah.DOCKER_FORMAT, "--tag", name)
        else:
            _run_builder(*builder, "build", "--tag", name, *arguments)
    _load_built(config, builder, name, nodes, say)


@contextmanager
def _prepared(config: Config, builder: tuple[str, ...], recipe: Recipe, say: Say) -> Iterator[tuple[list[str], Path]]:
    """Give the builder the loaded base images. Yields the build's arguments and a scratch directory. Raises Refusal."""
    with tempfile.TemporaryDirectory(dir=config.data_dir, prefix="image-") as folder:
        scratch = Path(folder)
        if recipe.file == "-":
            (scratch / "stdin").write_bytes(read_stdin())
            recipe = recipe._replace(file=str(scratch / "stdin"))
        arguments = recipe.command_line()
        dockerfile = decode_text(read_file(arguments[0].removeprefix("--file=")), "replace")
        given = [f"{each}={os.environ[each]}" if each in os.environ else each for each in recipe.arguments]
        loaded = base_images.supply(config, builder, base_images.base_names(dockerfile, given), scratch, say)
        if loaded and "--pull" in recipe.flags:
            hint = "remove `pull` from the build, or let `knarr image remove` give the name back to its registry"
            raise Refusal(f"the build would ask a registry for the loaded image {loaded[0]}", hint)
        yield arguments, scratch


def build_by_content(config: Config, recipe: Recipe, name: str, say: Say) -> str:
    """Build an image, tag it with its id, and load it. Returns the tagged name. Raises Refusal.

    The builder's cache gives the same id as long as the Dockerfile's inputs are unchanged.
    """
    if not is_reference(name):
        raise Refusal(f"{name!r} is not a name for an image", "write a lowercase name, such as web")
    builder = _find_builder(config)
    repository = repository_of(name)
    with _prepared(config, builder, recipe, say) as (arguments, scratch):
        if builder == BUILDAH:
            id_file = scratch / "id"
            arguments.insert(1, f"--iidfile={id_file}")
            _build_repeatably_with_buildah(buildah.prepare(arguments, scratch), say)
            tagged = _tag_with_id(builder, id_file.read_text(), repository)
        else:
            tagged = _build_with_docker(config, builder, arguments, repository)
    if not any(each.entry.name == tagged and each.there >= each.wanted for each in list_images(config)):
        _load_built(config, builder, tagged, (), say, is_for_release=True)
    return tagged.removeprefix("docker.io/library/")


def _build_with_docker(config: Config, builder: tuple[str, ...], arguments: Sequence[str], repository: str) -> str:
    # Find the image by a name. Before 0.36, buildx's --iidfile has an id that the containerd image store lacks.
    temporary = f"knarr.invalid/build:{secrets.token_hex(8)}"
    _run_builder(*builder, "build", "--tag", temporary, *arguments)
    try:
        with translate_errors():
            image_id = asyncio.run(_docker_image_id(local_docker_endpoint(config), temporary))
        return _tag_with_id(builder, image_id, repository)
    finally:
        _run_builder(*builder, "rmi", temporary)


def _tag_with_id(builder: tuple[str, ...], image_id: str, repository: str) -> str:
    digits = image_id.strip().removeprefix("sha256:")
    tagged = f"{repository}:{digits[:TAG_LENGTH]}"
    _run_builder(*builder, "tag", digits, tagged)
    return tagged


async def _docker_image_id(endpoint: str, name: str) -> str:
    async with opened(lambda: DockerStore(Engine(endpoint))) as store:
        return await store.image_id(name)


def builder_images(config: Config) -> dict[str, set[str]]:
    """The names of the builder's own images, by their ids. Raises Refusal, OSError, CalledProcessError."""
    return builder_copies.names_by_id(_find_builder(config))


def _build_repeatably_with_buildah(invocation: buildah.Invocation, say: Say) -> None:
    """Build with buildah so that the same input gives the same image id.

    This relies on buildah's cache, which fails on a base image without a history. The fallback is a build with fixed
    timestamps, which keeps the id stable if each step is repeatable.
    """
    output = bytearray()
    with subprocess.Popen(
        [*BUILDAH, "build", "--layers", buildah.DOCKER_FORMAT, *invocation.arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=os.environ | invocation.environment,
    ) as process:
        for line in process.stdout or ():
            output += line
            if sys.stderr.isatty():
                echo(line.decode(errors="replace"), err=True, nl=False)
    if process.returncode != 0 and b"internal error: history lists" in output:
        say("the base image has no history, so buildah builds without its cache")
        # Avoid Docker's format if possible: it contains the working container's id, so each build gives a new image.
        _run_buildah(invocation, buildah.DOCKER_FORMAT if invocation.needs_docker_format else "--timestamp=1")
    elif process.returncode != 0:
        _fail("buildah", b"" if sys.stderr.isatty() else bytes(output), invocation.cure)


def _run_buildah(invocation: buildah.Invocation, *flags: str) -> None:
    command = (*BUILDAH, "build", *flags, *invocation.arguments)
    _run_builder(*command, variables=invocation.environment, cure=invocation.cure)


def _find_builder(config: Config) -> tuple[str, ...]:
    """The command of Docker, or else of buildah. Raises Refusal."""
    endpoint = local_docker_endpoint(config)
    docker_runs = _docker_responds(endpoint)
    has_client = shutil.which("docker") is not None
    if docker_runs and has_client:
        return "docker", "--host", _socket_url(endpoint)
    if shutil.which("buildah") is not None:
        return BUILDAH
    if docker_runs:
        raise Refusal("Docker is running, but the command `docker` is not installed", NO_CLIENT)
    if has_client:
        raise Refusal(f"Docker does not respond at {endpoint}", f"start it, or {NO_BUILDER}")
    raise Refusal("building an image needs buildah or Docker, and neither is installed", NO_BUILDER)


def _load_built(
    config: Config, builder: tuple[str, ...], name: str, nodes: Sequence[str], say: Say, *, is_for_release: bool = False
) -> None:
    # If Docker is both the builder and the node's runtime, its copy is the node's own image, so it is not recorded.
    if builder == BUILDAH or config.docker_endpoint is None:
        builder_copies.record(config, builder, name, say)
    if builder == BUILDAH:
        with tempfile.TemporaryDirectory(dir=config.data_dir, prefix="image-") as scratch:
            archive = Path(scratch) / "image.tar"
            _run_builder("buildah", "push", name, f"docker-archive:{archive}:{name}")
            load(config, str(archive), nodes, say, is_for_release=is_for_release)
    else:
        load_from_docker(config, name, nodes, say, is_for_release=is_for_release)
    builder_copies.remove_old(config, say)


def _docker_responds(endpoint: str) -> bool:
    try:
        asyncio.run(wait_for_engine(endpoint, seconds=0.0))
    except AgentError:
        return False
    return True


def _socket_url(endpoint: str) -> str:
    return endpoint if endpoint.startswith("unix://") else f"unix://{endpoint}"


def _run_builder(*command: str, variables: Mapping[str, str] | None = None, cure: str = "") -> None:
    """Run a builder. Its output is progress: a terminal shows it at once, and a log gets it only after a failure."""
    # Disable attestations: they contain the build time, so each build would get a new image id.
    environment = os.environ | {"BUILDX_NO_DEFAULT_ATTESTATIONS": "1", **(variables or {})}
    output = sys.stderr if sys.stderr.isatty() else subprocess.PIPE
    result = subprocess.run(command, stdout=output, stderr=subprocess.STDOUT, env=environment, check=False)
    if result.returncode != 0:
        _fail(command[0], result.stdout or b"", cure)


def _fail(program: str, unseen_output: bytes, cure: str) -> NoReturn:
    echo(unseen_output.decode(errors="replace"), err=True, nl=False)
    raise Refusal(f"{program} failed", ". ".join(filter(None, ("its output above says why", cure))))
