"""The framework for operators, on the runtime of knarr's own controllers.

A controller declares the kinds and fields that it reads, and what it writes. Its reconcile returns a Plan; it is a
pure function, or `async` if it has effects outside the cluster. The watches, the keys that a change affects, and the
roles are derived from the declaration. A wrong argument raises TypeError or ValueError.
docs/guides/operators.md has examples.
"""

import os

from knarr.client.kubeconfig import connect
from knarr.client.protocol import Resource
from knarr.controllers import load
from knarr.controllers.runtime.declare import Lens, Views
from knarr.controllers.runtime.lease import LostLease
from knarr.controllers.runtime.plan import PermanentError
from knarr.kits.log_format import log_to_stderr
from knarr.operators.arguments import DNS_NAME, check_integer, check_name, check_type
from knarr.operators.conditions import with_condition
from knarr.operators.declarations import (
    Controller,
    Every,
    ItsController,
    Itself,
    ItsNamespace,
    NamedByField,
    NamedByLabel,
    ReferencedBy,
    SelectedBy,
    Watch,
    Writes,
    check_operator,
)
from knarr.operators.owning import Row, controller, own, set_status
from knarr.operators.plans import Event, Plan, Write, reference
from knarr.operators.rbac import roles
from knarr.operators.views import given
lazy from knarr.controllers.runtime.main import run_in_new_loop
lazy from knarr.operators.running import Operator

__all__ = [
    "Controller",
    "Event",
    "Every",
    "ItsController",
    "ItsNamespace",
    "Itself",
    "Lens",
    "LostLease",
    "NamedByField",
    "NamedByLabel",
    "PermanentError",
    "Plan",
    "ReferencedBy",
    "Resource",
    "Row",
    "SelectedBy",
    "Views",
    "Watch",
    "Write",
    "Writes",
    "controller",
    "given",
    "own",
    "reference",
    "roles",
    "run",
    "set_status",
    "with_condition",
]


def run(
    *controllers: Controller,
    kubeconfig: str | os.PathLike[str] | None = None,
    lease: str = "",
    watch_namespace: str = "",
    port: int = 0,
    address: str = "",
) -> None:
    """Run controllers until SIGTERM or SIGINT. Without `kubeconfig`, connect like kubectl, or as the pod's account.

    `watch_namespace` confines the watches to one namespace. With `lease`, only the process that holds the Lease of
    this name runs the controllers. The Lease is in the watched namespace, or else in kube-system. `port` serves
    /healthz, /readyz and /metrics, on `address` or by default on all addresses. Raises ConfigError, LostLease, OSError.
    """
    loaded = load(controllers)
    check_operator(loaded, watch_namespace)
    check_integer("port", port, 0)
    check_type("address", address, str)
    if address and not port:
        raise ValueError("address needs a port")
    if lease:
        check_name("lease", lease, DNS_NAME)
    log_to_stderr()
    operator = Operator(loaded, connect(kubeconfig), watch_namespace)
    run_in_new_loop(operator.serve(lease=lease, port=port, address=address))
