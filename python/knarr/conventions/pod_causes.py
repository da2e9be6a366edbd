"""The codes by which knarr's agent tells `knarr why` what keeps a pod from running.

A pod's status and Events have only a reason and a message, and the reason must stay the kubelet's, such as FailedMount.
So the code is a part of the message, as `Code: text`. It survives when other errors wrap the text.
"""

import re
from enum import StrEnum
from typing import Final, NamedTuple


class PodCause(StrEnum):
    DISK_SHARE = "NamespaceBeyondShare"
    OTHER_SHARE = "NamespaceShareUsedUp"
    NO_CDI = "RuntimeLacksCDI"
    VOLUME_BUSY = "VolumeBusy"
    VOLUME_IN_BIN = "VolumeInBin"
    VOLUME_UNAVAILABLE = "VolumeUnavailable"

    def message(self, text: str) -> str:
        return f"{self}: {text}"


class VolumeReport(NamedTuple):
    """A local volume that the node cannot use."""

    cause: PodCause
    volume: str
    problem: str


_CODE: Final = re.compile(rf"\b({'|'.join(PodCause)}): ")
_VOLUME_REPORT: Final = re.compile(r'local volume "([^"]+)": (.+); to fix: ')


def cause_in(message: str) -> PodCause | None:
    found = _CODE.search(message)
    return PodCause(found[1]) if found else None


def share_message(what: str) -> str:
    """The message for a namespace that has used up its share of `what`. Do not use this for disk space."""
    return PodCause.OTHER_SHARE.message(f"the namespace has used up its share of this node's {what}")


def volume_message(report: VolumeReport, cure: str) -> str:
    return report.cause.message(f'local volume "{report.volume}": {report.problem}; to fix: {cure}')


def volume_report_in(message: str) -> VolumeReport | None:
    """Extract the report from any message that contains the text of a `volume_message`.

    The advice after "to fix:" is left out. It cannot be trusted, because anybody may write Events.
    """
    found = _VOLUME_REPORT.search(message)
    return VolumeReport(cause_in(message) or PodCause.VOLUME_UNAVAILABLE, found[1], found[2]) if found else None
