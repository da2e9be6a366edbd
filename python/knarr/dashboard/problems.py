"""The findings that the pages show: the whole verdict of a knarr master, or else the diagnosis of `knarr why`."""

from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.conventions.faults import VERDICT_PATH
from knarr.dashboard.background import compute_in_threads
from knarr.dashboard.health import with_title
from knarr.dashboard.sources import OnDemandSource, SourceCache
from knarr.diagnosis import Diagnosis, diagnose_all

DIAGNOSIS_SECONDS: Final = 5.0
FINDINGS_PAGE: Final = 100  # At most this many findings are shown until the user asks for all.
_VERDICT_SECONDS: Final = 15.0  # The interval is long because the master starts a process for each request.


def report_json(report: Diagnosis, count: int | None) -> Object:
    """The report as JSON. count: how many findings to include, or None for all."""
    findings = [with_title(each.to_dict()) for each in report.findings[:count]]
    return replace(report, findings=()).to_dict() | {"findings": findings, "total": len(report.findings)}


async def _read_verdict(http: HttpClient) -> Object | None:
    """Fetch a master's verdict with all findings, in the format of `report_json`.

    Returns None if the server is not knarr. Raises ApiError.
    """
    if "knarr" not in (await http.call("GET", "/version"))["gitVersion"]:
        return None
    verdict = await http.call("GET", VERDICT_PATH)
    return verdict | {"findings": [with_title(each) for each in verdict["findings"]], "total": len(verdict["findings"])}


def _with_masters_unchecked(report: Diagnosis, error: ApiError) -> Diagnosis:
    """Mark the masters as unchecked in a diagnosis, because the request for their verdict failed with `error`."""
    reasons = {
        HTTPStatus.FORBIDDEN.value: "only an administrator may ask them",
        HTTPStatus.NOT_FOUND.value: "this server cannot check them; run knarr status on each",
    }
    gap = f"the masters: {reasons.get(error.code, error.message)}"
    return replace(
        report,
        status="unhealthy" if report.status == "unhealthy" else "unknown",
        summary=report.summary if report.findings or report.unchecked else "no problem found in what could be read",
        unchecked=(gap, *report.unchecked),
    )


class Problems:
    def __init__(self, http: HttpClient, sources: SourceCache) -> None:
        self._http = http
        self._sources = sources

    def diagnosis(self, namespace: str) -> OnDemandSource[Diagnosis]:
        """The findings of `knarr why` in a namespace, or in all for ""."""
        fetch = partial(compute_in_threads, self._http, lambda http: diagnose_all(http, namespace))
        source = self._sources.start(("problems", namespace), lambda: OnDemandSource(fetch, DIAGNOSIS_SECONDS))
        source.demand()
        return source

    async def to_json(self, namespace: str, count: int | None) -> Object:
        """The overview's list of findings.

        For the whole cluster, the list is the verdict of `knarr status --all` if a master provides that verdict.
        """
        verdict_error = None
        if not namespace:
            fetch = partial(_read_verdict, self._http)
            verdict = await self._sources.get("verdict", lambda: OnDemandSource(fetch, _VERDICT_SECONDS))
            verdict.demand()
            if verdict.value or not verdict.ready.is_set():
                shown = verdict.value and verdict.value | {"findings": verdict.value["findings"][:count]}
                return verdict.to_json() | {"value": shown}
            verdict_error = verdict.error
        source = self.diagnosis(namespace)
        report = source.value
        if report and verdict_error:
            report = _with_masters_unchecked(report, verdict_error)
        return source.to_json() | {"value": report and report_json(report, count)}
