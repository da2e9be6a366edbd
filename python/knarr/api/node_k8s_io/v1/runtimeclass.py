"""RuntimeClass: a handler of the nodes' container runtime, its overhead per pod, and the nodes that support it."""

from knarr.api._shared.scheduling import TOLERATION
from knarr.declare import AGE, NAME, Column, Kind
from knarr.declare.rules import apply, at, immutable, labels, meta_create, meta_update, native, text

_RULES = (
    at("handler", text("dns1123Label", empty=True)),
    at("overhead", native("podOverhead")),
    at(
        "scheduling",
        at("nodeSelector", labels()),
        at("tolerations", at("[*]", apply("Toleration")), report="tolerations.tolerations"),
        at("tolerations", native("classTolerations")),
    ),
)

KIND = Kind(
    group="node.k8s.io",
    version="v1",
    kind="RuntimeClass",
    types=(TOLERATION,),
    create=(meta_create(namespaced=False), *_RULES),
    update=(meta_update(), *_RULES, at("handler", immutable())),
    warnings=(at("scheduling.nodeSelector", native("nodeLabelWarnings")),),
    create_on_update=True,
    unconditional_update=False,
    columns=(NAME, Column("Handler", path="handler"), AGE),
)
