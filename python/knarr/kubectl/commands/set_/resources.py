"""kubectl set resources."""

from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import parse_quantities
from knarr.kubectl.resource.update import CONTAINERS, SET_FLAGS, matching_containers, pod_spec, set_fields
from knarr.kubectl.session import Object, Session


def _set_resources(session: Session, line: Line) -> None:
    flags = line.flags
    if not flags.limits and not flags.requests:
        raise CommandError(
            "you must specify an update to requests or limits (in the form of --requests/--limits)",
        )
    wanted = {"limits": parse_quantities(flags.limits), "requests": parse_quantities(flags.requests)}

    def change(item: Object) -> None:
        containers = list(matching_containers(pod_spec(item), flags.containers))
        if not containers:
            raise CommandError(f"error: unable to find container named {flags.containers}")
        for container in containers:
            resources = container.setdefault("resources", {})
            for field, values in wanted.items():
                if values:
                    resources[field] = (resources.get(field) or {}) | values

    failure = "failed to patch resources update to pod template "
    set_fields(session, line, line.words, change, done="resource requirements updated", failure=failure)


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [--limits=cpu=1,memory=1Gi] [--requests=cpu=100m] [flags]",
    help="Change what containers request, and their limits.",
    run=_set_resources,
    flags=(
        *SET_FLAGS,
        CONTAINERS,
        Flag("limits", "What a container may use at most: 'cpu=1,memory=1Gi'."),
        Flag("requests", "What a container needs: 'cpu=100m,memory=256Mi'."),
    ),
)
