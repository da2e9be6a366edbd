"""For `knarr status`: which masters have other security settings than this one, and mistakes in manifests."""

import json
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from knarr.client.errors import ApiError
from knarr.cluster.api.admin_client import send_to_master
from knarr.cluster.api.masters import api_address
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import exposed_files, security
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.status.findings import CLUSTER
from knarr.status.reads import find

if TYPE_CHECKING:
    from knarr.cluster.api.documents import Member, Security
    from knarr.status.document import SecurityStatus

PATH: Final = "/knarr/v1/security"
SECONDS_MAX: Final = 2.0  # a master that is gone must not hold up the status for long
ADMISSION_MANIFEST_FAILING: Final = FaultType("AdmissionManifestFailing")
SECURITY_DIFFERS: Final = FaultType("SecuritySettingsDiffer")
SECURITY_FILE_AT_RISK: Final = FaultType("SecurityFileAtRisk", "warning")


def status(config: Config, members: Sequence[Member]) -> SecurityStatus:
    own = find(config, PATH) if config.master and config.admission_control_config_file else {}
    compared = _compare(config, members)
    if errors := own.get("manifestErrors"):
        compared["manifestErrors"] = errors
    if changed := security.changed_files(config):
        compared["changedFiles"] = changed
    if exposed := exposed_files.warnings(config):
        compared["exposedFiles"] = exposed
    return compared


def _compare(config: Config, members: Sequence[Member]) -> SecurityStatus:
    """The keys that differ on each master, and the masters that did not respond."""
    if len(members) < 2:
        return {"differences": {}, "notCompared": []}
    with ThreadPoolExecutor(len(members)) as pool:
        responses = pool.map(lambda member: _fetch_fingerprints(config, member), members)
        by_master = dict(zip((member["name"] for member in members), responses, strict=True))
    ours = security.host_fingerprints(config)
    keys = {name: security.differing_keys(ours, theirs) for name, theirs in by_master.items() if theirs is not None}
    return {
        "differences": {name: differing for name, differing in keys.items() if differing},
        "notCompared": [name for name in by_master if name not in keys],
    }


def lines(compared: SecurityStatus) -> list[str]:
    differing = (f"{name} differs in {', '.join(keys)}" for name, keys in compared["differences"].items())
    silent = (f"{name} could not be compared" for name in compared["notCompared"])
    files = (*(compared.get("changedFiles") or ()), *(compared.get("exposedFiles") or ()))
    return [f"security    {text}" for text in (*differing, *silent, *files)]


def faults(compared: SecurityStatus, host: ObjectRef) -> Iterator[Finding]:
    for error in compared.get("manifestErrors") or ():
        hint = "correct it; the previous manifests stay in effect, but a mistake in a file prevents the next start"
        yield ADMISSION_MANIFEST_FAILING.finding(host, f"an admission manifest cannot be loaded: {error}", hint)
    for name, keys in compared["differences"].items():
        yield SECURITY_DIFFERS.finding(
            CLUSTER,
            f"master {name} differs from {host.name} in {', '.join(keys)}",
            "give all masters the same settings and files, and restart them one by one",
            fields={"settings": ",".join(keys)},
        )
    for text in (*(compared.get("changedFiles") or ()), *(compared.get("exposedFiles") or ())):
        yield SECURITY_FILE_AT_RISK.finding(host, text)


def _fetch_fingerprints(config: Config, member: Member) -> dict[str, str] | None:
    # Skip a silent member. Only the leader knows who is silent, and `lag` is set only in the leader's report.
    if member["lag"] is not None and not member["heard"]:
        return None
    try:
        address = api_address(member["address"])
        response = send_to_master(config, lambda http: http.request("GET", PATH), seconds=SECONDS_MAX, at=address)
        theirs: Security = json.loads(response)
        return theirs["fingerprints"]
    except Refusal, ValueError:
        return None
    except ApiError as error:
        return {} if error.code == 404 else None  # a release without these settings has no such route
