"""The framework for operators, which knarr's own controllers use too.

A controller declares the kinds and fields that it reads, and what it writes. `reconcile(views, key, now)` returns
a Plan; it is a pure function, or `async` if it has effects outside the cluster. The watches, the keys that a change
affects, and the ClusterRole are derived from the declaration. docs/operators.md has an example.
"""

from __future__ import annotations

import os

from knarr.client.protocol import Object, Resource
from knarr.controllers.runtime.declare import Controller, Views, Watch, Writes
from knarr.controllers.runtime.given import given
from knarr.controllers.runtime.plan import Event, Plan, Write, reference
from knarr.controllers.runtime.rbac import operator_roles
from knarr.controllers.runtime.wakes import (
    Every,
    ItsController,
    Itself,
    ItsNamespace,
    NamedByField,
    NamedByLabel,
    SelectedBy,
)
from knarr.kits.log_format import log_to_stderr

__all__ = [
    "Controller",
    "Event",
    "Every",
    "ItsController",
    "ItsNamespace",
    "Itself",
    "NamedByField",
    "NamedByLabel",
    "Plan",
    "Resource",
    "SelectedBy",
    "Views",
    "Watch",
    "Write",
    "Writes",
    "given",
    "reference",
    "roles",
    "run",
]


def run(*controllers: Controller, kubeconfig: str | os.PathLike[str] | None = None, lease: str = "") -> None:
    """Run controllers until SIGTERM. Without `kubeconfig`, connect like kubectl, or with the pod's ServiceAccount.
    `lease` enables leader election among processes with the same lease name. Raises ConfigError, LostLease."""
    from knarr.controllers.runtime import RunConfig
    from knarr.controllers.runtime import run as start

    log_to_stderr()
    config = RunConfig(kubeconfig=kubeconfig, controllers=controllers, own_accounts=False)
    if lease:
        config.leader_elect, config.lease = True, lease
    start(config)


def roles(*controllers: Controller, namespace: str = "default") -> list[Object]:
    """The ServiceAccount, ClusterRole and binding for a pod that runs these controllers, for `client.apply`. They allow
    exactly what the controllers declare."""
    return operator_roles(controllers, namespace)
