"""kubectl create priorityclass."""

from knarr.client.resources import PRIORITY_CLASSES
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE, build_metadata, create_new, name_argument, non_empty
from knarr.kubectl.session import Session


def _create_priority_class(session: Session, line: Line) -> None:
    flags = line.flags
    fields = {"value": flags.value} | non_empty(globalDefault=flags.global_default, description=flags.description)
    fields["preemptionPolicy"] = flags.preemption_policy
    create_new(
        session, PRIORITY_CLASSES, build_metadata(name_argument(line)), "failed to create priorityclass: ", **fields
    )


COMMAND = Command(
    usage="NAME --value=NUMBER [flags]",
    help="Create a priority class.",
    run=_create_priority_class,
    flags=(
        *CREATE,
        Flag("value", "The priority of its pods.", default=0),
        Flag("global-default", "Pods without a class get this one.", default=False),
        Flag("description", "When to use the class."),
        Flag(
            "preemption-policy", "PreemptLowerPriority, or Never: its pods push no others out.", "PreemptLowerPriority"
        ),
    ),
    aliases=("pc",),
)
