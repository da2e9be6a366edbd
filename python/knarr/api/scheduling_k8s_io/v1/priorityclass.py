"""PriorityClass: a named scheduling priority for pods. One class may be the default."""

from knarr.api._shared.shorthands import fail_at
from knarr.declare import AGE, NAME, Column, Kind, set_to, steps
from knarr.declare.json import Node
from knarr.declare.rules import (
    at,
    fail,
    immutable,
    is_value,
    less,
    meta_create,
    meta_update,
    not_,
    one_of,
    starts,
    when,
)

#: The built-in PriorityClasses (created by apiserver/bootstrap), and their values.
SYSTEM = {"system-node-critical": 2_000_001_000, "system-cluster-critical": 2_000_000_000}

_USER_MAX = 1_000_000_000


def _reserved_name_error(why: str) -> Node:
    detail = f"priority class names with 'system-' prefix are reserved for system use only. error: {why}"
    return fail("forbidden", detail)


def _system_class_rule(name: str, value: int) -> Node:
    """Require that a system PriorityClass has its built-in value and is not the global default."""
    return when(
        not_(is_value("$.value", value)),
        _reserved_name_error(f"value of {name} PriorityClass must be {value}"),
        otherwise=[
            when(
                is_value("$.globalDefault", True),
                _reserved_name_error(f"globalDefault of {name} PriorityClass must be false"),
            )
        ],
    )


KIND = Kind(
    group="scheduling.k8s.io",
    version="v1",
    kind="PriorityClass",
    defaults=(set_to("preemptionPolicy", "PreemptLowerPriority"),),
    create=(
        meta_create(namespaced=False),
        when(
            starts("metadata.name", "system-"),
            at(
                "metadata.name",
                *(when(is_value(".", name), _system_class_rule(name, value)) for name, value in SYSTEM.items()),
                when(
                    not_(is_value(".", *SYSTEM)), _reserved_name_error("{value} is not a known system priority class")
                ),
            ),
            otherwise=[
                when(
                    not_(less("value", _USER_MAX + 1)),
                    fail_at("value", "forbidden", f"maximum allowed value of a user defined priority is {_USER_MAX}"),
                )
            ],
        ),
        at("preemptionPolicy", one_of("PreemptLowerPriority", "Never", required=True)),
    ),
    update=(
        meta_update(),
        at("value", immutable("may not be changed in an update.", forbidden=True)),
        at("preemptionPolicy", immutable()),
    ),
    prepare_create=(steps.overwrite("metadata.generation", 1),),
    columns=(
        NAME,
        Column("Value", path="value", type="integer"),
        Column("Global-Default", path="globalDefault", cell="boolean", type="boolean"),
        AGE,
        Column(
            "PreemptionPolicy",
            (
                "preemptionPolicy is the Policy for preempting pods with lower priority. One of Never, "
                "PreemptLowerPriority. Defaults to PreemptLowerPriority if unset."
            ),
            path="preemptionPolicy",
        ),
    ),
)
