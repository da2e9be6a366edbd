"""Goal: pods get a resolver that they can reach, and their text adds no lines to resolv.conf or the hosts file.
Method: host files as distributions write them."""

from pathlib import Path
from typing import Any

import pytest
from knarr.agent.host import resolv_conf
from knarr.agent.pods.podspec import NodeFacts, dns, hosts_file

STUB = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n"


def pod(**spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": "p", "namespace": "d"}, "spec": {"dnsPolicy": "Default", **spec}}


def node(resolv_conf: str) -> NodeFacts:
    return NodeFacts("i", "n", (), 1, Path(), Path(), cluster_dns=("10.96.0.10",), resolv_conf=resolv_conf)


def test_the_stub_of_systemd_resolved_is_replaced_by_its_servers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, upstreams, chosen = tmp_path / "host", tmp_path / "upstreams", tmp_path / "chosen"
    monkeypatch.setattr(resolv_conf, "HOST", host)
    monkeypatch.setattr(resolv_conf, "RESOLVED_UPSTREAMS", upstreams)
    host.write_text(STUB)
    chosen.write_text(STUB)
    assert resolv_conf.read_resolv_conf(host) == STUB
    upstreams.write_text("nameserver 192.0.2.1\n")
    assert resolv_conf.read_resolv_conf(host) == "nameserver 192.0.2.1\n"
    assert resolv_conf.read_resolv_conf(chosen) == STUB


@pytest.mark.parametrize("text", [STUB, "nameserver ::1\nnameserver fe80::1%eth0\n", ""])
def test_the_cluster_dns_replaces_servers_that_pods_cannot_reach(text: str) -> None:
    assert dns(pod(), node(text))[:2] == (("10.96.0.10",), ())


def test_a_pod_in_the_host_network_keeps_a_loopback_server() -> None:
    assert dns(pod(hostNetwork=True), node(STUB))[0] == ("127.0.0.53",)


def test_all_option_lines_count() -> None:
    text = "nameserver 192.0.2.1\nsearch a.example. .\noptions ndots:1 edns0\noptions ndots:2\n"
    assert dns(pod(), node(text)) == (("192.0.2.1",), ("a.example",), ("edns0", "ndots:2"))


def test_text_from_a_pod_stays_one_word() -> None:
    options = [{"name": "a", "value": "1\nnameserver 192.0.2.9"}]
    assert dns(pod(dnsConfig={"options": options}), node(""))[2] == ("a:1_nameserver_192.0.2.9",)
    subject = pod(hostnameOverride="a\n10.0.0.1 b", hostAliases=[{"ip": "10.0.0.2", "hostnames": ["c\n#d"]}])
    lines = hosts_file(subject, ("10.0.0.3",), "cluster.local", "").splitlines()
    assert [line for line in lines if line.startswith("10.")] == ["10.0.0.3\ta_10.0.0.1_b", "10.0.0.2\tc__d"]
