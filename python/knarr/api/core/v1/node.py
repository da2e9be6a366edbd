"""Node: a machine that runs pods. Its kubelet writes the status, controllers the taints."""

from knarr.declare import AGE, NAME, Column, Kind, Selectable, Subresource, TypeRules, copy, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    at,
    each_new,
    first,
    immutable,
    is_set,
    meta_create,
    meta_update,
    native,
    not_,
    same,
    text,
    unique,
    when,
)

from ..._shared.scheduling import TAINT

# Kubernetes reports taints at `metadata.taints`, because it uses the path of the caller; this is kept for
# compatibility.
_TAINTS = native("nodeTaints")
_AMOUNTS = at("status", at("capacity", native("resourceAmounts")), at("allocatable", native("resourceAmounts")))
_CIDR = at("spec.podCIDR", text("cidr"))
_CIDR_ONCE = immutable('node updates may not change podCIDR except from "" to valid', forbidden=True, once_set=True)
_UPDATE = (
    meta_update(),
    _AMOUNTS,
    at("status.addresses", unique(show="item")),
    first(
        at("spec.podCIDRs", each_new(text("cidr", empty=True)), _CIDR_ONCE),
        when(not_(same("spec.podCIDR", "old:spec.podCIDR")), _CIDR),
        at("spec.podCIDR", when(is_set(), _CIDR_ONCE)),
    ),
    at(
        "spec.providerID",
        immutable('node updates may not change providerID except from "" to valid', forbidden=True, once_set=True),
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
        first(at("spec.podCIDRs[*]", text("cidr", empty=True)), _CIDR),
    ),
    update=_UPDATE,
    behavior="node",
    # A new node may include its status, because kubelets register with theirs.
    prepare_update=(steps.keep("status"),),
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
        Column("Kernel-Version", path="status.nodeInfo.kernelVersion", priority=1, default="<unknown>"),
        Column("Container-Runtime", path="status.nodeInfo.containerRuntimeVersion", priority=1, default="<unknown>"),
    ),
)
