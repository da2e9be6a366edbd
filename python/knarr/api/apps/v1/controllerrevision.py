"""ControllerRevision: a former state of a StatefulSet or a DaemonSet, which can be restored."""

from knarr.declare import AGE, NAME, Column, Kind, steps
from knarr.declare.rules import (
    at,
    between,
    fail,
    first,
    immutable,
    is_object,
    meta_create,
    meta_update,
    not_,
    required,
    same,
    when,
)

_REVISION = at("revision", between(0))

KIND = Kind(
    group="apps",
    version="v1",
    kind="ControllerRevision",
    create=(
        meta_create(),
        _REVISION,
        at(
            "data",
            first(
                required("data is mandatory", pointer=True),
                when(not_(is_object()), fail("required", "data must be a valid JSON object")),
            ),
        ),
    ),
    update=(meta_update(), _REVISION, at("data", immutable())),
    # `immutable` accepts equal data in another notation (1000m for 1), so keep the stored data in that case.
    prepare_update=(steps.keep("data", when=same("data", "old:data")),),
    columns=(
        NAME,
        Column("Controller", "Controller of the object", cell="controller"),
        Column(
            "Revision",
            "revision indicates the revision of the state represented by Data.",
            path="revision",
            cell="integer",
        ),
        AGE,
    ),
)
