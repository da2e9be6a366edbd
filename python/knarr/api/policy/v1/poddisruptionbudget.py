"""PodDisruptionBudget: limits how many of its pods may be evicted at the same time."""

from knarr.api._shared.conditions import CONDITIONS
from knarr.api._shared.shorthands import non_negative
from knarr.declare import AGE, NAME, Column, Kind, TypeRules
from knarr.declare.kind import status
from knarr.declare.rules import apply, at, first, label_selector, meta_create, meta_update, native, one_of_pointer

BUDGET_SPEC = TypeRules(
    "PodDisruptionBudgetSpec",
    rules=(
        native("disruptionBounds"),
        at("selector", label_selector()),
        at("unhealthyPodEvictionPolicy", one_of_pointer("AlwaysAllow", "IfHealthyBudget")),
    ),
)

_COUNTS = ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods")

KIND = Kind(
    group="policy",
    version="v1",
    kind="PodDisruptionBudget",
    types=(BUDGET_SPEC,),
    create=(first(at("spec", apply("PodDisruptionBudgetSpec")), meta_create("pathSegment")),),
    update=(meta_update(), at("spec", apply("PodDisruptionBudgetSpec"))),
    has_status=True,
    generation=("spec",),
    unconditional_update=False,
    subresources=(status(meta_update(), at("status", CONDITIONS, *non_negative(*_COUNTS))),),
    columns=(
        NAME,
        Column(
            "Min Available",
            "The minimum number of pods that must be available.",
            path="spec.minAvailable",
            default="N/A",
        ),
        Column(
            "Max Unavailable",
            "The maximum number of pods that may be unavailable.",
            path="spec.maxUnavailable",
            default="N/A",
        ),
        Column(
            "Allowed Disruptions",
            "Calculated number of pods that may be disrupted at this time.",
            path="status.disruptionsAllowed",
            cell="integer",
            type="integer",
        ),
        AGE,
    ),
)
