"""The rules for `status.conditions` in kinds that use metav1.Condition."""

from knarr.declare.rules import at, at_most, between, first, one_of, required, text, unique

CONDITIONS = at(
    "conditions",
    unique("type"),
    at(
        "[*]",
        at("type", required("is required"), text("qualifiedName")),
        at("status", one_of("False", "True", "Unknown", required=True)),
        at("observedGeneration", between(0, detail="must be greater than or equal to zero")),
        at("lastTransitionTime", required()),
        at("reason", first(required(), text("conditionReason")), at_most(1024)),
        at("message", at_most(32 * 1024)),
    ),
)
