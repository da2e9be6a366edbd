"""For `knarr status`: which built-in parts are off or have a conflict, and which hosts lack the cluster's settings."""

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from knarr.cluster.config import DEFAULTS, Config
from knarr.cluster.settings import synced
from knarr.conventions import node_reports
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.conventions.node_faults import pod_traffic_problem
from knarr.conventions.old_hosts import AGENT_ANNOTATION
from knarr.kits.objects import Object, name_of
from knarr.settings import registration
from knarr.settings.parsing import PARTS
from knarr.status.conflicts import FINDERS, format_some_names
from knarr.status.findings import CLUSTER
from knarr.status.reads import list_all

if TYPE_CHECKING:
    from knarr.status.document import Parts, Problem

CONFLICTS: Final = "knarr.dev/conflicts"  # See agent/node/conflicts.py.
_NODES: Final = "/api/v1/nodes"
_MASTER: Final = "node-role.kubernetes.io/control-plane"
PART_REPLACED: Final = FaultType("PartConflict", "warning")
LOGS_NOT_SENT: Final = FaultType("LogsNotSent")
STUB_DOMAINS_IGNORED: Final = FaultType("StubDomainsIgnored")
OTHER_PROVIDER_ID: Final = FaultType("OtherProviderID")
AWAITS_CLOUD: Final = FaultType("AwaitsCloudController")


def of_settings(config: Config) -> Parts:
    """The status of the parts as far as the settings show it, without asking the API."""
    return {
        "disabled": list(config.disable),
        "conflicts": {},
        "pending": [],
        "logsNotSent": "log-store" in config.disable and bool(config.logs_store or config.logs_forward),
        "stubDomainsIgnored": "dns" in config.disable and bool(config.dns_stub_domains),
    }


def reporting_nodes(config: Config, own: Object) -> list[Object]:
    """The Nodes whose agents report a conflict or a fault. A host that is no master checks only its `own` Node."""
    if not config.master:
        return [own] if own else []
    found = (each for label in (CONFLICTS, node_reports.KEY) for each in list_all(config, _NODES, labelSelector=label))
    return list({name_of(each): each for each in found}.values())


def status(config: Config, own: Object, reporting: list[Object]) -> Parts:
    """A master reports on all hosts, and a node only on itself."""
    parts = of_settings(config)
    parts["conflicts"] = _node_conflicts(reporting)
    if traffic := _pod_traffic(reporting, config.node_name):
        parts["podTraffic"] = traffic
    if config.master:
        for part, find_replacement in FINDERS.items():
            if part not in config.disable and (text := find_replacement(config)):
                parts["conflicts"][part] = text
        parts["pending"] = list(map(name_of, _nodes_with_other_settings(config)))
    spec = own.get("spec") or {}
    parts["awaitsCloud"] = any(each["key"] == registration.UNINITIALIZED for each in spec.get("taints") or ())
    if config.provider_id and spec.get("providerID", config.provider_id) != config.provider_id:
        parts["otherProviderID"] = spec["providerID"]
    return parts


def _node_conflicts(nodes: list[Object]) -> dict[str, str]:
    by_part: dict[str, dict[str, str]] = {}
    for node in nodes:
        with suppress(ValueError, KeyError, AttributeError):
            for part, text in json.loads(node["metadata"]["annotations"][CONFLICTS]).items():
                by_part.setdefault(part, {})[node["metadata"]["name"]] = str(text)
    return {
        part: f"on {format_some_names(list(texts))}, {next(iter(texts.values()))}" for part, texts in by_part.items()
    }


def _pod_traffic(nodes: list[Object], own_name: str) -> Problem:
    """Describe a node whose pods cannot reach other nodes' pods. Prefers `own_name` if several nodes report that."""
    reports = {node["metadata"]["name"]: report for node in nodes if (report := pod_traffic_problem(node))}
    if not reports:
        return {}
    name = own_name if own_name in reports else next(iter(reports))
    message, hint = reports.pop(name)
    others = f"; also see {format_some_names(list(reports))}" if reports else ""
    return {"message": f"on node {name}, {message}{others}", "hint": hint}


def _nodes_with_other_settings(config: Config) -> list[Object]:
    if not config.changed_at:
        return []
    wanted = synced.fingerprint(config)
    nodes = list_all(config, _NODES, labelSelector=f"{synced.LABEL}!={wanted}" if wanted else synced.LABEL)
    concerns_agents = any(value != DEFAULTS[name] for name, value in synced.agent_values(config).items())
    return [
        each
        for each in nodes
        if AGENT_ANNOTATION in each["metadata"].get("annotations", {})
        and (concerns_agents or each["metadata"].get("labels", {}).keys() & {_MASTER, synced.LABEL})
    ]


def lines(parts: Parts) -> Iterator[str]:
    if parts["disabled"]:
        yield f"disabled    {', '.join(parts['disabled'])}"
    for part in parts["conflicts"]:
        text, hint = _describe_conflict(parts, part)
        yield f"conflict    {text}; {hint}" if hint else f"warning     {text}"
    if "podTraffic" in parts:
        yield f"network     {parts['podTraffic']['message']}"
    if parts["pending"]:
        yield f"settings    not yet in effect on {format_some_names(parts['pending'])}"


def _describe_conflict(parts: Parts, part: str) -> tuple[str, str]:
    """The message and the hint for a part's conflict. The hint is empty unless the part can be turned off."""
    is_on = part in PARTS and part not in parts["disabled"]
    return f"{part}: {parts['conflicts'][part]}", f"add {part} to the setting `disable`" if is_on else ""


def faults(parts: Parts, host: ObjectRef) -> Iterator[Finding]:
    """The faults of the built-in parts. Faults of pod traffic are omitted, because the Nodes' findings cover them."""
    for part in parts["conflicts"]:
        yield PART_REPLACED.finding(CLUSTER, *_describe_conflict(parts, part), fields={"part": part})
    if parts["logsNotSent"]:
        hint = "remove log-store from `disable`, or set logs.store and logs.forward to none"
        yield LOGS_NOT_SENT.finding(host, "no logs are sent to their receivers, because the log store is off", hint)
    if parts["stubDomainsIgnored"]:
        message = "dns-stub-domains has no effect, because the built-in DNS server is off"
        hint = "configure these domains in your DNS server, then set `dns-stub-domains: []` and restart knarr"
        yield STUB_DOMAINS_IGNORED.finding(host, message, hint)
    if "otherProviderID" in parts:
        message = f"this Node has the provider ID {parts['otherProviderID']}, which cannot change"
        hint = "correct provider-id, or drain and delete the Node, then restart knarr"
        yield OTHER_PROVIDER_ID.finding(host, message, hint)
    if parts.get("awaitsCloud"):
        message = "no cloud controller has initialized this node, so it takes no ordinary pods"
        yield AWAITS_CLOUD.finding(host, message, "install your cloud's controller manager, or see its logs")
