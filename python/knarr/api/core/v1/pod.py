"""Pod: containers that run together on one node."""

from knarr.api._shared.container import CONTAINER, EPHEMERAL_CONTAINER
from knarr.api._shared.pod_spec import LATE_DEFAULTS, POD_SPEC
from knarr.api._shared.security import MAX_ID
from knarr.api._shared.shorthands import fail_at, if_present, on_create
from knarr.declare import AGE, NAME, Column, Kind, Selectable, Subresource, TypeRules, native_default, set_to, steps
from knarr.declare.json import Node, Nodes
from knarr.declare.kind import status
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    at_most,
    between,
    forbidden,
    forbidden_pointer,
    is_set,
    is_unset,
    is_value,
    less,
    meta_create,
    meta_update,
    native,
    one_of,
    ratchet,
    required,
    text,
    text_pointer,
    unique,
    when,
)

#: The rules for containers added through the `ephemeralcontainers` subresource.
_EPHEMERAL = TypeRules(
    "PodSpec.ephemeral",
    rules=(
        ratchet(at("ephemeralContainers[*]", apply("Container"), apply("Container.ephemeral"))),
        native("ephemeralContainers"),
    ),
    uses=(CONTAINER, EPHEMERAL_CONTAINER),
)

_ANNOTATIONS = native("podAnnotations")

_SPEC: Nodes = (
    _ANNOTATIONS,
    at("spec", apply("PodSpec")),
    native("ephemeralClaimNames"),
    when(
        all_of(
            is_set("spec.resourceClaims"), is_set("metadata.annotations[kubernetes.io/config.mirror]", pointer=True)
        ),
        fail_at("spec.resourceClaims", "forbidden", "static pods do not support resource claims"),
    ),
    when(
        is_unset("spec.serviceAccountName"),
        at(
            "spec.volumes[*].projected.sources[*].serviceAccountToken",
            forbidden_pointer("must not be specified when serviceAccountName is not set"),
        ),
    ),
    at("spec.containers[*].image", native("trimmed")),
    at("spec.initContainers[*].image", native("trimmed")),
)

_GENERATION = at("observedGeneration", between(0, detail="must be a non-negative integer"))
_USER = at(
    "user.linux",
    when(
        is_value("$.spec.os.name", "windows"),
        forbidden_pointer("cannot be set for a windows pod"),
        otherwise=[
            at("uid", between(0, 2**32 - 1)),
            *(at(field, between(0, MAX_ID)) for field in ("gid", "supplementalGroups[*]")),
        ],
    ),
)
_DEVICE_HEALTH = at(
    "allocatedResourcesStatus[*].resources",
    at(
        "[*]",
        at("health", one_of("Healthy", "Unhealthy", "Unknown")),
        if_present("message", required("must be non-empty if specified"), at_most(1024)),
    ),
    unique("resourceID", report="resourceID"),
)
_STATUS = at(
    "status",
    at("conditions[*]", _GENERATION, at("type", text("qualifiedName", empty=True), report="Type")),
    at(
        "resourceClaimStatuses",
        unique("name", report="name"),
        at("[*].resourceClaimName", text_pointer("dns1123Subdomain")),
    ),
    if_present(
        "extendedResourceClaimStatus",
        at("requestMappings", required("at least one request mapping is required")),
        at("resourceClaimName", required(), text("dns1123Subdomain")),
    ),
    at("containerStatuses[*]", _USER, _DEVICE_HEALTH),
    at("initContainerStatuses[*]", _USER, _DEVICE_HEALTH),
    at(
        "ephemeralContainerStatuses[*]",
        _USER,
        at("allocatedResourcesStatus", forbidden("must not be specified in container status")),
    ),
)

# A negative grace period becomes 1 second. This applies only to pods, not to templates.
_GRACE = steps.overwrite("spec.terminationGracePeriodSeconds", 1, when=less("spec.terminationGracePeriodSeconds", 0))


def _keep_if_omitted(path: str) -> Node:
    """Keep a field that older clients do not know, and therefore leave out."""
    return steps.keep(path, when=is_unset(path, pointer=True))


KIND = Kind(
    group="",
    version="v1",
    kind="Pod",
    defaults=(
        native_default("requestsFromLimits"),
        set_to("spec.enableServiceLinks", True),
        native_default("hostNetworkPorts"),
    ),
    types=(POD_SPEC, _EPHEMERAL),
    create=(
        meta_create("dns1123Subdomain"),
        *_SPEC,
        native("profileAnnotations"),
        at("spec.ephemeralContainers", forbidden("cannot be set on create")),
        when(
            all_of(is_set("spec.nodeName"), is_set("spec.schedulingGates")),
            fail_at("spec.nodeName", "forbidden", "cannot be set until all schedulingGates have been cleared"),
        ),
    ),
    update=(meta_update(), ratchet(*_SPEC), at("spec", native("podUpdate"))),
    warnings=(on_create(native("nameWarning", becomes="the Pod's hostname"), native("podWarnings")),),
    has_status=True,
    generation=("spec",),
    prepare_create=(
        LATE_DEFAULTS,
        steps.native("podLevelResources"),
        steps.native("labelKeys"),
        steps.native("appArmorFields"),
        steps.native("podStatus"),
        _GRACE,
    ),
    prepare_update=(LATE_DEFAULTS, _GRACE, _keep_if_omitted("spec.resources")),
    prepare_status=(
        steps.keep("metadata.deletionTimestamp"),
        steps.keep("metadata.ownerReferences"),
        _keep_if_omitted("status.resourceClaimStatuses"),
        _keep_if_omitted("status.extendedResourceClaimStatus"),
        steps.native("podStatusUpdate"),
    ),
    subresources=(
        status(meta_update(), _ANNOTATIONS, ratchet(_STATUS, native("podDeviceStatus")), native("podStatusUpdate")),
        Subresource("binding"),
        Subresource("eviction", cold=True),
        Subresource(
            "ephemeralcontainers",
            update=(
                meta_update(),
                native("ephemeralNotStatic"),
                ratchet(*_SPEC),
                at("spec", apply("PodSpec.ephemeral")),
            ),
            changes=("spec.ephemeralContainers",),
            prepare=(*steps.KEEP_METADATA, LATE_DEFAULTS),
        ),
        Subresource(
            "resize",
            update=(meta_update(), ratchet(*_SPEC), native("podResize")),
            prepare=(steps.native("podResize"),),
        ),
        *(Subresource(name, cold=True) for name in ("log", "exec", "attach", "portforward", "proxy")),
    ),
    selectable=(
        Selectable("spec.nodeName"),
        Selectable("spec.restartPolicy"),
        Selectable("spec.schedulerName"),
        Selectable("spec.serviceAccountName"),
        Selectable("spec.hostNetwork", default="false"),
        Selectable("status.phase"),
        Selectable("status.podIP"),
        Selectable("status.nominatedNodeName"),
    ),
    behavior="pod",
    returns_deleted=True,
    columns=(
        NAME,
        Column("Ready", "The aggregate readiness state of this pod for accepting traffic.", cell="pod.ready"),
        Column("Status", "The aggregate status of the containers in this pod.", cell="pod.status"),
        Column(
            "Restarts",
            (
                "The number of times the containers in this pod have been restarted and when the last "
                "container in this pod has restarted."
            ),
            cell="pod.restarts",
        ),
        AGE,
        Column("IP", of="status.podIP", cell="pod.ip", priority=1),
        Column("Node", path="spec.nodeName", priority=1, default="<none>"),
        Column("Nominated Node", path="status.nominatedNodeName", priority=1, default="<none>"),
        Column("Readiness Gates", of="spec.readinessGates", cell="pod.readinessGates", priority=1),
    ),
)
