"""For `knarr status`: the faults of volumes, and the claims that were deleted while a pod still runs with them.

A failed read raises ApiError or Refusal.
"""

from typing import TYPE_CHECKING, Final

from knarr.conventions.faults import Finding
from knarr.status.volume_survey import VolumeSurvey

if TYPE_CHECKING:
    from knarr.status.document import DeletedClaim

CLAIMS_SHOWN_MAX: Final = 5
_DELETED: Final = "Finalizer"


def faults(survey: VolumeSurvey) -> list[Finding]:
    """All faults of volumes, as a master reports them.

    A deleted claim that is still in use loses its data when its pod is deleted. Fixing another fault may delete that
    pod, so such claims come first. A deleted claim whose volume is retained is left to `knarr why`.
    """
    deleted = [each for each in survey.findings if each.fields.get("losesData") == "true"]
    others = [each for each in survey.findings if each.reason != _DELETED]
    return [*deleted, *others]


def status(survey: VolumeSurvey) -> list[DeletedClaim]:
    """The deleted claims that pods still use. Claims whose data is at stake come first."""
    held: list[DeletedClaim] = [
        {
            "claim": f"{each.object.namespace}/{each.object.name}",
            "pod": each.fields["pod"],
            "losesData": each.fields["losesData"] == "true",
            "hint": each.hint,
        }
        for each in survey.findings
        if each.reason == _DELETED and each.fields
    ]
    return sorted(held, key=lambda each: not each["losesData"])


def _describe(entry: DeletedClaim) -> str:
    outcome = "its data is deleted when that pod is" if entry["losesData"] else "its volume is retained"
    return f"the claim {entry['claim']} was deleted while pod {entry['pod']} uses it; {outcome}"


def lines(claims: list[DeletedClaim]) -> list[str]:
    texts = [_describe(each) for each in claims[:CLAIMS_SHOWN_MAX]]
    if (hidden := len(claims) - CLAIMS_SHOWN_MAX) > 0:
        texts.append(f"{hidden} more deleted claims are in use: see `knarr why -A`")
    return [f"warning     {each}" for each in texts]
