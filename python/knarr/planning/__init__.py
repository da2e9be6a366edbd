"""`knarr plan`: makes a change on a copy of a cluster, and reports its consequences.

Knows: the standard API, and how to talk to the copy's process. Does not know: flags, or how the copy works, which is
in `knarr.plan_engine`. docs/guides/plan.md is the manual.

    a command --> mirror.py --reads, dry runs--> guard.py --> the real cluster
                      '--> cleaning.py --> child.py --pipe--> the copy

Start reading at rehearsal.py. snapshot.py reads the cluster, and report.py has the result.
"""

from knarr.planning.errors import PlanError
from knarr.planning.report import Harm, ObjectChange, PlanReport, Unknown, Unread, WorkloadChange

__all__ = ["Harm", "ObjectChange", "PlanError", "PlanReport", "Unknown", "Unread", "WorkloadChange"]
