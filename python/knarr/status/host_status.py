"""The document of `knarr status -o json`, and the command's error."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.cluster.pki import rotation_state
from knarr.cluster.pki.authorities import read_certificate
from knarr.cluster.refusal import Refusal
from knarr.conventions.faults import Finding
from knarr.conventions.node_faults import BEYOND_SHARE, disk_facts
from knarr.diagnosis.report import Diagnosis
from knarr.kits.build_stamp import BUILD
from knarr.kits.objects import condition
from knarr.kits.system.presence import glob
from knarr.kits.text.timestamps import format_time
from knarr.kits.text.wording import format_names
from knarr.status.survey import Survey
from knarr.volumes.conventions.verdicts import NODE_MISSING, NODE_NOT_READY

if TYPE_CHECKING:
    from knarr.status.document import KeyRotation, Node, Status

_STRANDED: Final = (NODE_MISSING.code, NODE_NOT_READY.code)
_PRESSURES: Final = ("DiskPressure", "MemoryPressure", "PIDPressure")


def describe(survey: Survey) -> Status:
    """Roles, pids, memory, addresses, members and health."""
    config = survey.config
    cluster = survey.group.copy()
    members = cluster.pop("members", [])
    etcd_members = cluster.pop("etcd", None) or []
    return {
        "version": str(BUILD),
        "dataDir": config.data_dir,
        "server": config.server_url,
        "node": _describe_node(survey),
        "role": config.role,
        "kubeconfig": config.admin_kubeconfig if config.master else None,
        "ready": survey.is_ready,
        "roles": survey.roles,
        "counts": survey.counts,
        "certificates": _expiry_dates(config),
        **_describe_rotation(config),
        "members": members,
        "masters": survey.masters,
        "cluster": cluster,
        "store": {"url": config.store or "embedded", "members": etcd_members},
        "audit": survey.audit,
        "encryption": survey.encryption,
        "history": survey.history,
        "security": survey.security,
        "login": survey.login,
        "parts": survey.parts,
        "manifests": survey.manifests,
        "ingress": survey.ingress,
        "backups": survey.backups,
        "volumeBackups": survey.volume_backups,
        "forgottenVolumes": survey.forgotten_volumes,
        "virtualAddresses": survey.virtual_addresses,
        "podRangeShortage": survey.pod_range_shortage,
        "ipv6": survey.ipv6,
    }


def to_json(report: Status, verdict: Diagnosis) -> dict[str, Any]:
    """The output of `-o json`. The parts' `problem` keys are left out, because `faults` has each of them."""
    return {
        **report,
        "masters": [_without_problem(each) for each in report["masters"]],
        "history": _without_problem(report["history"]),
        "backups": _without_problem(report["backups"]),
        "ipv6": _without_problem(report["ipv6"]),
        "faults": [each.to_dict() for each in verdict.findings],
        "unchecked": list(verdict.unchecked),
    }


def _without_problem(part: Mapping[str, object] | None) -> dict[str, object] | None:
    return None if part is None else {key: value for key, value in part.items() if key != "problem"}


def problem(verdict: Diagnosis) -> Refusal | None:
    """The error of `knarr status`, with a line for each fault, the most basic first. Warnings do not fail it."""
    groups: dict[object, list[Finding]] = {}
    for index, each in enumerate(verdict.findings):
        if each.severity != "warning":
            # The volumes of one absent node have the same fix, so group them into one line.
            groups.setdefault((each.reason, each.hint) if each.reason in _STRANDED else index, []).append(each)
    errors = [(_describe_group(group), group[0].hint) for group in groups.values()]
    if not errors:
        errors = [(f"could not check {each}", "try again") for each in verdict.unchecked]
    if not errors:
        return None
    messages, hints = zip(*errors, strict=True)
    return Refusal("\n".join(messages), "\n".join(hints))


def _describe_group(findings: Sequence[Finding]) -> str:
    others = [each.fields["claim"] for each in findings[1:]]
    return _with_evidence(findings[0]) + (f" (and so for {format_names(others)})" if others else "")


def _with_evidence(finding: Finding) -> str:
    return ": ".join(filter(None, (finding.message, "; ".join(finding.evidence))))


def _describe_node(survey: Survey) -> Node:
    stored = (survey.node if survey.is_ready else None) or {}
    reason = _why_not_ready(survey)
    node: Node = {"name": survey.config.node_name, "address": survey.config.node_ip, "ready": not reason}
    if reason:
        node["reason"] = reason
    if failing := condition(stored, "TasksFailing", "True"):
        node["failingTasks"] = failing.get("message") or "unknown"
    if pressures := [name for name in _PRESSURES if condition(stored, name, "True")]:
        node["pressures"] = pressures
    if (disk := condition(stored, "DiskPressure")).get("reason") == BEYOND_SHARE.code:
        node["diskShortage"] = disk.get("message", "")
    facts = disk_facts(stored)
    if "unusedImages" in facts:
        node["unusedImages"] = facts["unusedImages"]
    if "namespaces" in facts:
        node["namespacesBeyondShare"] = facts["namespaces"]
    if "largestClaims" in facts:
        node["largestClaims"] = facts["largestClaims"]
    return node


def _why_not_ready(survey: Survey) -> str:
    if not survey.is_ready:
        return "the API server is not ready"
    if survey.node is None:
        return "its Node could not be read"
    return admin_client.why_not_ready(condition(survey.node, "Ready")) if survey.node else admin_client.NO_NODE


def _expiry_dates(config: Config) -> dict[str, str]:
    """The expiry dates of the readable certificates, the earliest first."""
    dates = {}
    for path in sorted(glob(config.paths.pki, "*.crt")):
        with suppress(Refusal, OSError):
            dates[path.stem] = format_time(read_certificate(path).not_valid_after_utc)
    return dict(sorted(dates.items(), key=lambda item: item[1]))


def _describe_rotation(config: Config) -> KeyRotation:
    try:
        rotation = rotation_state.read_local(config.paths.pki)
    except OSError:  # the check of the certificates reports it
        return {}
    return {"keyRotation": rotation.stage} if rotation else {}
