"""The checks of a namespace's volumes that the API server makes for a user, who need not see nodes or volumes."""

from typing import Final, Literal, NamedTuple

DELETED_PATH: Final = "/knarr/v1/deleted-volumes"
MISSING_PATH: Final = "/knarr/v1/missing-volumes"


class DeletedVolume(NamedTuple):
    """The earlier data of a claim.

    deleted_with: what was deleted. With `cluster`, the data went into the bin although the claim was not deleted, as by
    `knarr down --purge`.
    """

    deleted_with: Literal["claim", "namespace", "cluster"]
    is_in_bin: bool


class MissingVolume(NamedTuple):
    """A claim whose directory is gone. pod: a running pod that still has the directory mounted, or ""."""

    message: str
    hint: str
    pod: str
