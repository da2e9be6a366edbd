"""How a run of `knarr load` marks its objects, and shows that its process is alive.

Every object of a run has a label with the run's id. A Lease with that label is the first object that the run creates
and the last that it deletes. Once nobody renews that Lease, the run's objects count as leftovers.
"""

import re
from typing import Final

from knarr.kits.objects import Object, at, labels_of
from knarr.kits.text.timestamps import seconds_or_zero

LABEL: Final = "knarr.dev/load"
RUN_LEASE_NAMESPACE: Final = "kube-system"
RUN_LEASE_SECONDS: Final = 15
CLEAN_COMMAND: Final = "knarr load clean"


def run_of(item: Object) -> str:
    """The id of the run that an object belongs to, or ""."""
    run = labels_of(item).get(LABEL, "")
    return run if re.fullmatch("[0-9a-f]{8}", run) else ""


def node_prefix(run: str) -> str:
    """The beginning of the names of a run's hollow nodes."""
    return f"load-{run}-"


def is_node_of_a_run(name: str) -> bool:
    return re.fullmatch(node_prefix("[0-9a-f]{8}") + r"\d+", name) is not None


def run_lease_name(run: str) -> str:
    return f"knarr-load-{run}"


def seconds_until_expiry(lease: Object | None, now: float) -> float:
    """How much longer a run counts as alive without a renewal; 0 if it has expired. `now` is a Unix time."""
    renewed = seconds_or_zero(at(lease, "spec", "renewTime"))
    return min(max(renewed + RUN_LEASE_SECONDS - now, 0), RUN_LEASE_SECONDS)
