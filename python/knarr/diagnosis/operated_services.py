"""Services that an operator keeps for a custom object.

Some are unused on purpose, such as the Service for the replicas of a database that has only one instance. Only the
custom object's status can show whether that is a fault. Also, the operator would revert an edit of such a Service.
"""

from knarr.client.protocol import Object
from knarr.conventions.faults import ref_of
from knarr.diagnosis.custom import is_custom, is_young, reports_health
from knarr.diagnosis.inquiry import Inquiry, Verdict
from knarr.diagnosis.services import check_service
from knarr.kits.objects import controller_of, namespace_of, owners_of


async def check_service_of_any_owner(inquiry: Inquiry, service: Object) -> Verdict:
    verdict = await check_service(inquiry, service)
    reference = controller_of(service) or next(iter(owners_of(service)), {})
    group = reference.get("apiVersion", "").rpartition("/")[0]
    own = [each for each in verdict.causes if each.object == ref_of(service)]
    if not own or not reference or not is_custom(group):
        return verdict
    name = f"{reference['kind']} {reference['name']}"
    for cause in own:
        cause.hint = f"{name} owns this Service, so its operator decides about it; see whether that needs a change"
    resource = await inquiry.reader.resource_of(group, reference["kind"])
    owner = resource and await inquiry.reader.get(resource, reference["name"], namespace_of(service), optional=True)
    if owner and reports_health(owner):
        softened = inquiry.softened(own, "warning")
    elif owner and is_young(inquiry, owner):
        softened = inquiry.softened(own, "progressing")
    else:
        return verdict
    return verdict._replace(causes=[*softened, *(each for each in verdict.causes if each.object != ref_of(service))])
