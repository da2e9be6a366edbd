"""Finds data that services would no longer see after a release. It compares their data paths before and after. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from knarr.compose.component import Component
from knarr.compose.mount_records import earlier_workload
from knarr.diagnosis.data_losses import data_losses
from knarr.diagnosis.data_table import data_table
from knarr.kits.objects import Object, name_of


class Release(NamedTuple):
    components: Sequence[Component]
    replaced: Sequence[Object]  # the present workloads that the release updates or removes
    untouched: Sequence[Object]  # the objects of other profiles
    claims: Sequence[Object]  # the project's present claims
    new_claims: Sequence[str]


def find_hidden_data(release: Release) -> list[tuple[Object, str]]:
    """The workloads and claims whose data the release hides, each with a warning to print after its name."""
    before = _as_running_deployments(release.replaced)
    after = _as_running_deployments([each.workload for each in release.components])
    names = {each.name for each in release.components}
    present = {name_of(each): each for each in release.replaced}
    lost_paths = [
        (present[name], loss.text) for loss in data_losses(before, after) if (name := loss.path.workload.name) in names
    ]
    return lost_paths or _abandoned_claims(release, before, after) or _moved_claims(release)


def _abandoned_claims(release: Release, before: Sequence[Object], after: Sequence[Object]) -> list[tuple[Object, str]]:
    """The claims that no service uses beside a new claim. That suggests that a volume was renamed.

    After `down`, or for a renamed service, there is no earlier workload to compare with.
    """
    if not release.new_claims:
        return []
    of_other_profiles = _claims(_as_running_deployments(release.untouched)) - _claims(before)
    used = _claims(after) | of_other_profiles
    text = f"no service uses it, and nothing is copied to the volume {release.new_claims[0]}, which starts empty"
    return [(each, text) for each in release.claims if name_of(each) not in used]


def _moved_claims(release: Release) -> list[tuple[Object, str]]:
    """The claims that a service no longer finds at the paths where it had them when it was removed."""
    claims = {name_of(each): each for each in release.claims}
    present = set(map(name_of, release.replaced))
    found = []
    for component in (each for each in release.components if each.name not in present):
        before = _as_running_deployments([earlier_workload(component.workload, release.claims)])
        for loss in data_losses(before, _as_running_deployments([component.workload])):
            found.append((claims[loss.former.claim], component.title + loss.text.removeprefix("it")))
    return found


def _claims(workloads: Sequence[Object]) -> set[str]:
    return {row.claim for row in data_table(workloads).values()}


def _as_running_deployments(workloads: Sequence[Object]) -> list[Object]:
    """The workloads as if they were running Deployments.

    This way a service's data paths are compared even if it is stopped, or changes from a Job into a Deployment.
    """
    return [
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": name_of(each)},
            "spec": {"template": each["spec"]["template"]},
        }
        for each in workloads
    ]
