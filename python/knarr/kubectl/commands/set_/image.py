"""kubectl set image."""

from knarr.kubectl.command import Command
from knarr.kubectl.errors import AggregateError, CommandError, raise_all
from knarr.kubectl.flags import Line
from knarr.kubectl.resource.label_annotate import split_arguments
from knarr.kubectl.resource.update import SET_FLAGS, matching_containers, pod_spec, set_fields
from knarr.kubectl.session import Object, Session


def _set_images(session: Session, line: Line) -> None:
    resources, words = split_arguments(line.words, "image")
    images = _parse_images(words)
    if not images:
        raise CommandError("at least one image update is required")
    if len(images) > 1 and "*" in images:
        why = "saw more than one container_name=container_image pairs"
        raise CommandError(f"all containers are already specified by *, but {why}")

    errors: list[Exception] = []

    def change(item: Object) -> None:
        spec = pod_spec(item)
        for name, image in images.items():
            containers = [each for each in matching_containers(spec, "*") if name in ("*", each["name"])]
            if not containers:  # report the unknown name, but still change the other containers
                errors.append(CommandError(f'error: unable to find container named "{name}"'))
            for container in containers:
                container["image"] = image

    failure = "failed to patch image update to pod template: "
    try:
        set_fields(session, line, resources, change, done="image updated", failure=failure)
    except AggregateError as several:
        errors += several.errors
    except CommandError as error:
        errors.append(error)
    raise_all(errors)


def _parse_images(words: list[str]) -> dict[str, str]:
    invalid = [word for word in words if "=" not in word[1:]]
    if invalid:
        raise CommandError(f"invalid image format: {', '.join(invalid)}")
    return dict(word.split("=", 1) for word in words)


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) CONTAINER=IMAGE... [flags]",
    help="Change the images of containers. The container * stands for all of them.",
    run=_set_images,
    flags=SET_FLAGS,
)
