"""Goal: the flags take both families or say why not, and a later start, join or restore keeps what it must.
Method: settings are resolved and saved; no process runs."""

import json
from ipaddress import IPv6Network
from types import SimpleNamespace

import pytest
from knarr.checks import ipv6
from knarr.cluster import address, startup
from knarr.cluster.backup.snapshot_file import KEYS
from knarr.cluster.config import resolve_config
from knarr.cluster.hosts.join_ipv6 import check_ipv6
from knarr.cluster.hosts.join_request import inherit_settings
from knarr.cluster.hosts.restore import restored_settings
from knarr.cluster.refusal import Refusal
from knarr.settings.setting import visible_flags

DETECT_ADDRESS = "knarr.network.linux.ipv6.detect_address"
HOST = {"node_name": "a", "node_ip": "192.0.2.1", "runtime": "hollow"}
IPV4 = {"cluster_cidr": "10.244.0.0/16", "service_cidr": "10.96.0.0/16"}
BOTH = {"cluster_cidr": "10.244.0.0/16,fd00:1::/56", "service_cidr": "10.96.0.0/16,fd00:2::/112"}


def pods(text):
    return BOTH | {"cluster_cidr": f"10.244.0.0/16,{text}"}


def services(text):
    return BOTH | {"service_cidr": f"10.96.0.0/16,{text}"}


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Starts the host, and returns its settings. `start.said` has the warnings."""
    monkeypatch.setattr(address, "is_local", lambda _: True)
    monkeypatch.setattr(DETECT_ADDRESS, lambda _: "")

    def run(**flags):
        run.said = []
        config = startup.configure(startup.RequestedSettings(str(tmp_path), HOST | flags, {}), run.said.append)
        config.save()
        config.paths.store.mkdir(exist_ok=True)
        return config

    return run


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"cluster_cidr": "fd00:1::/56"}, "--cluster-cidr fd00:1::/56 is IPv6 alone"),
        ({"service_cidr": "fd00:2::/112,10.96.0.0/16"}, "IPv4 must be first"),
        ({"node_ip": "fd00::1,192.0.2.1"}, "IPv4 must be first"),
        (pods("10.245.0.0/16"), "not one value for IPv4 and one for IPv6"),
        (pods(""), "not one value"),
        (pods("fd00:1::/56,fd00:3::/56"), "not one value"),
        ({"cluster_cidr": BOTH["cluster_cidr"]}, "--service-cidr has none"),
        (BOTH | {"cluster_cidr": "10.244.0.0/16"}, "--cluster-cidr has none"),
        (pods("fd00:1::1/56"), "has host bits set"),
        (pods("fe80::/56"), "is link-local"),
        (pods("fd00::%eth0/56"), "cannot be routed"),
        (pods("ff00::/56"), "is multicast"),
        (services("::ffff:10.0.0.0/112"), "is IPv4-mapped"),
        (services("::/112"), "is reserved"),
        (pods("fd00:1::/65"), "too small for nodes that get a /64"),
        (pods("fd00::/47"), "too large for nodes that get a /64"),
        (services("fd00:2::/63"), "is too large"),
        (services("fd00:2::/125"), "is too small"),
        (services("fd00:1::/112"), "overlap"),
        (BOTH | {"node_cidr_mask_size_ipv6": 125}, "is out of range"),
        ({"node_cidr_mask_size_ipv6": 64}, "has no effect without an IPv6 range"),
        ({"node_cidr_mask_size_ipv4": 25, "node_cidr_mask_size": 26}, "differ"),
        ({"node_cidr_mask_size_ipv4": 29}, "--node-cidr-mask-size-ipv4 29 does not fit"),
        (BOTH | {"node_ip": "192.0.2.1,fd00:1::5"}, "contains this node's own address"),
        (BOTH | {"node_ip": "2001:db8::1"}, "--node-ip 2001:db8::1 is IPv6 alone"),
        ({"node_ip": "192.0.2.1,fe80::1"}, "is link-local"),
        ({"routed_cidr": ("fd00:1::",)}, "is not a range"),
    ],
)
def test_an_unusable_value_is_refused(tmp_path, given, message):
    with pytest.raises(Refusal, match=message):
        resolve_config(str(tmp_path), HOST | given)


def test_the_halves_are_saved_apart_so_that_earlier_releases_read_ipv4(start):
    config = start(**pods(" FD00:01:0::/56"), node_ip="192.0.2.1,2001:DB8::1", node_cidr_mask_size_ipv4=25)
    saved = json.loads(config.paths.config.read_text())
    assert saved.items() >= (IPV4 | {"node_ip": "192.0.2.1", "node_cidr_mask_size": 25}).items()
    flags = visible_flags(config)
    assert (flags["cluster-cidr"], flags["node-ip"]) == (BOTH["cluster_cidr"], "192.0.2.1,2001:db8::1")
    assert start(node_cidr_mask_size=26).node_prefix == 26


def test_later_starts_may_add_repeat_or_omit_the_ranges_but_not_change_them(start):
    first = start()
    added = start(**BOTH, node_cidr_mask_size_ipv6=70)
    assert added.differing_flags(first) == ["--cluster-cidr", "--node-cidr-mask-size-ipv6", "--service-cidr"]
    assert added.previous_service_cidr is None
    assert start() == start(**BOTH) == added and not start.said
    for changed in (pods("fd00:3::/56"), services("fd00:3::/112"), {"node_cidr_mask_size_ipv6": 64}):
        with pytest.raises(Refusal, match="cannot change"):
            start(**changed)
    assert start(cluster_cidr=IPV4["cluster_cidr"]) == first
    assert "the cluster keeps its own" in start.said[0]


@pytest.mark.parametrize(
    ("saved", "given", "expected"),
    [
        (IPV4, {}, ""),
        (IPV4 | {"ipv6_cluster_cidr": "fd00:7::/56", "ipv6_service_cidr": "fd00:8::/112"}, {}, "fd00:7::/56"),
        (IPV4 | {"ipv6_cluster_cidr": "", "ipv6_service_cidr": ""}, BOTH, "fd00:1::/56"),
    ],
)
def test_a_restore_takes_the_ranges_of_its_flags_or_else_of_the_snapshot(start, saved, given, expected):
    contents = SimpleNamespace(about={"settings": saved}, cluster_id="c", files=dict.fromkeys(KEYS, b""))
    config, _ = restored_settings(start(**BOTH).data_dir, contents, given)
    assert config.ipv6_cluster_cidr == expected


@pytest.mark.parametrize("is_new", [True, False])
@pytest.mark.parametrize(("own", "count"), [("2003::7", 1), ("fd00:9::7", 0)])
def test_a_public_address_is_named_when_a_start_adds_ipv6(start, monkeypatch, is_new, own, count):
    monkeypatch.setattr(DETECT_ADDRESS, lambda _: own)
    if not is_new:
        start()
        assert not start.said
    start(**BOTH)
    assert sum(f"open on the public address {own}" in each for each in start.said) == count
    start(**BOTH)
    assert not start.said


def test_a_public_address_is_named_when_a_host_joins_a_cluster_with_ipv6(tmp_path, monkeypatch):
    monkeypatch.setattr(DETECT_ADDRESS, lambda _: "2003::7")
    monkeypatch.setattr("knarr.checks.ipv6.check_ranges", lambda *_: [])
    joining = resolve_config(str(tmp_path), HOST | {"runtime": "cri", "join": "192.0.2.9:6443"})
    said = []
    check_ipv6(joining, joining, {"settings": {}, "ipv6": {}}, said.append)
    assert not said
    check_ipv6(joining, joining, {"settings": {}, "ipv6": {"pods": ["fd00:1::/56"]}}, said.append)
    assert "open on the public address 2003::7" in said[0]


def test_a_joining_host_may_repeat_the_ranges_in_effect_and_no_others(tmp_path):
    def join(given, ranges):
        own = resolve_config(str(tmp_path), HOST | given | {"join": "192.0.2.9:6443"})
        settings = inherit_settings(IPV4 | {"ipv6_cluster_cidr": "", "ipv6_service_cidr": ""}, given)
        check_ipv6(own, resolve_config(str(tmp_path), HOST | settings), {"settings": settings, "ipv6": ranges}, print)

    in_effect = {"pods": ["fd00:1::/56"], "services": ["fd00:2::/112"], "nodePrefix": 64}
    join(BOTH, in_effect)
    join({}, in_effect)
    for given, ranges, message in (
        (pods("fd00:3::/56"), in_effect, "the cluster's pods have fd00:1::/56, not fd00:3::/56"),
        ({"node_cidr_mask_size_ipv6": 80}, in_effect, "get a /64 each"),
        (BOTH, {}, "the cluster has none"),
    ):
        with pytest.raises(Refusal, match=message):
            join(given, ranges)


def test_a_host_without_ipv6_may_join_and_is_told_but_cannot_found_the_cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(ipv6, "why_unsupported", lambda *_: "no kernel")
    real, said = HOST | {"runtime": "cri"}, []
    joining = resolve_config(str(tmp_path), real | {"join": "192.0.2.9:6443"})
    check_ipv6(joining, joining, {"settings": {}, "ipv6": {"pods": ["fd00:1::/56"]}}, said.append)
    assert said[0].startswith("warning: the cluster has IPv6, but this host's pods get only IPv4: no kernel")
    (result,) = ipv6.check_settings(resolve_config(str(tmp_path), real | BOTH), None)
    assert result[:2] == ("error", "this host cannot have IPv6: no kernel")


@pytest.mark.parametrize(
    ("table", "rules", "fix"),
    [
        ("inet firewalld", "ip saddr 10.244.0.0/16 goto filter_IN_trusted", "--add-source=fd00:1::/56"),
        ("inet firewalld", "ip6 saddr fd00::/16 goto filter_IN_trusted", ""),
        ("inet own", "chain in {\n hook input priority 0; policy drop\n\t}", "own in ip6 saddr fd00:1::/56 accept"),
        ("inet own", "chain in {\n hook input priority 0; policy drop\nip6 saddr fd00:1::/56 accept\n\t}", ""),
        ("ip6 filter", "chain FORWARD {\n hook forward priority 0; policy drop\n\t}", ""),
    ],
)
def test_a_firewall_that_only_knows_the_ipv4_range_is_named(table, rules, fix):
    results = list(ipv6.check_table(ipv6.Ipv6Ranges((IPv6Network("fd00:1::/56"),)), table, rules))
    assert [fix in each.fix for each in results] == [True] * bool(fix)
