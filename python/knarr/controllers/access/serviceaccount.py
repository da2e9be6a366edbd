"""Creates the ServiceAccount `default` in every namespace. Source: kubernetes
`pkg/controller/serviceaccount/serviceaccounts_controller.go`."""

from datetime import datetime
from typing import Annotated

from knarr.client.resources import NAMESPACES, SERVICE_ACCOUNTS
from knarr.controllers.runtime.declare import Controller, Identity, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself, ItsNamespace


class Namespace(ObjectRow):
    phase: Annotated[str | None, "status.phase"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Create the default ServiceAccount in the Namespace with the key `/name`."""
    plan = Plan()
    namespace = views[Namespace].get("", split(key)[1])
    if namespace is None or namespace.phase == "Terminating":
        return plan
    if views[Identity].get(namespace.name, "default") is None:
        body = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
        plan.writes.append(Write("create", SERVICE_ACCOUNTS, namespace.name, body=body, exists_ok=True))
    return plan


CONTROLLER = Controller(
    name="serviceaccount",
    account="service-account-controller",
    watches=(
        Watch(NAMESPACES, Namespace, (Itself(),)),
        Watch(SERVICE_ACCOUNTS, Identity, (ItsNamespace(),)),
    ),
    writes=(Writes(SERVICE_ACCOUNTS, ("create",)),),
    reconcile=reconcile,
)
