"""StatefulSet: runs pods with stable names and volumes. The pods are started and replaced one after the other."""

from knarr.api._shared.claim import CLAIM_SPEC
from knarr.api._shared.pod_spec import LATE_DEFAULTS, POD_TEMPLATE
from knarr.api._shared.shorthands import on_create
from knarr.api._shared.workload import (
    long_running_template,
    scale,
    status_counts,
    switch_warnings,
    template_columns,
    template_warnings,
)
from knarr.declare import AGE, NAME, Column, Kind, TypeRules, clear, each, set_to, steps
from knarr.declare.kind import status
from knarr.declare.rules import (
    altered,
    apply,
    at,
    between,
    fail,
    immutable,
    is_unset,
    is_value,
    less,
    meta_create,
    meta_update,
    native,
    one_of,
    required,
    text,
    when,
)

_RETENTION = "persistentVolumeClaimRetentionPolicy"
_IMMUTABLE_FIELDS = ("selector", "serviceName", "podManagementPolicy")

STATEFULSET_SPEC = TypeRules(
    "StatefulSetSpec",
    type="io.k8s.api.apps.v1.StatefulSetSpec",
    defaults=(
        set_to("podManagementPolicy", "OrderedReady"),
        set_to("updateStrategy.rollingUpdate", {}, when=is_unset("updateStrategy.type")),
        set_to("updateStrategy.type", "RollingUpdate"),
        set_to("updateStrategy.rollingUpdate.partition", 0, when=is_value("updateStrategy.type", "RollingUpdate")),
        set_to("updateStrategy.rollingUpdate.maxUnavailable", 1, when=is_value("updateStrategy.type", "RollingUpdate")),
        set_to(_RETENTION, {}),
        set_to(f"{_RETENTION}.whenDeleted", "Retain"),
        set_to(f"{_RETENTION}.whenScaled", "Retain"),
        set_to("replicas", 1),
        set_to("revisionHistoryLimit", 10),
        each(
            "volumeClaimTemplates",
            clear("apiVersion"),
            clear("kind"),
            set_to("apiVersion", "v1"),
            set_to("kind", "PersistentVolumeClaim"),
            set_to("status.phase", "Pending"),
        ),
    ),
    rules=(
        at("podManagementPolicy", one_of("OrderedReady", "Parallel", invalid="must be 'OrderedReady' or 'Parallel'")),
        at("updateStrategy", native("statefulSetStrategy")),
        when(
            is_value("updateStrategy.type", "RollingUpdate"),
            at("updateStrategy.rollingUpdate", at("partition", between(0)), native("statefulSetMaxUnavailable")),
        ),
        at(_RETENTION, at("whenDeleted", one_of("Retain", "Delete")), at("whenScaled", one_of("Retain", "Delete"))),
        on_create(at("volumeClaimTemplates[*].spec", apply("PersistentVolumeClaimSpec"))),
        at("replicas", between(0)),
        at("minReadySeconds", between(0)),
        at("ordinals.start", between(0)),
        on_create(at("serviceName", text("dns1123Label"))),
        at("selector", required(pointer=True), native("workloadSelector", of="statefulset", malformed="")),
        native("templateLabels"),
        # Validate the template without its hostname and with the claim volumes added, because the controller sets each
        # pod's hostname and adds those volumes.
        altered(
            steps.clear("template.spec.hostname"),
            steps.clear("template.spec.subdomain"),
            steps.native("claimedVolumes"),
            rules=long_running_template("StatefulSet"),
        ),
    ),
    uses=(POD_TEMPLATE, CLAIM_SPEC),
)

_STATUS = status_counts(
    "replicas",
    "readyReplicas",
    "currentReplicas",
    "updatedReplicas",
    "availableReplicas",
    "observedGeneration",
    "collisionCount",
    parts=("readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"),
    ready="status.readyReplicas",
)

KIND = Kind(
    group="apps",
    version="v1",
    kind="StatefulSet",
    types=(STATEFULSET_SPEC,),
    create=(meta_create("dns1123Label"), at("spec", apply("StatefulSetSpec"))),
    update=(
        meta_update(),
        at("spec", apply("StatefulSetSpec")),
        *(at(f"spec.{field}", immutable()) for field in _IMMUTABLE_FIELDS),
        at("spec.volumeClaimTemplates", native("sameClaimTemplates")),
    ),
    warnings=(
        *template_warnings("spec"),
        *switch_warnings("StatefulSet"),
        at("spec.volumeClaimTemplates[*]", native("claimTemplateWarnings")),
        at(
            "spec.revisionHistoryLimit",
            when(
                less(".", 0),
                fail("invalid", "a negative value retains all historical revisions; a value >= 0 is recommended"),
            ),
        ),
    ),
    has_status=True,
    generation=("spec",),
    prepare_create=(LATE_DEFAULTS,),
    prepare_update=(LATE_DEFAULTS,),
    subresources=(status(_STATUS, meta_update()), scale()),
    columns=(
        NAME,
        Column("Ready", "Number of the pod with ready state", cell="deployment.ready"),
        AGE,
        *template_columns(),
    ),
)
