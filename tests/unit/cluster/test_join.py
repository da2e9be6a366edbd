"""Goal: invalid flags are refused with one clear line before anything is sent or written, and valid ones are parsed
correctly. Method: the functions that parse flags, with given texts."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
from knarr.client.errors import error_from_status
from knarr.cluster.config import load, resolve_config
from knarr.cluster.hosts import tokens
from knarr.cluster.hosts.join import join, parse_server_url
from knarr.cluster.hosts.join_request import check_clock, request_join
from knarr.cluster.pki import host_certificates
from knarr.cluster.refusal import Refusal
from knarr.settings import registration

TOKEN, HASH = "abcdef.0123456789abcdef", "sha256:" + "0" * 64


def test_labels_and_taints_are_read_as_kubelet_reads_them() -> None:
    assert registration.parse_labels(["disk=ssd", "example.com/rack=", "node.kubernetes.io/instance-type=m"]) == {
        "disk": "ssd",
        "example.com/rack": "",
        "node.kubernetes.io/instance-type": "m",
    }
    assert registration.parse_taints(["gpu=yes:NoSchedule", "spot:NoExecute"]) == [
        {"key": "gpu", "effect": "NoSchedule", "value": "yes"},
        {"key": "spot", "effect": "NoExecute"},
    ]


@pytest.mark.parametrize("text", ["disk", "=ssd", "disk=s s", "node-role.kubernetes.io/master=", "a/b/c=d"])
def test_a_label_that_cannot_be_is_refused(text: str) -> None:
    with pytest.raises(Refusal, match="--labels"):
        registration.parse_labels([text])


@pytest.mark.parametrize("text", ["gpu", "gpu=yes", "gpu=yes:Never", ":NoSchedule"])
def test_a_taint_that_cannot_be_is_refused(text: str) -> None:
    with pytest.raises(Refusal, match="--taints"):
        registration.parse_taints([text])


def test_a_duration_is_read_as_go_writes_it() -> None:
    assert [tokens.parse_ttl(text) for text in ("24h", "1h30m", "90s", "0")] == [86400, 5400, 90, 0]
    for text in ("", "24", "h", "1h 30m", "-1h"):
        with pytest.raises(Refusal, match="--ttl"):
            tokens.parse_ttl(text)


def test_a_server_is_an_address_with_a_port_or_without() -> None:
    assert parse_server_url("https://10.0.0.1:7443") == "https://10.0.0.1:7443"
    assert parse_server_url("10.0.0.1") == "https://10.0.0.1:6443"
    assert parse_server_url("https://api.example/") == "https://api.example:6443"
    for text in ("", "http://10.0.0.1", "https://", "https://a:b", "https://a/path"):
        with pytest.raises(Refusal, match="--server"):
            parse_server_url(text)


@pytest.mark.parametrize(("seconds", "how"), [(-120, "ahead of"), (120, "behind")])
def test_a_clock_that_is_off_is_named(seconds: int, how: str) -> None:
    with pytest.raises(Refusal, match=f"clock is 1[12][0-9] s {how} the master's"):
        check_clock(datetime.now(UTC) + timedelta(seconds=seconds))
    check_clock(datetime.now(UTC))


def test_what_stands_before_all_masters_is_named_everywhere(tmp_path: Path) -> None:
    """The endpoint is in their certificates, in the addresses that hosts join with, and in the kubeconfig for other
    machines."""
    file = tmp_path / "elsewhere.conf"
    given = {"node_name": "a", "node_ip": "127.0.0.1", "kubeconfig": str(file)}
    config = resolve_config(str(tmp_path / "data"), given | {"control_plane_endpoint": "api.example:443"})
    host_certificates.ensure(config)
    names = next(leaf.names for leaf in host_certificates.master_certificate_specs(config) if leaf.file == "apiserver")
    assert "api.example" in names and config.external_url == "https://api.example:443"
    assert "server: https://api.example:443\n" in file.read_text()
    assert "server: https://127.0.0.1:6443\n" in config.paths.admin_kubeconfig.read_text()
    with pytest.raises(Refusal, match="--control-plane-endpoint"):
        resolve_config(str(tmp_path / "data"), given | {"control_plane_endpoint": "api.example"})


def test_a_data_directory_of_a_newer_knarr_is_refused_and_one_of_an_older_is_not(tmp_path: Path) -> None:
    config = tmp_path / "config.json"
    config.write_text('{"node_name": "a", "node_ip": "127.0.0.1"}')
    assert load(str(tmp_path)).master
    config.write_text('{"format": 2, "node_name": "a", "node_ip": "127.0.0.1"}')
    with pytest.raises(Refusal, match="newer version of knarr"):
        load(str(tmp_path))


@pytest.mark.parametrize(("token", "ca_hash", "said"), [("x", HASH, "--token"), (TOKEN, "sha256:0", "--ca-hash")])
def test_a_torn_command_is_refused_before_anybody_is_asked(tmp_path: Path, token: str, ca_hash: str, said: str) -> None:
    with pytest.raises(Refusal, match=said):
        join(str(tmp_path / "data"), "https://192.0.2.1:6443", token, ca_hash, False, {}, print)
    assert not (tmp_path / "data").exists()


def test_a_busy_cluster_is_asked_again_until_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    busy = error_from_status({"message": "no leader"}, 503)
    responses = [busy, error_from_status({"details": {"retryAfterSeconds": 2}}, 409), {"masters": []}, busy]
    monkeypatch.setattr("knarr.cluster.hosts.join_request.send", Mock(side_effect=responses))
    assert request_join("https://127.0.0.1:1", "", TOKEN, {}) == {"masters": []}
    monkeypatch.setattr("knarr.cluster.hosts.join_request.BUSY_SECONDS_MAX", 0)
    with pytest.raises(Refusal, match="waiting for the cluster to accept this host: no leader"):
        request_join("https://127.0.0.1:1", "", TOKEN, {})
