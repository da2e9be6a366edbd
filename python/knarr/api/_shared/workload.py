"""The common parts of kinds that run pods from a template: Deployment, ReplicaSet, StatefulSet, DaemonSet ..."""

from knarr.declare import AGE, NAME, Column, Scale, Subresource
from knarr.declare.json import Node, Nodes
from knarr.declare.rules import (
    all_of,
    apply,
    at,
    between,
    fail,
    forbidden_pointer,
    is_set,
    is_value,
    native,
    not_,
    one_of,
    over,
    required,
    same,
    updating,
    when,
)

#: The selector of a workload: given, well formed, not empty.
WORKLOAD_SELECTOR: Nodes = (at("selector", required(pointer=True), native("workloadSelector")),)


def template_warnings(changed: str) -> Nodes:
    """Warnings about a template that is valid but probably a mistake, when the workload is created or this part of it
    changes.
    """
    return (
        when(
            all_of(updating(), same(changed, f"old:{changed}")), otherwise=[at("spec.template", native("podWarnings"))]
        ),
    )


#: Warnings for a workload, whose name may be unsuitable for its pods.
WORKLOAD_WARNINGS: Nodes = (
    when(updating(), otherwise=[native("nameWarning", becomes="Pod names and hostnames")]),
    *template_warnings("spec"),
)

_FEWER = "cannot be decremented"
#: A status's collisionCount may only grow.
COLLISIONS: Node = at(
    "collisionCount",
    when(
        over("old:.", "."),
        when(is_set(pointer=True), fail("invalid", _FEWER), otherwise=[fail("invalid", _FEWER, value=0)]),
    ),
)


def long_running_template(kind: str) -> Nodes:
    """A template for pods that always run. kind: Kubernetes' name for it in the error about a deadline."""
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
    """Numbers of pods in a status: none is negative, `parts` do not exceed `replicas`, and available ones are ready.
    ready: Kubernetes' name for these in the error.
    """
    return at(
        "status",
        *(at(field, between(0)) for field in fields),
        *(
            when(over(field, "replicas"), at(field, fail("invalid", "cannot be greater than status.replicas")))
            for field in parts
        ),
        when(
            over("availableReplicas", "readyReplicas"),
            at("availableReplicas", fail("invalid", f"cannot be greater than {ready}")),
        ),
        COLLISIONS,
    )


def scale(*, labels: bool = False) -> Subresource:
    """The scale subresource. labels: the selector is a map of labels."""
    return Subresource("scale", scale=Scale(labels=labels))


def template_columns(*more: Column) -> tuple[Column, ...]:
    """The columns of `-o wide` for the template, and others such as the selector."""
    return (
        Column("Containers", "Names of each container in the template.", cell="workload.containers", priority=1),
        Column("Images", "Images referenced by each container in the template.", cell="workload.images", priority=1),
        *more,
    )


def replica_columns(desired: str, current: str, ready: str, selector: Column) -> tuple[Column, ...]:
    """The columns of kinds that count their pods. desired, current, ready: descriptions."""
    counts = (
        ("Desired", desired, "spec.replicas"),
        ("Current", current, "status.replicas"),
        ("Ready", ready, "status.readyReplicas"),
    )
    return (
        NAME,
        *(Column(name, text, path=path, cell="integer", type="integer") for name, text, path in counts),
        AGE,
        *template_columns(selector),
    )


__all__ = [
    "COLLISIONS",
    "WORKLOAD_SELECTOR",
    "WORKLOAD_WARNINGS",
    "long_running_template",
    "replica_columns",
    "scale",
    "status_counts",
    "template_columns",
    "template_warnings",
]
