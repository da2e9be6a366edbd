"""`knarr why`: follows owners and references from an object down to the cause of its trouble.

Knows: the standard API, and what the statuses and Events of Kubernetes' controllers and nodes mean. Does not know:
flags, the store, any particular cluster. It only reads. docs/operating/why.md is the manual.

Start reading at run.py, which has the check of each kind. A check gets an `Inquiry` (inquiry.py) and an object, and
returns a `Verdict`. reader.py sends the checks' requests, and report.py has the result. Afterwards, last_edit.py looks
in the history for the edit before each fault.

Anybody can write the objects that a diagnosis reads. So if the check of an object raises, `Inquiry.check` turns the
exception into a finding about that object. And no check may freely compare all pairs of two lists: it must use an index
(`Inquiry.once`, labels.py), or first charge the pairs to the work budget (budget.py).
"""

from knarr.conventions.faults import Finding, LastEdit, ObjectRef
from knarr.diagnosis.report import Diagnosis
lazy from knarr.diagnosis.run import diagnose, diagnose_all

__all__ = ["Diagnosis", "Finding", "LastEdit", "ObjectRef", "diagnose", "diagnose_all"]
