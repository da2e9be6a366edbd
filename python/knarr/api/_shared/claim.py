"""PersistentVolumeClaimSpec. It is used by claims, a StatefulSet's claim templates and a pod's ephemeral volumes."""

from knarr.api._shared.shorthands import if_present
from knarr.declare import TypeRules, set_to
from knarr.declare.json import Node
from knarr.declare.rules import (
    all_of,
    at,
    fail,
    forbidden_pointer,
    is_set,
    is_unset,
    is_value,
    label_selector,
    native,
    not_,
    one_of_pointer,
    required,
    same,
    text,
    when,
)


def _data_source_rules(*more: Node) -> tuple[Node, ...]:
    """Return the rules for `dataSource` or `dataSourceRef`."""
    return (
        at("name", required()),
        at("kind", required()),
        when(
            all_of(is_unset("apiGroup"), not_(is_value("kind", "PersistentVolumeClaim"))),
            fail("invalid", "must be 'PersistentVolumeClaim' when referencing the default apiGroup", value_at="kind"),
        ),
        at("apiGroup", text("dns1123Subdomain")),
        *more,
    )


_BOTH = all_of(is_set("dataSource", pointer=True), is_set("dataSourceRef", pointer=True))
_SAME_SOURCE = all_of(
    *(same(f"dataSource.{field}", f"dataSourceRef.{field}") for field in ("apiGroup", "kind", "name"))
)

CLAIM_SPEC = TypeRules(
    "PersistentVolumeClaimSpec",
    type="io.k8s.api.core.v1.PersistentVolumeClaimSpec",
    defaults=(set_to("volumeMode", "Filesystem"),),
    rules=(
        at("accessModes", required("at least 1 access mode is required")),
        at("selector", label_selector()),
        at("accessModes", native("accessModes")),
        native("claimedStorage"),
        at("storageClassName", text("dns1123Subdomain")),
        at("volumeMode", one_of_pointer("Block", "Filesystem")),
        if_present("dataSource", *_data_source_rules()),
        if_present("dataSourceRef", *_data_source_rules(at("namespace", text("dns1123Label")))),
        # Report {} as the invalid value, to match Kubernetes. Kubernetes passes the field's path, which prints as {}.
        when(
            all_of(_BOTH, is_set("dataSourceRef.namespace")),
            fail("invalid", "may not be specified when dataSourceRef.namespace is specified", value={}),
        ),
        when(
            all_of(_BOTH, is_unset("dataSourceRef.namespace"), not_(_SAME_SOURCE)),
            fail("invalid", "must match dataSourceRef", value={}),
        ),
        at("volumeAttributesClassName", text("dns1123Subdomain")),
    ),
)

#: Warns about the deprecated storage class annotation on a claim or volume.
CLASS_ANNOTATION_WARNING = at(
    "metadata.annotations[volume.beta.kubernetes.io/storage-class]",
    forbidden_pointer('deprecated since v1.8; use "storageClassName" attribute instead'),
)
