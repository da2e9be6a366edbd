"""`knarr why`: follows owners and references from an object down to the cause of its trouble.

Knows: the standard API, and what the statuses and Events of Kubernetes' controllers and nodes mean. Does not know:
flags, the store, any particular cluster. It only reads. docs/operating/why.md is the manual.

Start reading at run.py, which has the check of each kind. A check gets an `Inquiry` (inquiry.py) and an object, and
returns a `Verdict`. reader.py sends their requests, and report.py has the result. Afterwards, last_edit.py looks in the
history for the edit before each fault.

Anybody can write the objects that a diagnosis reads. So `Inquiry.check` turns an exception into a finding about that
object. No check may compare all pairs of two lists: it uses an index (`Inquiry.once`, labels.py), or pays for the pairs
first (budget.py).
"""

from typing import TYPE_CHECKING

from knarr.conventions.faults import Finding, LastEdit, ObjectRef
from knarr.diagnosis.report import Diagnosis

if TYPE_CHECKING:
    from knarr.diagnosis.run import diagnose, diagnose_all

__all__ = ["Diagnosis", "Finding", "LastEdit", "ObjectRef", "diagnose", "diagnose_all"]


def __getattr__(name: str) -> object:
    """Import the checks late, because other commands need only the wording."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module

    return getattr(import_module(f"{__name__}.run"), name)
