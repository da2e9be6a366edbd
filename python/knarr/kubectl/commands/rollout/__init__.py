"""kubectl rollout: follows the updates of deployments, daemon sets and stateful sets, and controls them."""

from copy import deepcopy

from knarr.client.errors import ApiError
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Line
from knarr.kubectl.generators.objects import typed_printer
from knarr.kubectl.printers.output import PRINT
from knarr.kubectl.resource.builder import FILES, SELECTOR
from knarr.kubectl.resource.mutation import field_manager_flag, mutation_params
from knarr.kubectl.resource.update import Mutator, fetch_all, strategic_diff
from knarr.kubectl.session import Session
from knarr.kubectl.workloads.rollouts import require_resource

#: Flags of pause, resume and restart.
FLAGS = (*PRINT, *FILES, SELECTOR, field_manager_flag("kubectl-rollout"))


def patch_workloads(session: Session, line: Line, change: Mutator, done: str) -> None:
    """Patch each workload with the edits that `change` makes in place. Raises the errors of all objects."""
    require_resource(line)
    show = typed_printer(session, done)
    items, errors = fetch_all(session, line, lists=True)
    if not items and not errors:
        session.warn(f"No resources found in {session.namespace} namespace.")
    for place, before, _ in items:
        after = deepcopy(before)
        try:
            change(after)
            show(session.patch(place.path(), "strategic", strategic_diff(before, after), mutation_params(line.flags)))
        except CommandError as error:
            errors.append(CommandError(f'error: {place.served.resource.group_resource} "{place.name}" {error}'))
        except ApiError as error:
            errors.append(CommandError(f"failed to patch: {error.message}"))
    raise_all(errors)


COMMAND = Command(
    usage="ACTION (TYPE NAME | TYPE/NAME | -f FILE) [flags]",
    help="Follow the updates of deployments, daemon sets and stateful sets, and control them.",
    run=None,
)
