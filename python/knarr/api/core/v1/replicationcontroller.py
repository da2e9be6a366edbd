"""ReplicationController: the predecessor of ReplicaSet. Its selector is a label map."""

from knarr.api._shared.pod_spec import LATE_DEFAULTS, POD_TEMPLATE
from knarr.api._shared.shorthands import non_negative
from knarr.api._shared.workload import WORKLOAD_WARNINGS, long_running_template, replica_columns, scale, status_counts
from knarr.declare import Column, Kind, Selectable, TypeRules, copy, set_to
from knarr.declare.kind import status
from knarr.declare.rules import apply, at, is_set, meta_create, meta_update, native, required, when

SPEC = TypeRules(
    "ReplicationControllerSpec",
    type="io.k8s.api.core.v1.ReplicationControllerSpec",
    defaults=(set_to("replicas", 1), copy("selector", "template.metadata.labels", zero=True)),
    rules=(
        at("selector", required()),
        at("template", required(pointer=True)),
        native("templateLabels", map=True),
        when(is_set("template", pointer=True), *long_running_template("ReplicationController")),
        *non_negative("replicas", "minReadySeconds"),
    ),
    uses=(POD_TEMPLATE,),
)

_STATUS = status_counts(
    "replicas",
    "fullyLabeledReplicas",
    "readyReplicas",
    "availableReplicas",
    "observedGeneration",
    parts=("fullyLabeledReplicas", "readyReplicas", "availableReplicas"),
)

KIND = Kind(
    group="",
    version="v1",
    kind="ReplicationController",
    types=(SPEC,),
    defaults=(copy("metadata.labels", "spec.template.metadata.labels", zero=True),),
    create=(meta_create("longName"), at("spec", apply("ReplicationControllerSpec"))),
    update=(meta_update(), at("spec", apply("ReplicationControllerSpec"))),
    warnings=WORKLOAD_WARNINGS,
    has_status=True,
    generation=("spec",),
    subresources=(status(meta_update(), _STATUS), scale(labels=True)),
    dependents="orphan",
    selectable=(Selectable("status.replicas", default="0"),),
    prepare_create=(LATE_DEFAULTS,),
    prepare_update=(LATE_DEFAULTS,),
    columns=replica_columns(Column("Selector", of="spec.selector", cell="selector.labels", priority=1)),
)
