"""Lease: a renewable lock, used for leader election and node heartbeats."""

from knarr.declare import AGE, NAME, Column, Kind
from knarr.declare.rules import at, between, meta_create, meta_update

_SPEC = at(
    "spec",
    at("leaseDurationSeconds", between(1)),
    at("leaseTransitions", between(0)),
)

KIND = Kind(
    group="coordination.k8s.io",
    version="v1",
    kind="Lease",
    create=(meta_create(), _SPEC),
    update=(meta_update(), _SPEC),
    create_on_update=True,
    unconditional_update=False,
    renewed="spec.renewTime",
    columns=(
        NAME,
        Column("Holder", path="spec.holderIdentity"),
        AGE,
    ),
)
