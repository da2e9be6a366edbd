"""Goal: a host moves only to an address that lasts, and notices every jump of its clock. Method: the watches with
made-up addresses and times."""

import dataclasses
import time
from pathlib import Path

import pytest
from knarr.checks import network
from knarr.cluster import address, startup
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import host_watch

A, B, C, LOOPBACK = "10.0.0.1", "10.0.0.2", "10.0.1.3", "127.0.0.1"


@pytest.fixture
def addresses(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Those of the host. The first has the default route."""
    own: list[str] = []
    monkeypatch.setattr(address, "is_local", lambda text: text in (*own, LOOPBACK))
    monkeypatch.setattr(address, "routed_address", lambda *_: own[0] if own else None)
    monkeypatch.setattr(address, "link_addresses", lambda: own)
    return own


@pytest.mark.parametrize(
    ("start", "detected", "phases", "moves"),
    [
        (A, True, [([B], 20), ([C], 20), ([A], 20)], [B, C, A]),
        (A, False, [([B], 60)], []),
        (A, True, [([], 60), ([A], 20)], []),
        (A, True, [([B], 6), ([A], 2), ([B], 6), ([A], 20)], []),
        (A, True, [([B, A], 60)], []),
        (A, True, [([C], 20), ([A, C], 60)], [C, A]),
        (LOOPBACK, True, [([], 20), ([A], 20), ([], 60)], [A]),
        (LOOPBACK, False, [([A], 60)], []),
    ],
)
def test_a_host_moves_only_to_an_address_that_lasts(
    addresses: list[str], tmp_path: Path, start: str, detected: bool, phases: list, moves: list[str]
) -> None:
    config = Config(str(tmp_path), "n", start, node_ip_detected=detected)
    watch, now, moved = host_watch.AddressWatch(), 0, []
    for addresses[:], seconds in phases:
        for _ in range(seconds):
            now += 1
            if new := watch.new_address(config, now):
                config = dataclasses.replace(config, node_ip=new)
                moved.append(new)
    assert moved == moves


def test_a_host_that_joined_on_a_vpn_waits_for_it(
    addresses: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(address, "is_on_vpn", lambda text: text in (A, B))
    addresses[:] = [C, A]
    joined = Config(str(tmp_path), "n", A, role="node", join="10.0.0.9:6443", node_ip_detected=True)
    config = startup.with_current_address(joined, print)
    addresses[:] = [C]
    watch = host_watch.AddressWatch()
    assert not any(watch.new_address(config, now) for now in range(60))
    with pytest.raises(Refusal, match="its VPN is down"):
        startup.with_current_address(config, print)
    addresses[:] = [B, C]
    assert startup.detected_address(config) == B


@pytest.mark.parametrize(("own", "chosen", "warns"), [([], LOOPBACK, True), ([A], A, False), ([A, C], A, True)])
def test_without_a_default_route_an_unclear_choice_gets_a_warning(
    addresses: list[str], monkeypatch: pytest.MonkeyPatch, own: list[str], chosen: str, warns: bool
) -> None:
    addresses[:] = own
    monkeypatch.setattr(address, "routed_address", lambda *_: None)
    assert address.default_node_ip() == chosen
    results = network.check_node_address(Config("/d", "n", chosen, node_ip_detected=True), None)
    assert ["--node-ip" in each.fix for each in results] == [True] * warns


def test_each_jump_is_reported_once_and_small_steps_add_up(monkeypatch: pytest.MonkeyPatch) -> None:
    wall = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: 5.0)
    monkeypatch.setattr(time, "time", lambda: wall[0])
    watch, jumps = host_watch.ClockWatch(), []
    for wall[0] in (40, 80, 80, -1e8, -1e8):
        jumps.append(watch.jump_seconds())
    assert jumps == [0, 80, 0, -1e8 - 80, 0]
