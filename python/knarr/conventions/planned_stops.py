"""How a host that is stopped on purpose differs from one that has failed.

Before the host stops, its supervisor writes the time into an annotation of the Node. The restarted agent removes the
annotation once the node is Ready. Meanwhile, the cluster's overall verdict tolerates the host's absence for as long as
a reboot may take.
"""

from typing import Final

from knarr.kits.objects import Object, annotations_of
from knarr.kits.text.timestamps import seconds_or_zero

STOPPED_AT: Final = "knarr.dev/stopped-at"
GRACE_SECONDS: Final = 300
CLOCK_SECONDS_MAX: Final = 60  # how far the stopped host's clock may be ahead
ABSENCES: Final = frozenset(("MasterDown", "MasterSilent", "NodeNotReady"))
"""The reasons of the findings that say that a host is absent."""
HOSTS_MAX: Final = 100  # If more hosts than this are absent, that is an outage, whatever the cause.


def is_recent(node: Object, now: float) -> bool:
    return -CLOCK_SECONDS_MAX < now - seconds_or_zero(annotations_of(node).get(STOPPED_AT)) < GRACE_SECONDS
