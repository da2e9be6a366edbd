"""For `knarr status`: the directories of local volumes that the cluster has forgotten in a restore."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from knarr.status.volume_survey import VolumeSurvey

if TYPE_CHECKING:
    from knarr.status.document import ForgottenVolume

VOLUMES_MAX: Final = 50


def status(survey: VolumeSurvey) -> list[ForgottenVolume]:
    """List the forgotten volumes. Raises ApiError, Refusal."""
    findings = survey.findings
    held = {(each.object.namespace, each.object.name) for each in findings if each.reason == "EarlierVolumeFound"}
    volumes: list[ForgottenVolume] = [
        {
            "name": each.fields["volume"],
            "node": each.object.name,
            "namespace": each.fields["namespace"],
            "claim": each.fields["claim"],
            "holdsClaim": (each.fields["namespace"], each.fields["claim"]) in held,
        }
        for each in findings
        if each.reason == "ForgottenVolume"
    ]
    return volumes[:VOLUMES_MAX]


def lines(volumes: list[ForgottenVolume]) -> Iterator[str]:
    for each in volumes:
        claim = f"{each['namespace']}/{each['claim']}"
        yield f"forgotten   {each['name']} on {each['node']} has the data of an earlier claim {claim}"
