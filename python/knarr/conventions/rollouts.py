"""The annotations that restart a workload when its configuration changes, and that roll a Deployment back."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from knarr.conventions.workload_kinds import ROLLOUT_KINDS

RESTART_ON_CHANGE: Final = "knarr.dev/restart-on-change"
ROLLBACK_ON_FAILURE: Final = "knarr.dev/rollback-on-failure"
#: Maps each opt-in annotation to the kinds that support it.
SWITCHES: Final = {RESTART_ON_CHANGE: ROLLOUT_KINDS, ROLLBACK_ON_FAILURE: ("Deployment",)}
SWITCH_VALUES: Final = ("true", "false")
INVALID_VALUE: Final = 'has no effect, because its value is neither "true" nor "false"'
WRONG_KIND: Final = "has no effect, because only Deployments are rolled back"
WRONG_PLACE: Final = "has no effect on the pod template; move it to the workload's own metadata"
WRONG_OBJECT: Final = "has no effect here; put it on the Deployment, StatefulSet or DaemonSet that uses this object"

#: On a pod template: the time and the cause of its last restart.
RESTARTED: Final = "knarr.dev/restarted"
#: On a Deployment: the text of a `Rollback`.
ROLLED_BACK: Final = "knarr.dev/rolled-back"
#: On a ReplicaSet: the last revision at which all its replicas were available. This is a label, because an annotation
#: would spread: `rollout undo` would copy it to the Deployment, and the next ReplicaSet would inherit it.
COMPLETED_REVISION: Final = "knarr.dev/completed-revision"

RESTART_MANAGER: Final = "knarr-restart"
ROLLBACK_MANAGER: Final = "knarr-rollback"

_ROLLBACK: Final = re.compile(
    r"revision ([0-9]{1,19}) exceeded its progress deadline, and was rolled back to revision ([0-9]{1,19})"
)


class Rollback(NamedTuple):
    failed: int
    restored: int  # the restored revision's number before the rollback

    def __str__(self) -> str:
        return f"revision {self.failed} exceeded its progress deadline, and was rolled back to revision {self.restored}"

    @property
    def revision(self) -> int:
        """The new number of the restored revision."""
        return self.failed + 1


def noted_rollback(annotations: Mapping[str, str] | None) -> Rollback | None:
    match = _ROLLBACK.fullmatch((annotations or {}).get(ROLLED_BACK, ""))
    return Rollback(int(match[1]), int(match[2])) if match else None


def is_on(annotations: Mapping[str, str] | None, switch: str) -> bool:
    return (annotations or {}).get(switch) == "true"


def is_invalid(annotations: Mapping[str, str] | None, switch: str) -> bool:
    return (annotations or {}).get(switch, "false") not in SWITCH_VALUES
