"""kubectl create poddisruptionbudget."""

import re

from knarr.client.resources import POD_DISRUPTION_BUDGETS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE, build_metadata, create_new, name_argument, parse_int_or_string
from knarr.kubectl.generators.selectors import parse_label_selector
from knarr.kubectl.session import Session


def _create_disruption_budget(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    if not flags.selector:
        raise CommandError("a selector must be specified")
    limits = {"min-available": flags.min_available, "max-unavailable": flags.max_unavailable}
    given = [limit for limit, amount in limits.items() if amount]
    if not given:
        raise CommandError("one of min-available or max-unavailable must be specified")
    if len(given) > 1:
        raise CommandError("min-available and max-unavailable cannot be both specified")
    if not re.fullmatch("[0-9]+%?", limits[given[0]]):
        raise CommandError(f"invalid format specified for {given[0]}")
    field = "minAvailable" if flags.min_available else "maxUnavailable"
    spec = {field: parse_int_or_string(limits[given[0]]), "selector": parse_label_selector(flags.selector)}
    status = {"disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0}
    create_new(
        session,
        POD_DISRUPTION_BUDGETS,
        build_metadata(name),
        "failed to create poddisruptionbudgets: ",
        spec=spec,
        status=status,
    )


COMMAND = Command(
    usage="NAME --selector=LABELS (--min-available=N | --max-unavailable=N) [flags]",
    help="Create a pod disruption budget.",
    run=_create_disruption_budget,
    flags=(
        *CREATE,
        Flag("min-available", "How many of the pods must stay available: a number or a percentage."),
        Flag("max-unavailable", "How many of the pods may be unavailable: a number or a percentage."),
        Flag("selector", "The labels of the pods."),
    ),
    aliases=("pdb",),
)
