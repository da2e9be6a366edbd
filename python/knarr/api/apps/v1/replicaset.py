"""ReplicaSet: runs a number of pods from a template."""

from knarr.api._shared.pod_spec import LATE_DEFAULTS, POD_TEMPLATE
from knarr.api._shared.workload import (
    WORKLOAD_SELECTOR,
    WORKLOAD_WARNINGS,
    long_running_template,
    replica_columns,
    scale,
    status_counts,
)
from knarr.declare import Column, Kind, Selectable, TypeRules, set_to
from knarr.declare.kind import status
from knarr.declare.rules import apply, at, between, immutable, meta_create, meta_update, native

REPLICASET_SPEC = TypeRules(
    "ReplicaSetSpec",
    type="io.k8s.api.apps.v1.ReplicaSetSpec",
    defaults=(set_to("replicas", 1),),
    rules=(
        at("replicas", between(0)),
        at("minReadySeconds", between(0)),
        *WORKLOAD_SELECTOR,
        native("templateLabels"),
        *long_running_template("ReplicaSet"),
    ),
    uses=(POD_TEMPLATE,),
)

_STATUS = status_counts(
    "replicas",
    "fullyLabeledReplicas",
    "readyReplicas",
    "availableReplicas",
    "terminatingReplicas",
    "observedGeneration",
    parts=("fullyLabeledReplicas", "readyReplicas", "availableReplicas"),
)

KIND = Kind(
    group="apps",
    version="v1",
    kind="ReplicaSet",
    types=(REPLICASET_SPEC,),
    create=(meta_create(), at("spec", apply("ReplicaSetSpec"))),
    update=(meta_update(), at("spec", apply("ReplicaSetSpec")), at("spec.selector", immutable())),
    warnings=WORKLOAD_WARNINGS,
    has_status=True,
    generation=("spec",),
    subresources=(status(meta_update(), _STATUS), scale()),
    selectable=(Selectable("status.replicas", default="0"),),
    prepare_create=(LATE_DEFAULTS,),
    prepare_update=(LATE_DEFAULTS,),
    columns=replica_columns(Column("Selector", of="spec.selector", cell="workload.selector", priority=1)),
)
