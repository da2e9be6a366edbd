"""The names that `--accept` takes: the types of `Harm` and of `Unknown`, and the impacts.

docs/reference/plan.md explains each name.
"""

from collections.abc import Iterable
from typing import Final, Literal, get_args

Impact = Literal["data", "lasting", "brief"]
"""`data`: data is lost or out of reach.

`lasting`: something stays down. `brief`: the harm ends by itself, like a restart.
"""

IMPACTS: Final[tuple[Impact, ...]] = get_args(Impact)  # the worst first
HARM_TYPES: Final = (
    "address-lost",
    "admission",
    "backups",
    "budget",
    "cannot-start",
    "claim-deleted",
    "control-plane",
    "data-hidden",
    "data-lost",
    "degraded",
    "downtime",
    "entrance-closed",
    "entrance-misled",
    "no-endpoints",
    "pending",
    "pod-lost",
    "port-taken",
    "preemption",
    "probe",
    "quota",
    "rollback",
    "stopped",
    "stranded",
    "stuck",
    "volume-deleted",
)
UNKNOWN_TYPES: Final[tuple[str, ...]] = (
    "data-at-risk",
    "entrance",
    "finalizer",
    "missing-image",
    "not-judged",
    "not-read",
    "operator",
    "probe-port",
    "pull-secret",
    "ungated",
)  # fmt: skip


def check_acceptable(names: Iterable[str]) -> None:
    """Raises ValueError for a name that is neither an impact nor a type."""
    known = (*IMPACTS, *HARM_TYPES, *UNKNOWN_TYPES)
    for name in names:
        if name not in known:
            raise ValueError(f'cannot accept "{name}"; the choices are {", ".join(known)}')
