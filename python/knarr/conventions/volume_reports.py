"""How agents and the provisioner track local volumes that may be unknown to the cluster.

    the node has a volume that its Node does not list --> the agent lists it, and marks it as unconfirmed
    an unconfirmed volume has its PersistentVolume    --> the provisioner removes the mark

Usually a mark lasts only a moment. But restoring a cluster snapshot also rolls the list back. The agent then marks each
volume that is newer than the snapshot, and the mark stays, because the volume has no PersistentVolume. Deleting a
PersistentVolume on purpose causes no mark, because its volume was confirmed long before.

If a volume on an unreachable node is restored to another node, it is removed from the unreachable node's list. So the
old directory is marked when that node returns.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

LIST_ANNOTATION: Final = "knarr.dev/created-volumes"
"""The volumes of a Node, separated by commas: each as NAME, and also as NAME@UID once it has had a second claim."""
UNCONFIRMED_PREFIX: Final = "unconfirmed.knarr.dev/"
"""The mark is a Node annotation with this prefix and the volume's name. Its value is NAMESPACE/CLAIM[/UID]."""
UNCONFIRMED_MAX: Final = 200
"""The most marks on one Node. They take at most 90 kB of the 256 kB that an object has for annotations."""
REPORT_REQUEST: Final = "knarr.dev/volume-report-request"
REPORT_ANSWER: Final = "knarr.dev/volume-report"
"""After a restore the provisioner sets the request on each Node.

The agent copies the request to this annotation, together with its marks.
"""
_VOLUME: Final = re.compile(r"pvc-[-a-z0-9]{0,58}[a-z0-9]")
_VALUE: Final = re.compile(r"([a-z0-9][-a-z0-9]{0,62})/([a-z0-9][-a-z0-9.]{0,252})(?:/([-a-z0-9]{1,36}))?")


class UnconfirmedVolume(NamedTuple):
    """A volume that is not confirmed. Its names are safe to show in a command."""

    name: str
    node: str
    namespace: str
    claim: str
    # Set only if the volume had another claim before. The uid then exposes a PersistentVolume that names the old claim.
    claim_uid: str

    @property
    def problem(self) -> str:
        return (
            f"node {self.node} has the directory {self.name} of an earlier claim {self.namespace}/{self.claim},"
            " which the cluster does not know, as after the restore of an older snapshot"
        )

    @property
    def cure(self) -> str:
        return (
            f"to use that data, run `knarr volume restore {self.claim} -n {self.namespace} --from {self.name}`."
            f" To start empty, put it into the bin with `knarr volume discard {self.name}`"
        )

    def is_known(self, claim_uid: str | None) -> bool:
        """Whether a PersistentVolume exists for this volume and its claim.

        claim_uid: the claim uid in the PersistentVolume of the same name, or None if that object does not exist.
        """
        return claim_uid is not None and self.claim_uid in ("", claim_uid)


def listed_volumes(annotations: Mapping[str, str]) -> set[str]:
    return set(filter(None, annotations.get(LIST_ANNOTATION, "").split(",")))


def unconfirmed_volumes(node: str, annotations: Mapping[str, str] | None) -> list[UnconfirmedVolume]:
    """The valid marks among a Node's annotations."""
    found = []
    for key, value in (annotations or {}).items():
        if key.startswith(UNCONFIRMED_PREFIX):
            name, match = key.removeprefix(UNCONFIRMED_PREFIX), _VALUE.fullmatch(value)
            if match is not None and _VOLUME.fullmatch(name):
                found.append(UnconfirmedVolume(name, node, match[1], match[2], match[3] or ""))
    return sorted(found)[:UNCONFIRMED_MAX]
