"""RuntimeClass: a handler of the nodes' container runtime, its overhead per pod, and the nodes that support it."""

from knarr.api._shared.scheduling import TOLERATION
from knarr.api._shared.shorthands import UNCHANGED
from knarr.declare import AGE, NAME, Column, Kind
from knarr.declare.rules import apply, at, labels, meta_create, meta_update, name, native

_RULES = (
    at("overhead", native("podOverhead")),
    at(
        "scheduling",
        at("nodeSelector", labels()),
        at("tolerations", at("[*]", apply("Toleration")), native("classTolerations")),
    ),
    at("handler", name("shortName")),
)

KIND = Kind(
    group="node.k8s.io",
    version="v1",
    kind="RuntimeClass",
    types=(TOLERATION,),
    create=(meta_create(namespaced=False), *_RULES),
    update=(meta_update(), *_RULES, at("handler", UNCHANGED)),
    warnings=(at("scheduling.nodeSelector", native("nodeLabelWarnings")),),
    create_on_update=True,
    unconditional_update=False,
    columns=(NAME, Column("Handler", path="handler"), AGE),
)
