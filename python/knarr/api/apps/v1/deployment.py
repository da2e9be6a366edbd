"""Deployment: runs pods from a template, and replaces them step by step when the template changes."""

from knarr.api._shared.pod_spec import LATE_DEFAULTS, POD_TEMPLATE
from knarr.api._shared.workload import (
    WORKLOAD_SELECTOR,
    WORKLOAD_WARNINGS,
    long_running_template,
    scale,
    status_counts,
    switch_warnings,
    template_columns,
)
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, set_to, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    apply,
    at,
    between,
    fail,
    forbidden_pointer,
    immutable,
    is_value,
    meta_create,
    meta_update,
    native,
    not_,
    over,
    when,
)

_STRATEGY = at(
    "strategy",
    when(
        is_value("type", "Recreate"),
        at("rollingUpdate", forbidden_pointer("may not be specified when strategy `type` is 'Recreate'")),
        otherwise=[
            when(
                is_value("type", "RollingUpdate"),
                at("rollingUpdate", native("rollingUpdate")),
                otherwise=[native("strategyType", types=["Recreate", "RollingUpdate"])],
            )
        ],
    ),
)

DEPLOYMENT_SPEC = TypeRules(
    "DeploymentSpec",
    type="io.k8s.api.apps.v1.DeploymentSpec",
    defaults=(
        set_to("replicas", 1),
        set_to("strategy.type", "RollingUpdate"),
        set_to("strategy.rollingUpdate", {}, when=is_value("strategy.type", "RollingUpdate")),
        set_to("strategy.rollingUpdate.maxUnavailable", "25%", when=is_value("strategy.type", "RollingUpdate")),
        set_to("strategy.rollingUpdate.maxSurge", "25%", when=is_value("strategy.type", "RollingUpdate")),
        set_to("revisionHistoryLimit", 10),
        set_to("progressDeadlineSeconds", 600),
    ),
    rules=(
        at("replicas", between(0)),
        *WORKLOAD_SELECTOR,
        native("templateLabels"),
        *long_running_template("ReplicaSet"),
        _STRATEGY,
        at("minReadySeconds", between(0)),
        at("revisionHistoryLimit", between(0)),
        at(
            "progressDeadlineSeconds",
            between(0),
            when(not_(over(".", "$.minReadySeconds")), fail("invalid", "must be greater than minReadySeconds")),
        ),
    ),
    uses=(POD_TEMPLATE,),
)

_STATUS = status_counts(
    "observedGeneration",
    "replicas",
    "updatedReplicas",
    "readyReplicas",
    "availableReplicas",
    "unavailableReplicas",
    "terminatingReplicas",
    "collisionCount",
    parts=("updatedReplicas", "readyReplicas", "availableReplicas"),
)

KIND = Kind(
    group="apps",
    version="v1",
    kind="Deployment",
    types=(DEPLOYMENT_SPEC,),
    create=(meta_create(), at("spec", apply("DeploymentSpec"))),
    update=(meta_update(), at("spec", apply("DeploymentSpec")), at("spec.selector", immutable())),
    warnings=(*WORKLOAD_WARNINGS, *switch_warnings("Deployment")),
    has_status=True,
    generation=("spec", "metadata.annotations"),
    prepare_status=(steps.keep("metadata.labels"),),
    subresources=(status(meta_update(), _STATUS), scale()),
    prepare_create=(LATE_DEFAULTS,),
    prepare_update=(LATE_DEFAULTS,),
    columns=(
        NAME,
        Column("Ready", "Number of the pod with ready state", cell="deployment.ready"),
        Column("Up-to-date", path="status.updatedReplicas", cell="integer"),
        Column("Available", path="status.availableReplicas", cell="integer"),
        AGE,
        *template_columns(Column("Selector", of="spec.selector", cell="workload.selector", priority=1)),
    ),
)
