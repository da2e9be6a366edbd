"""PodTemplate: a standalone pod template for other programs to use."""

from knarr.declare import NAME, Column, Kind
from knarr.declare.rules import all_of, apply, at, meta_create, meta_update, native, same, updating, when

from ..._shared.pod_spec import DROP_GATED, POD_TEMPLATE

_TEMPLATE = at("template", apply("PodTemplateSpec"))

KIND = Kind(
    group="",
    version="v1",
    kind="PodTemplate",
    types=(POD_TEMPLATE,),
    create=(meta_create(), _TEMPLATE),
    update=(meta_update(), _TEMPLATE),
    warnings=(
        when(all_of(updating(), same("template", "old:template")), otherwise=[at("template", native("podWarnings"))]),
    ),
    generation=("template",),
    prepare_create=(DROP_GATED,),
    prepare_update=(DROP_GATED,),
    columns=(
        NAME,
        Column(
            "Containers",
            "Names of each container in the template.",
            path="template.spec.containers",
            cell="workload.containers",
        ),
        Column(
            "Images",
            "Images referenced by each container in the template.",
            path="template.spec.containers",
            cell="workload.images",
        ),
        Column(
            "Pod Labels", "The labels for the pod template.", path="template.metadata.labels", cell="selector.labels"
        ),
    ),
)
