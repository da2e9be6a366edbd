"""Services whose selector is too wide, so that two releases of a chart get each other's requests."""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import SERVICES
from knarr.conventions.faults import ref_of
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.pod_index import Pod
from knarr.kits.objects import annotations_of, labels_of, name_of, namespace_of, title
from knarr.kits.text.wording import format_names

_HELM_RELEASE_LABELS: Final = ("app.kubernetes.io/instance", "release")
_HELM_RELEASE: Final = "meta.helm.sh/release-name"
_COMPARED_MAX: Final = 20  # Compare at most this many releases, and this many Services.


async def mixed_helm_release_causes(inquiry: Inquiry, service: Object, pods: list[Pod]) -> list[Cause]:
    """The causes for a Service that selects pods of several releases.

    A single Service for two releases is a canary or blue-green set-up. So a Service is suspect only if another release
    has its own Service with the same selector. A headless Service is skipped, because the releases may use it to find
    each other.
    """
    if service["spec"].get("clusterIP") == "None":
        return []
    for label in _HELM_RELEASE_LABELS:
        releases = sorted({pod.labels.get(label, "") for pod in pods} - {""})[:_COMPARED_MAX]
        if len(releases) < 2 or not (own := _helm_release_of(service, label, releases)):
            continue
        with inquiry.reader.ignoring_denials():
            twins = await inquiry.reader.grouped(SERVICES, namespace_of(service), _selector_of, _selector_of(service))
        for twin in (twins or [])[:_COMPARED_MAX]:
            if _helm_release_of(twin, label, releases) not in ("", own):
                text = f"{title(service)} of release {own} also sends requests to the pods of another release"
                evidence = f"its pods have {label} {format_names(releases)}, and {title(twin)} has the same selector"
                hint = f"unless they are meant to share requests, add {label}: {own} to its selector"
                return [inquiry.cause("warning", "SelectsOtherRelease", text, ref_of(service), evidence, hint=hint)]
    return []


def _selector_of(service: Object) -> str:
    return str(sorted((service["spec"].get("selector") or {}).items()))


def _helm_release_of(service: Object, label: str, releases: list[str]) -> str:
    if stated := labels_of(service).get(label) or annotations_of(service).get(_HELM_RELEASE):
        return stated if stated in releases else ""
    return max((each for each in releases if f"{name_of(service)}-".startswith(f"{each}-")), key=len, default="")
