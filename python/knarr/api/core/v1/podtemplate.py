"""PodTemplate: a standalone pod template for other programs to use."""

from knarr.api._shared.pod_spec import LATE_DEFAULTS, POD_TEMPLATE
from knarr.api._shared.shorthands import unless_unchanged
from knarr.api._shared.workload import template_columns
from knarr.declare import NAME, Column, Kind
from knarr.declare.rules import apply, at, meta_create, meta_update, native

_TEMPLATE = at("template", apply("PodTemplateSpec"))

KIND = Kind(
    group="",
    version="v1",
    kind="PodTemplate",
    types=(POD_TEMPLATE,),
    create=(meta_create(), _TEMPLATE),
    update=(meta_update(), _TEMPLATE),
    warnings=(unless_unchanged("template", at("template", native("podWarnings"))),),
    generation=("template",),
    prepare_create=(LATE_DEFAULTS,),
    prepare_update=(LATE_DEFAULTS,),
    returns_deleted=True,
    columns=(
        NAME,
        *template_columns(containers="template.spec.containers", priority=0),
        Column(
            "Pod Labels", "The labels for the pod template.", path="template.metadata.labels", cell="selector.labels"
        ),
    ),
)
