"""How the checks refer to objects."""

from typing import Final

from knarr.client.protocol import Object, Resource
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import uid_of

WEBHOOK_CONFIGURATIONS: Final = tuple(
    Resource("admissionregistration.k8s.io", "v1", f"{kind.lower()}s", kind, namespaced=False)
    for kind in ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
)


def uid_or_name(item: Object) -> str:
    """The object's uid, or a substitute, because objects of aggregated APIs may have none."""
    return uid_of(item) or str(ref_of(item))


def ref_to(resource: Resource, name: str, namespace: str = "") -> ObjectRef:
    return ObjectRef(resource.api_version, resource.kind, namespace if resource.namespaced else "", name)
