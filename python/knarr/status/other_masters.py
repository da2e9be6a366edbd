"""Asks the other masters for the faults that only they can see, such as those of their backups."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Final

from knarr.client.errors import ApiError
from knarr.cluster.api.admin_client import call
from knarr.cluster.refusal import Refusal
from knarr.conventions.faults import VERDICT_PATH, Finding, finding_from_dict, host_ref
from knarr.status import master_status
from knarr.status.survey import Survey

_SECONDS_MAX: Final = 40.0  # The master that is asked starts a process, which may wait for a hanging disk.


def faults(survey: Survey) -> Iterator[Finding]:
    """The other masters' faults. A master that is down is not asked, because its absence is already a fault."""
    others = {each["name"]: each for each in survey.masters if each["name"] != survey.host.name and not each["problem"]}
    with ThreadPoolExecutor(len(others) or 1) as pool:
        path = f"{VERDICT_PATH}?scope=host"
        responses = {
            name: pool.submit(call, survey.config, "GET", path, seconds=_SECONDS_MAX, at=each["address"])
            for name, each in others.items()
        }
    for name, response in responses.items():
        try:
            verdict = response.result()
        except (ApiError, Refusal, ValueError) as error:
            probed = master_status.probe(survey.config, others[name])
            if absences := list(master_status.faults([probed], survey.volumes.has_volumes)):
                yield from absences  # The master has stopped since the survey's probe.
            else:
                survey.record_unchecked(f"master {name}", error)
        else:
            survey.unchecked += (f"on {name}, {each}" for each in verdict["unchecked"])
            yield from (_with_host_name(finding_from_dict(each), name) for each in verdict["findings"])


def _with_host_name(finding: Finding, name: str) -> Finding:
    """Put the host's name before its finding, because the message and the hint only say "this host" and "here"."""
    return replace(finding, message=f"on {name}: {finding.message}") if finding.object == host_ref(name) else finding
