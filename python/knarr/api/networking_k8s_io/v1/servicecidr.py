"""ServiceCIDR: a range that Services get their addresses from. The default one is named `kubernetes`."""

from knarr.declare import AGE, NAME, Column, Kind, steps
from knarr.declare.kind import status
from knarr.declare.rules import at, meta_create, meta_update, native

KIND = Kind(
    group="networking.k8s.io",
    version="v1",
    kind="ServiceCIDR",
    create=(meta_create(namespaced=False), at("spec.cidrs", native("serviceCidrs"))),
    update=(meta_update(), at("spec.cidrs", native("serviceCidrsUpdate"))),
    has_status=True,
    prepare_status=steps.KEEP_METADATA,
    subresources=(status(meta_update()),),
    behavior="serviceCidr",
    columns=(NAME, Column("CIDRs", path="spec.cidrs", cell="texts"), AGE),
)
