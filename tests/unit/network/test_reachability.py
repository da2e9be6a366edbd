"""Goal: a node reports a lasting fault of the pods' path once, and nothing else; `status` and `why` show it.

Method: rounds with given answers to the probes, and a fake API.
"""

from collections import Counter
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network
from itertools import dropwhile
from operator import not_
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.client import ApiError
from knarr.conventions import node_reports
from knarr.conventions.node_faults import pod_traffic_problem
from knarr.diagnosis.inquiry import Inquiry
from knarr.diagnosis.nodes import check_node
from knarr.network.pod_routes import probes, reachability
from knarr.network.pod_routes.probes import Answers, Target
from knarr.network.pod_routes.reachability import PEERS_MAX, ROUNDS, SILENT_ROUNDS, Fault, ProbeTargets, Reachability
from knarr.network.pod_routes.routes import LocalNode, Peer

TARGET = Target("b", "192.0.2.2", "10.244.1.1", 1450, is_tunneled=True)
GOOD, SILENT, BLOCKED = Answers(large=True), Answers(large=False), Answers(large=False, host=True, agent=True)


def node(name: str, ready: str = "True", report: Sequence[node_reports.Fields] = ()) -> dict[str, Any]:
    text = node_reports.encode(node_reports.Report("PodsUnreachable", fields) for fields in report)
    annotations = {node_reports.KEY: text} if text else {}
    metadata = {"name": name, "annotations": annotations}
    status = {"conditions": [{"type": "Ready", "status": ready}]}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}


@pytest.mark.parametrize(
    ("rounds", "peer", "reports"),
    [
        ([BLOCKED] * (ROUNDS + 5) + [GOOD] * 2, node("b"), ["UDP port 4789", ""]),
        (([BLOCKED] * (ROUNDS - 1) + [GOOD]) * 3, node("b"), []),
        ([BLOCKED._replace(small=True)] * ROUNDS, node("b"), ["packets of 1450 bytes"]),
        ([SILENT] * (SILENT_ROUNDS - 1), node("b"), []),
        ([SILENT] * SILENT_ROUNDS, node("b"), ["192.0.2.2 does not answer"]),
        ([BLOCKED._replace(tcp=True)] * 20, node("b"), []),  # It ignores pings.
        ([BLOCKED._replace(agent=False)] * 20, node("b"), []),  # `knarr down`
        ([SILENT] * 20, node("b", "Unknown"), []),
        ([BLOCKED] * 20, node("b", "False"), []),
        ([SILENT] * 20, ApiError(503, "ServiceUnavailable", "no leader"), []),
    ],
)
async def test_only_a_lasting_fault_of_a_ready_peer_is_reported(
    monkeypatch: pytest.MonkeyPatch, rounds: list[Answers], peer: object, reports: list[str]
) -> None:
    monkeypatch.setattr(probes, "probe", AsyncMock(side_effect=[{TARGET: each} for each in rounds]))
    client, reported = Mock(get=AsyncMock(side_effect=[peer] * len(rounds))), list[Any]()
    check = Reachability(client, AsyncMock(return_value=ProbeTargets("10.244.0.1", [TARGET])), reported.append)
    for _ in rounds:
        await check.step()
    messages = [" ".join(pod_traffic_problem(node("a", report=each)) or ()) for each in reported]
    for message, part in zip(dropwhile(not_, messages), reports, strict=True):
        assert part in message if part else not message
    assert client.get.call_count <= sum(each != GOOD for each in rounds)


def test_each_node_probes_a_few_and_is_probed_by_a_few() -> None:
    ranges = (IPv4Network("10.244.0.0/24"),)
    here = LocalNode(IPv4Address("192.0.2.1"), ranges, IPv4Network("192.0.2.0/24"), 1500)
    peers = [Peer(f"n{n}", IPv4Address("192.0.2.2") + n, ranges) for n in range(50)]
    plans = [
        reachability.choose_probe_targets(own.name, here, (each for each in peers if each != own)) for own in peers
    ]
    probed = Counter(target.name for plan in plans for target in plan.targets)
    assert probed == {each.name: PEERS_MAX for each in peers}


REPORT = reachability.describe({TARGET._replace(is_tunneled=False): Fault.PATH})


async def test_why_shows_the_report() -> None:
    verdict = await check_node(Inquiry(AsyncMock(), Mock(), 0.0, Mock(), False), node("a", report=REPORT))
    (cause,) = verdict.causes
    assert (cause.severity, cause.reason) == ("error", "PodsUnreachable") and "--pod-routing vxlan" in cause.hint
