"""Keeps an undo from leaving a Helm release locked, or with records that contradict each other."""

from collections.abc import Mapping, Sequence

from knarr.client.errors import Forbidden
from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.resources import CONFIG_MAPS, SECRETS
from knarr.conventions.helm import LOCKING_STATUSES, RECORD_SELECTOR, HelmRelease, Record, parse_record
from knarr.kits.text.wording import command
from knarr.undo.plan import Note, Step, UndoPlan


def record_in(step: Step) -> Record | None:
    """The record that a step writes or deletes."""
    if not step.key.is_a(SECRETS, CONFIG_MAPS) or step.action not in ("create", "update", "delete"):
        return None
    if step.action == "delete":
        return parse_record(step.live)
    metadata = step.body.get("metadata", {}) | {"name": step.key.name, "namespace": step.key.namespace}
    return parse_record({"metadata": metadata})


async def guard_helm_releases(client: HttpClient, plan: UndoPlan) -> None:
    """Leave out or refuse the steps that would harm a release. Raises ApiError."""
    steps: dict[tuple[HelmRelease, Resource], dict[Record, Step]] = {}
    for step in plan.steps:
        if record := record_in(step):
            resource = SECRETS if step.key.is_a(SECRETS) else CONFIG_MAPS
            steps.setdefault((record.release, resource), {})[record] = step
    for (release, resource), own in steps.items():
        _guard(plan, release, own, await _live_records(client, release, resource))


async def _live_records(client: HttpClient, release: HelmRelease, resource: Resource) -> list[Record] | None:
    try:
        found = await client.list(resource, release.namespace, label_selector=f"{RECORD_SELECTOR},name={release.name}")
    except Forbidden:
        return None
    return [record for item in found["items"] if (record := parse_record(item))]


def _guard(plan: UndoPlan, release: HelmRelease, steps: Mapping[Record, Step], live: Sequence[Record] | None) -> None:
    """Guard the steps of one release. The records of a release change together or not at all."""
    hint = command("`helm history {} -n {}` lists the revisions for `helm rollback`", release.name, release.namespace)
    keys = [step.key for step in steps.values()]
    refused = {each.key for each in plan.refusals}
    results = {each.version: each for each in live or ()}
    for record, step in steps.items():  # A record is deleted before one of the same name is created.
        if step.action == "delete":
            results.pop(record.version, None)
        else:
            results[record.version] = record
    locking = []
    while results and (newest := results[max(results)]).status in LOCKING_STATUSES and newest in steps:
        locking.append(steps[newest])
        del results[newest.version]
        if steps[newest].action == "update":
            results |= {each.version: each for each in live or () if each.version == newest.version}
            break
    problem = _problem(steps, live, list(results.values()))
    if not problem and refused.intersection(keys):
        problem = "another of its records is refused"
    if problem:
        text = f"records the Helm release {release}, and {problem}"
        plan.refusals += [Note(f"{key} {text}", hint, key) for key in dict.fromkeys(keys) if key not in refused]
        return
    for step in locking:
        plan.steps.remove(step)
        text = f"{step.key} does not get its former state, which would lock the Helm release {release}"
        plan.missing.append(Note(text, key=step.key))


def _problem(steps: Mapping[Record, Step], live: Sequence[Record] | None, results: Sequence[Record]) -> str:
    """Why the records must stay as they are, or "". results: the records as they would be afterwards."""
    if live is None:
        return "you may not list its other records"
    newest = max(results, key=lambda each: each.version, default=None)
    if newest is None:
        return ""
    if newest.status in LOCKING_STATUSES:
        return f"its revision {newest.version} would leave it locked as {newest.status}"
    removes_one = any(step.action == "delete" for step in steps.values())
    has_two_deployed = sum(each.status == "deployed" for each in results) > 1
    if newest.version > max(each.version for each in steps) and (removes_one or has_two_deployed):
        return f"it has the later revision {newest.version}"
    return ""
