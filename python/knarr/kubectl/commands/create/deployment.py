"""kubectl create deployment: one container for each image."""

from knarr.client.resources import DEPLOYMENTS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import (
    CREATE,
    build_container,
    build_metadata,
    create_new,
    name_argument,
    pod_template,
    random_suffix,
)
from knarr.kubectl.session import Session


def _create_deployment(session: Session, line: Line) -> None:
    name, command, flags = name_argument(line), line.words[1:], line.flags
    if len(flags.image) > 1 and command:
        raise CommandError("cannot specify multiple --image options and command")
    ports = [flags.port if flags.port >= 0 else None] + [None] * len(flags.image)  # --port applies to the first image
    containers = [
        build_container(container_name(image), image, command, port=port)
        for image, port in zip(flags.image, ports, strict=False)
    ]
    labels = {"app": name}
    spec = {
        "replicas": flags.replicas,
        "selector": {"matchLabels": labels},
        "template": pod_template(containers, labels=labels),
        "strategy": {},
    }
    create_new(
        session, DEPLOYMENTS, build_metadata(name, labels=labels), "failed to create deployment: ", spec=spec, status={}
    )


def container_name(image: str) -> str:
    """Name a container after its image. If `_` or `.` must be replaced, a random suffix keeps the name unique."""
    name = image.rpartition("/")[2].partition(":")[0].partition("@")[0]
    if "_" not in name and "." not in name:
        return name
    return "-".join([name.replace("_", "-").replace(".", "-"), random_suffix()])


COMMAND = Command(
    usage="NAME --image=IMAGE... [flags] [-- COMMAND...]",
    help="Create a deployment.",
    run=_create_deployment,
    flags=(
        *CREATE,
        Flag("image", "The image to run. Several images make several containers.", (), commas=True, required=True),
        Flag("port", "The port that the container listens on.", default=-1),
        Flag("replicas", "The number of pods.", default=1, short="r"),
    ),
    aliases=("deploy",),
)
