"""The common parts of kinds that run pods from a template: Deployment, ReplicaSet, StatefulSet, DaemonSet ..."""

from functools import partial

from knarr.api._shared.shorthands import fail_at, if_present, non_negative, on_create, unless_unchanged
from knarr.conventions import rollouts
from knarr.declare import AGE, NAME, Column, Scale, Subresource
from knarr.declare.json import Node, Nodes
from knarr.declare.rules import (
    apply,
    at,
    fail,
    forbidden_pointer,
    is_set,
    is_value,
    native,
    not_,
    one_of,
    over,
    required,
    when,
)

#: Requires a workload to have a valid, non-empty selector.
WORKLOAD_SELECTOR: Nodes = (at("selector", required(pointer=True), native("workloadSelector")),)


def template_warnings(changed: str) -> Nodes:
    """Warn about likely mistakes in the pod template, on create or when the field at `changed` is updated."""
    return (unless_unchanged(changed, at("spec.template", native("podWarnings"))),)


def switch_warnings(kind: str) -> Nodes:
    """Warn if a restart or rollback annotation will have no effect."""
    warnings = []
    for name, kinds in rollouts.SWITCHES.items():
        invalid = when(not_(is_value(".", *rollouts.SWITCH_VALUES)), fail("invalid", rollouts.INVALID_VALUE))
        own = invalid if kind in kinds else fail("invalid", rollouts.WRONG_KIND)
        warnings.append(if_present(f"metadata.annotations[{name}]", own))
        warnings.append(
            if_present(f"spec.template.metadata.annotations[{name}]", fail("invalid", rollouts.WRONG_PLACE))
        )
    return warnings


#: Warns if the restart-on-change annotation is on a ConfigMap or Secret instead of on the workload that uses it.
SOURCE_WARNING = if_present(
    f"metadata.annotations[{rollouts.RESTART_ON_CHANGE}]", fail("invalid", rollouts.WRONG_OBJECT)
)
#: Warns if a workload's name is unsuitable as a part of pod names and hostnames.
NAME_WARNING = on_create(native("nameWarning", becomes="Pod names and hostnames"))
WORKLOAD_WARNINGS: Nodes = (NAME_WARNING, *template_warnings("spec"))

_DECREMENTED = "cannot be decremented"
#: A status's collisionCount may only grow.
COLLISIONS: Node = at(
    "collisionCount",
    when(
        over("old:.", "."),
        when(is_set(pointer=True), fail("invalid", _DECREMENTED), otherwise=[fail("invalid", _DECREMENTED, value=0)]),
    ),
)


def long_running_template(kind: str) -> Nodes:
    """Return the rules for a template whose pods always restart. `kind` appears in the deadline error."""
    return (
        at("template", apply("PodTemplateSpec")),
        when(
            not_(is_value("template.spec.restartPolicy", "Always")),
            at("template.spec.restartPolicy", one_of("Always")),
        ),
        at(
            "template.spec.activeDeadlineSeconds",
            forbidden_pointer(f"activeDeadlineSeconds in {kind} is not Supported"),
        ),
    )


def status_counts(*fields: str, parts: tuple[str, ...], ready: str = "readyReplicas") -> Node:
    """Validate the replica counts of a status: `fields` are not negative, `parts` do not exceed `replicas`, and
    availableReplicas does not exceed readyReplicas. `ready` is how the error message names readyReplicas."""
    return at(
        "status",
        *non_negative(*fields),
        *(
            when(over(field, "replicas"), fail_at(field, "invalid", "cannot be greater than status.replicas"))
            for field in parts
        ),
        when(
            over("availableReplicas", "readyReplicas"),
            fail_at("availableReplicas", "invalid", f"cannot be greater than {ready}"),
        ),
        COLLISIONS,
    )


def scale(*, labels: bool = False) -> Subresource:
    """Declare the scale subresource. Set `labels` if the selector is a label map, not a LabelSelector."""
    return Subresource("scale", scale=Scale(labels=labels))


def template_columns(*more: Column, containers: str = "", priority: int = 1) -> tuple[Column, ...]:
    """Return the columns for a template's containers and images, followed by `more`. Give the path of the
    `containers` if the template is not at `spec.template`."""
    column = partial(Column, path=containers, priority=priority)
    return (
        column("Containers", "Names of each container in the template.", cell="workload.containers"),
        column("Images", "Images referenced by each container in the template.", cell="workload.images"),
        *more,
    )


def replica_columns(selector: Column) -> tuple[Column, ...]:
    """Return the columns of a kind with replicas."""
    counts = {"Desired": "spec.replicas", "Current": "status.replicas", "Ready": "status.readyReplicas"}
    return (
        NAME,
        *(Column(name, path=path, cell="integer", type="integer") for name, path in counts.items()),
        AGE,
        *template_columns(selector),
    )
