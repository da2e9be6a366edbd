"""ResourceQuota: limits the total resources of all objects in a namespace. The server writes the current usage to
its status."""

from knarr.api._shared.shorthands import on_create
from knarr.declare import AGE, NAME, Column, Kind
from knarr.declare.kind import status
from knarr.declare.rules import at, meta_create, meta_update, native

_STATUS = at("status", at("hard", native("quotaAmounts")), at("used", native("quotaAmounts")))
_SPEC = at("spec", at("hard", native("quotaAmounts")), native("quotaScopes"))

KIND = Kind(
    group="",
    version="v1",
    kind="ResourceQuota",
    create=(meta_create(), _SPEC, _STATUS),
    update=(meta_update(), _SPEC, at("spec.scopes", native("sameScopes"))),
    warnings=(on_create(native("quotaWarnings")),),
    has_status=True,
    subresources=(status(meta_update(), _STATUS),),
    behavior="quota",
    returns_deleted=True,
    columns=(
        NAME,
        Column(
            "Request",
            "Request represents a minimum amount of cpu/memory that a container may consume.",
            cell="quota.requests",
        ),
        Column(
            "Limit",
            (
                "Limits control the maximum amount of cpu/memory that a container may use independent of contention on "
                "the node."
            ),
            cell="quota.limits",
        ),
        AGE,
    ),
)
