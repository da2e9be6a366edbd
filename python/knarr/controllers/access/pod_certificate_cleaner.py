"""Deletes each PodCertificateRequest 15 minutes after its creation. A node that still waits then creates a new one.

Source: kubernetes `pkg/controller/certificates/cleaner/pcrcleaner.go`.
"""

from datetime import datetime
from typing import Annotated, Final

from knarr.client.resources import POD_CERTIFICATE_REQUESTS
from knarr.controllers.runtime.declare import Controller, ObjectRow, Views, Watch, Writes
from knarr.controllers.runtime.objects import split
from knarr.controllers.runtime.plan import Plan, Write
from knarr.controllers.runtime.wakes import Itself
from knarr.kits.text.timestamps import seconds_or_zero

_TTL_SECONDS: Final = 15 * 60


class Request(ObjectRow):
    created: Annotated[str | None, "metadata.creationTimestamp"]
    deleted: Annotated[str | None, "metadata.deletionTimestamp"]


def reconcile(views: Views, key: str, now: datetime) -> Plan:
    """Delete the request with the key `namespace/name`, or wait until it is old enough."""
    request = views[Request].get(*split(key))
    if request is None or request.deleted:
        return Plan()
    left = seconds_or_zero(request.created) + _TTL_SECONDS - now.timestamp()
    if left > 0:
        return Plan(requeue_after=left)
    where = (POD_CERTIFICATE_REQUESTS, request.namespace, request.name)
    return Plan([Write("delete", *where, uid=request.uid, missing_ok=True)])


CONTROLLER = Controller(
    name="podcertificaterequest-cleaner",
    account="podcertificaterequestcleaner",
    watches=(Watch(POD_CERTIFICATE_REQUESTS, Request, (Itself(),), deferred=True),),
    writes=(Writes(POD_CERTIFICATE_REQUESTS, ("delete",)),),
    reconcile=reconcile,
)
