"""HorizontalPodAutoscaler of autoscaling/v1, which has only a CPU target. The other fields of v2 are annotations."""

from knarr.api._shared.autoscaler import AUTOSCALER_COLUMNS, AUTOSCALER_SPEC, AUTOSCALER_STATUS
from knarr.declare import Kind, Storage, TypeRules, set_to, steps
from knarr.declare.kind import status
from knarr.declare.rules import altered, apply, at, meta_create, meta_update

_AS_V2 = TypeRules(
    "HorizontalPodAutoscalerAsV2",
    type="io.k8s.api.autoscaling.v1.HorizontalPodAutoscalerSpec",
    defaults=(set_to("minReplicas", 1),),
    rules=(altered(steps.native("autoscalerV2"), rules=(at("spec", apply("HorizontalPodAutoscalerSpec")),)),),
    uses=(AUTOSCALER_SPEC,),
)

KIND = Kind(
    group="autoscaling",
    version="v1",
    kind="HorizontalPodAutoscaler",
    types=(_AS_V2,),
    create=(meta_create(), apply("HorizontalPodAutoscalerAsV2")),
    update=(meta_update(), apply("HorizontalPodAutoscalerAsV2")),
    has_status=True,
    generation=(
        "spec",
        *(f"metadata.annotations[autoscaling.alpha.kubernetes.io/{name}]" for name in ("metrics", "behavior")),
    ),
    prepare_create=(steps.native("autoscalerAsRead"),),
    prepare_update=(steps.native("autoscalerAsRead"),),
    prepare_status=(steps.native("autoscalerStatusAsRead"),),
    subresources=(status(*AUTOSCALER_STATUS),),
    storage=Storage(
        "autoscaling", "v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler", conversion="autoscalerV1"
    ),
    columns=AUTOSCALER_COLUMNS,
)
