"""Node: a machine that runs pods. Its kubelet writes the status, and controllers write the taints."""

from knarr.api._shared.scheduling import TAINT
from knarr.api._shared.shorthands import if_present
from knarr.conventions import old_hosts, shared_settings
from knarr.declare import AGE, NAME, Column, Kind, Selectable, Subresource, TypeRules, copy, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    at,
    each_new,
    fail,
    first,
    immutable,
    is_set,
    is_unset,
    less,
    meta_create,
    meta_update,
    native,
    text,
    unique,
    when,
)

# For compatibility with Kubernetes, errors in taints are reported at `metadata.taints`.
_TAINTS = native("nodeTaints")
_AMOUNTS = at("status", at("capacity", native("resourceAmounts")), at("allocatable", native("resourceAmounts")))
_FEATURES = at("status.declaredFeatures", native("nodeFeatureNames"))
_CIDRS = at("spec.podCIDRs", each_new(text("cidrUnambiguous", empty=True)), native("nodeRanges"))
_CIDR_ONCE = immutable('node updates may not change podCIDR except from "" to valid', forbidden=True, once_set=True)
_ALIGN_CIDRS = steps.native("nodeRanges")
# Drop the fields of dynamic kubelet configuration, which Kubernetes has removed.
_DROP_CONFIG = tuple(
    steps.clear(path, when=is_unset(f"old:{path}", pointer=True)) for path in ("spec.configSource", "status.config")
)
_SWAP = "$.status.nodeInfo.swap.capacity"
_HAS_SWAP = when(
    all_of(is_set(_SWAP, pointer=True), less(_SWAP, 1)),
    fail("invalid", "must be greater than zero", report="metadata.nodeSwapStatus.capacity", value_at=_SWAP),
)
# An agent of 0.5 sets the first annotation but not the second, and older ones cannot join. Only the registration is
# refused: a Node that exists keeps reporting its status, so that its pods are not evicted.
_AGENT_NOT_TOO_OLD = when(
    all_of(
        is_set("metadata.annotations[knarr.dev/follows-pod-ranges]"),
        is_unset(f"metadata.annotations[{shared_settings.ANNOTATION}]"),
    ),
    fail("forbidden", old_hosts.HOST_TOO_OLD, report="metadata.name"),
)
_UPDATE = (
    meta_update(),
    _AMOUNTS,
    _FEATURES,
    at("status.addresses", unique(show="item")),
    first(_CIDRS, at("spec.podCIDR", _CIDR_ONCE)),
    at("spec.externalID", immutable("may not be updated", forbidden=True)),
    at(
        "spec.providerID",
        when(
            is_set(),
            immutable("field cannot be modified once set", once_set=True, hide_value=True),
            otherwise=[immutable("field cannot be cleared once set", hide_value=True)],
        ),
    ),
    _TAINTS,
)

KIND = Kind(
    group="",
    version="v1",
    kind="Node",
    types=(
        TypeRules(
            "NodeStatus.default",
            type="io.k8s.api.core.v1.NodeStatus",
            defaults=(copy("allocatable", "capacity"),),
        ),
        TAINT,
    ),
    create=(
        meta_create("dns1123Subdomain", namespaced=False),
        _TAINTS,
        _AMOUNTS,
        _HAS_SWAP,
        _FEATURES,
        _CIDRS,
        _AGENT_NOT_TOO_OLD,
    ),
    update=_UPDATE,
    warnings=(
        if_present("spec.configSource", fail("invalid", "the feature is removed")),
        at("spec.externalID", when(is_set(), fail("invalid", "this field is deprecated, and is unused by Kubernetes"))),
        at("spec.podCIDRs[*]", native("cidrWarnings")),
    ),
    behavior="node",
    # Keep the status on create, because a kubelet registers its Node with a status.
    prepare_create=(_ALIGN_CIDRS, *_DROP_CONFIG),
    prepare_update=(steps.keep("status"), _ALIGN_CIDRS, *_DROP_CONFIG),
    prepare_status=_DROP_CONFIG,
    subresources=(status(*_UPDATE), Subresource("proxy", cold=True)),
    selectable=(Selectable("spec.unschedulable", default="false"),),
    columns=(
        NAME,
        Column("Status", "The status of the node", cell="node.status"),
        Column("Roles", "The roles of the node", cell="node.roles"),
        AGE,
        Column("Version", path="status.nodeInfo.kubeletVersion"),
        Column("Internal-IP", of="status.addresses", cell="node.internalIP", priority=1),
        Column("External-IP", of="status.addresses", cell="node.externalIP", priority=1),
        Column("OS-Image", path="status.nodeInfo.osImage", priority=1, default="<unknown>"),
        Column("Kernel-Version", of="status.nodeInfo.kernelVersion", cell="node.kernel", priority=1),
        Column("Container-Runtime", path="status.nodeInfo.containerRuntimeVersion", priority=1, default="<unknown>"),
    ),
)
