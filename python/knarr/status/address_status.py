"""The virtual addresses and their holders, for `knarr status`."""

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from knarr.client.resources import LEASES, SERVICES
from knarr.cluster.config import Config
from knarr.cluster.refusal import RENUMBERED_HINT
from knarr.conventions.faults import FaultType, Finding
from knarr.kits.objects import find_condition
from knarr.network.linux.addresses import virtual_addresses
from knarr.network.virtual.election import OVERLAP_SECONDS, RENEW_SECONDS
from knarr.network.virtual.pool import CONDITIONS, parse_assignment
from knarr.network.virtual.record import API_LABEL, API_NAMESPACE, API_PREFIX, NODE_NAMESPACE, Record, parse_record
from knarr.status.findings import CLUSTER
from knarr.status.reads import find, list_all

if TYPE_CHECKING:
    from knarr.status.document import VirtualAddress

API = "the API"
ADDRESS_CONFLICT: Final = FaultType("VirtualAddressConflict")
ADDRESS_NOT_HELD: Final = FaultType("VirtualAddressNotHeld", explained_by=("NodeNotReady", "MasterDown"))


def status(config: Config, is_ready: bool) -> list[VirtualAddress]:
    """All addresses in use. A node, or a master whose API is down, lists only the addresses that it holds."""
    if not config.has_virtual_addresses:
        return []
    if not (config.master and is_ready):
        held = ((each, API if each == config.api_address else "a Service") for each in sorted(virtual_addresses()))
        return [_entry(address, user, [], holder=config.node_name) for address, user in held]
    entries = []
    if config.api_address:
        leases = list_all(config, LEASES.path(API_NAMESPACE), labelSelector=API_LABEL)
        names = [each["metadata"]["name"].removeprefix(API_PREFIX) for each in leases]
        entries.append(_entry(config.api_address, API, names))
    if config.load_balancer_pool and "load-balancer" not in config.disable:
        for service in list_all(config, SERVICES.path(), fieldSelector="spec.type=LoadBalancer"):
            entries += _service_entries(service)
    _find_holders(config, entries)
    return entries


def _service_entries(service: dict[str, Any]) -> Iterator[VirtualAddress]:
    for family, name in CONDITIONS.items():
        if condition := find_condition(service.get("status", {}).get("conditions"), name):
            address, nodes = parse_assignment(service, family)
            entry = _entry(address, "Service {namespace}/{name}".format_map(service["metadata"]), list(nodes))
            # Show an address without nodes as waiting. This is not a cluster fault, because a tenant can cause it.
            if not nodes:
                entry["waiting"] = condition["message"]
            yield entry


def _entry(address: str, user: str, candidates: list[str], holder: str = "") -> VirtualAddress:
    return {"address": address, "for": user, "holder": holder, "candidates": candidates}


def _lease_path(entry: VirtualAddress, name: str) -> str:
    return LEASES.path(API_NAMESPACE, API_PREFIX + name) if entry["for"] == API else LEASES.path(NODE_NAMESPACE, name)


def _find_holders(config: Config, entries: list[VirtualAddress]) -> None:
    first: dict[str, Record] = {}
    for attempt in range(int(OVERLAP_SECONDS / RENEW_SECONDS)):
        unknown = [each for each in entries if not each["holder"] and "conflict" not in each]
        if not (paths := {_lease_path(each, name) for each in unknown for name in each["candidates"]}):
            return
        time.sleep(RENEW_SECONDS if attempt else 0)
        records = {path: parse_record(find(config, path)) or Record() for path in paths}
        first = records | first
        for entry in unknown:
            candidates = {name: records[_lease_path(entry, name)] for name in entry["candidates"]}
            for name, record in candidates.items():
                has_changed = record.nonce != first[_lease_path(entry, name)].nonce
                if has_changed or _is_current(config, entry["address"], name, candidates):
                    if record.holds(entry["address"]):
                        entry["holder"] = name
                    if rival := record.conflicts.get(entry["address"]):
                        entry["conflict"] = rival


def _is_current(config: Config, address: str, name: str, candidates: dict[str, Record]) -> bool:
    """Whether a host's unchanged Lease is still accurate. The Lease may be stale, because it keeps claiming addresses
    after the host has died."""
    record = candidates[name]
    # A Lease without a beacon is left over from an earlier release. Its host has not run since.
    if not record.beacon:
        return False
    if name == config.node_name:
        return record.holds(address) == (address in virtual_addresses())
    is_missed = config.node_name in candidates and name in candidates[config.node_name].missed
    return not is_missed and all(
        each.claims.get(address, 0) <= record.claims.get(address, 0) for each in candidates.values()
    )


def lines(entries: list[VirtualAddress]) -> list[str]:
    def state(entry: VirtualAddress) -> str:
        return f"held by {entry['holder']}" if entry["holder"] else entry.get("waiting") or "no holder"

    return [f"address     {each['address'] or 'none'} for {each['for']} ({state(each)})" for each in entries]


def faults(entries: list[VirtualAddress]) -> Iterator[Finding]:
    for each in entries:
        what = f"{each['address']}, the address of {each['for']}"
        is_api = each["for"] == API
        flag = "--api-address" if is_api else "--load-balancer-pool"
        hosts = "master" if is_api else "node"
        log = "server" if is_api else "agent"
        fields = {"address": each["address"]}
        if "conflict" in each:
            message = f"the host with the hardware address {each['conflict']} uses {what}"
            hint = f"give that host another address, or change {flag}"
            yield ADDRESS_CONFLICT.finding(CLUSTER, message, hint, fields=fields)
        elif not each["holder"] and "waiting" not in each:
            hint = f"a {hosts} in its subnet must be working; see its {log}.log. {RENUMBERED_HINT}"
            yield ADDRESS_NOT_HELD.finding(CLUSTER, f"no host holds {what}", hint, fields=fields)
