"""kubectl create priorityclass."""

from __future__ import annotations

from knarr.client.resources import PRIORITY_CLASSES
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE, create, metadata, name_argument, new_object
from knarr.kubectl.session import Object, Session


def _create_priority_class(session: Session, line: Line) -> None:
    flags = line.flags
    fields: Object = {"value": flags.value}
    if flags.global_default:
        fields["globalDefault"] = True
    if flags.description:
        fields["description"] = flags.description
    item = new_object(
        session, PRIORITY_CLASSES, metadata(name_argument(line)), **fields, preemptionPolicy=flags.preemption_policy
    )
    create(session, PRIORITY_CLASSES, item, "failed to create priorityclass: ")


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
