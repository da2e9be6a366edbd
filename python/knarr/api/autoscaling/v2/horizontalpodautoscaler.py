"""HorizontalPodAutoscaler: scales a workload according to metrics."""

from knarr.api._shared.autoscaler import AUTOSCALER_COLUMNS, AUTOSCALER_SPEC, AUTOSCALER_STATUS
from knarr.declare import Kind
from knarr.declare.kind import status
from knarr.declare.rules import apply, at, meta_create, meta_update

KIND = Kind(
    group="autoscaling",
    version="v2",
    kind="HorizontalPodAutoscaler",
    types=(AUTOSCALER_SPEC,),
    create=(meta_create(), at("spec", apply("HorizontalPodAutoscalerSpec"))),
    update=(meta_update(), at("spec", apply("HorizontalPodAutoscalerSpec"))),
    has_status=True,
    generation=("spec",),
    subresources=(status(*AUTOSCALER_STATUS),),
    columns=AUTOSCALER_COLUMNS,
)
