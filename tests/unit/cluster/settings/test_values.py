"""Goal: each wrong setting is refused with its flag, and its nearest right value is accepted. Method: a table of
values for `validate`, and real directories for the settings that name one."""

import json
import os
import re
from dataclasses import replace

import pytest
from knarr import _core
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import (
    admission,
    audit,
    backup_s3_settings,
    backup_settings,
    security,
    store_settings,
    synced,
    token_issuer,
    volume_backup_settings,
)
from knarr.cluster.settings.validation import validate

BASE = Config("/nonexistent", "m1", "192.0.2.1")
ETCD = {"store": "etcd://127.0.0.1:2379,[::1]:2379,localhost:1"}
TLS = {"store": "etcd://e1:2379", "store_ca": "/ca"}
LONG = ".".join(["a" * 60] * 5)


def refusal(check, *arguments):
    try:
        check(*arguments)
    except Refusal as error:
        return error.message
    return ""


@pytest.fixture
def config(tmp_path):
    (tmp_path / "data").mkdir()
    return replace(BASE, data_dir=str(tmp_path / "data"))


@pytest.mark.parametrize(
    ("field", "right", "wrong"),
    [
        ("node_name", ["a.b-c"], ["A", LONG]),
        ("node_ip", ["::1"], ["0.0.0.0", "224.0.0.1", "240.0.0.1", "host"]),
        ("port", [1, 65533], [0, 65534]),
        ("node_monitor_grace_period", [12], [11]),
        ("node_lease_interval", [10, 60], [0, 9, 61]),
        ("max_pods", [0], [-1, 1 << 31]),
        ("pod_max_pids", [1 << 22], [-2, (1 << 22) + 1]),
        ("max_container_restart_period", [1], [0, 301]),
        ("snapshot_retention", [1], [0]),
        ("snapshot_schedule_cron", ["none", "@every 6h"], ["0 0 30 2 *", "TZ=UTC 0 0 * * *", "often"]),
        ("snapshot_dir", ["/nonexistent/backups"], ["/nonexistent/pki/a"]),
        ("volume_backup_retention", [1], [0]),
        ("volume_backup_schedule_cron", ["none"], ["often"]),
        ("volume_bin_retention", ["0", "3650d"], ["3651d", "long"]),
        ("store_quota", ["16Mi"], ["15Mi"]),
        ("logs_max_size", ["16Mi"], ["15Mi"]),
        ("logs_max_age", ["1m"], ["59s", "long"]),
        ("history_keep", ["1m", "365d"], ["0", "long"]),
        ("history_size", ["16Mi"], ["0", "500"]),
        ("logs_forward", [], [tuple(f"forward://logs:{port}" for port in range(1, 10))]),
        ("tls_san", [("*.Example.com", "::1")], [("a_b",), (LONG,)]),
        ("cluster_domain", ["Example.COM."], ["a_b", "a.1", "a" * 64, LONG[:240]]),
        ("service_node_port_range", ["1 - 65535"], ["2-1", "0-1", "1"]),
        ("control_plane_endpoint", ["API.example.com:1"], ["a_b:1", "a:b", "a:0"]),
        ("service_account_jwks_uri", ["https://a/keys"], ["http://a"]),
        ("service_cidr", ["10.96.0.0/28", "11.0.0.0/8"], ["10.96.0.0/29", "12.0.0.0/7", "10.96.0.1/16"]),
        ("service_cidr", [], ["10.244.1.0/24", "192.0.2.0/24"]),
        ("cluster_cidr", ["10.1.0.0/28", "11.0.0.0/8"], ["10.1.0.0/29", "12.0.0.0/7", "192.0.2.0/24"]),
        ("node_cidr_mask_size", [16, 28], [15, 29]),
        ("cri", ["unix:///a", "/a"], ["tcp://a"]),
        ("docker", [], ["/a"]),
        ("pod_routing", ["vxlan"], ["bgp"]),
        ("audit_log_maxage", [36_500], [-1]),
        ("api_address", ["192.0.2.200"], ["::1", "127.0.0.2", "224.0.0.1", "0.0.0.0", "240.0.0.1", "169.254.0.1"]),
        ("load_balancer_pool", [("192.0.2.8/30",)], [("10.96.0.5",), ("10.244.0.5",), ("a",)]),
        ("dns_stub_domains", [("a=[::1]:53",)], [("a=192.0.2.53:0",), ("a=10.96.0.10",)]),
        ("system_reserved", [("cpu=5m",)], [("memory=5m",), ("cpu=1", "cpu=2"), ("cpu",), ("gpu=1",)]),
    ],
)
def test_a_single_value(field, right, wrong):
    for value in right:
        assert not refusal(validate, replace(BASE, **{field: value})), value
    for value in wrong:
        message = refusal(validate, replace(BASE, **{field: value}))
        assert f"--{field.replace('_', '-')} " in message and "mask" not in message.replace(field.replace("_", "-"), "")


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"service_cidr": "fd00::/108"}, "--service-cidr fd00::/108 is IPv6 alone"),
        ({"service_cidr": "fd00::/108", "cluster_cidr": "fd01::/56"}, "--cluster-cidr fd01::/56 is IPv6 alone"),
        ({"cluster_cidr": "11.0.0.0/8", "node_cidr_mask_size": 25}, "does not fit"),
        ({"api_address": "192.0.2.9", "load_balancer_pool": ("192.0.2.8/30",)}, "contains --api-address"),
        ({"role": "node", "store_quota": "1Gi"}, "is for masters"),
        ({"node_lease_interval": 60, "node_monitor_grace_period": 99}, "99 is too short for --node-lease-interval 60"),
        ({"node_lease_interval": 60, "node_monitor_grace_period": 100}, "^$"),
        ({"snapshot_s3_region": "a b"}, "not the name of a region"),
        ({"snapshot_dir": "ftp://a"}, "ftp://"),
        (ETCD, "^$"),
        (TLS | {"store_cert": "/a", "store_key": "/b"}, "^$"),
        ({"store_key": "/b"}, "--store-key needs --store"),
        ({"store": "127.0.0.1:2379"}, "is not an etcd"),
        ({"store": "etcd://localhost:1,localhost"}, "is not an etcd"),
        ({"store": "etcd://localhost:65536"}, "is not an etcd"),
        (ETCD | {"store_prefix": "knarr"}, "is not a prefix"),
        (TLS | {"store_cert": "/a"}, "belong together"),
        (ETCD | {"store_cert": "/a", "store_key": "/b"}, "needs --store-ca"),
        ({"store": "etcd://localhost:1,e1:2379"}, "without TLS"),
        ({"store": "etcd://192.0.2.5:2379"}, "without TLS"),
    ],
)
def test_a_combination(settings, said):
    assert re.search(said, refusal(validate, replace(BASE, **settings)))


@pytest.mark.parametrize(
    ("known", "store", "said"),
    [
        ({"store": ""}, "etcd://a:1", "keeps its data there"),
        ({"store": "etcd://a:1"}, "", "keeps its data in etcd"),
        ({"store": "etcd://a:1"}, "etcd://b:1", "^$"),
        ({"store": "etcd://a:1"}, None, "^$"),
        ({"role": "node"}, "etcd://a:1", "^$"),
        ({}, "etcd://a:1", "^$"),
    ],
)
def test_the_kind_of_store_cannot_change(known, store, said):
    assert re.search(said, refusal(store_settings.refuse_store_change, "/data", known, {"store": store}))


def test_an_etcd_is_tried_by_masters_and_passed_on_to_new_ones(config, tmp_path, monkeypatch):
    class Store:
        @staticmethod
        def check(connection):
            raise OSError(f"{connection['members']} {connection['tls']} {connection['cluster']!r}")

    monkeypatch.setattr(_core, "Store", Store)
    monkeypatch.setattr(store_settings, "run_in_child", lambda work, _: work())
    assert not refusal(store_settings.check_etcd, config) and store_settings.settings_for_joining(config) == {}
    config = replace(config, store="etcd://a:1,b:1", store_cluster="id")
    assert not refusal(store_settings.check_etcd, replace(config, role="node"))
    assert refusal(store_settings.check_etcd, config) == "['a:1', 'b:1'] None ''"
    config.paths.pki.mkdir()
    monkeypatch.chdir(tmp_path)
    for name in ("ca", "crt", "key"):
        (tmp_path / name).touch()
    with_tls = replace(config, store_ca="ca", store_cert="crt", store_key="key")
    assert refusal(store_settings.check_etcd, with_tls) == "['a:1', 'b:1'] ('ca', ('crt', 'key')) 'id'"
    (tmp_path / "ca").write_text("PEM")
    assert store_settings.settings_for_joining(replace(config, store_ca=f"{tmp_path}/ca")) == {
        "settings": {"store": config.store, "store_prefix": "/knarr", "store_cluster": "id"},
        "files": {"store_ca": "PEM"},
    }


@pytest.mark.parametrize(
    ("name", "said"),
    [("disk", "^$"), ("data/volumes", "^$"), ("data/a", "in the data directory"), ("none", "is not a directory")],
)
def test_only_a_new_volumes_dir_is_checked(config, tmp_path, monkeypatch, name, said):
    (tmp_path / "disk").mkdir()
    config = replace(config, volumes_dir=str(tmp_path / name))
    assert re.search(said, refusal(validate, config))
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert ("cannot be written" in refusal(validate, config)) == (name == "disk")
    config.save()
    assert not refusal(validate, config)


@pytest.mark.parametrize(
    ("field", "name", "said"),
    [
        ("volume_backup_dir", "new", "^$"),
        ("volume_backup_dir", ".", "^$"),
        ("volume_backup_dir", "data/a", "in the data directory"),
        ("volume_backup_dir", "good", "is not a directory"),
        ("volume_backup_dir", "none/new", "does not exist"),
        ("volume_backup_password_file", "good", "^$"),
        ("volume_backup_password_file", "none", "cannot be read"),
        *(("volume_backup_password_file", name, "has no password") for name in ("blank", "zero", "binary")),
    ],
)
def test_only_new_settings_of_volume_backups_are_checked(config, tmp_path, field, name, said):
    for file, content in {"good": b"secret\n", "blank": b" \n", "zero": b"a\0", "binary": b"\xff"}.items():
        (tmp_path / file).write_bytes(content)
    values = {field: str(tmp_path / name)}
    assert re.search(said, refusal(volume_backup_settings.check_changes, replace(config, **values), {}))
    assert not refusal(volume_backup_settings.check_changes, replace(config, **values), values)


@pytest.mark.parametrize(
    ("field", "module"), [("snapshot_dir", backup_settings), ("volume_backup_dir", volume_backup_settings)]
)
def test_only_new_settings_of_a_bucket_need_the_library_and_keys(monkeypatch, field, module):
    def require_library():
        raise Refusal("no library")

    saved = {field: "s3://bucket", "snapshot_s3_credentials": "/nonexistent"}
    config = replace(BASE, **saved)
    monkeypatch.setattr(backup_s3_settings, "require_library", lambda: None)
    assert not refusal(module.check_changes, config, saved)
    for change in ({field: "s3://other"}, {"snapshot_s3_region": "eu"}):
        assert "cannot be read" in refusal(module.check_changes, config, saved | change)
    assert "name of a bucket" in refusal(module.check_changes, replace(config, **{field: "s3://"}), saved)
    monkeypatch.setattr(backup_s3_settings, "require_library", require_library)
    assert refusal(module.check_changes, config, {}) == "no library"


def test_the_options_of_the_audit_log(config):
    assert audit.options(config) is None
    files = (json.dumps(["audit_policy_file", "/policy", "{}"]),)
    config = replace(config, audit_policy_file="/policy", security_files=files)
    assert "{}" in repr(audit.options(config)) and "LogFile" not in repr(audit.options(config))
    logged = audit.options(replace(config, audit_log_path="/audit.log", audit_log_maxsize=0))
    assert "/audit.log" in repr(logged) and str(100 << 20) in repr(logged)


def test_changes_of_security_files_and_manifests_are_noticed(config, tmp_path):
    def write(directory):
        settings = {"apiVersion": version, "kind": plugin.configuration_kind, admission.DIRECTORY: str(directory)}
        plugins = [{"name": name, "configuration": settings}]
        file.write_text(json.dumps({"apiVersion": version, "kind": "AdmissionConfiguration", "plugins": plugins}))

    name, plugin = next(iter(admission.PLUGINS.items()))
    version = "apiserver.config.k8s.io/v1"
    file = tmp_path / "admission.json"
    (manifests := tmp_path / "manifests").mkdir()
    write(manifests)
    started = security.load_security_files(replace(config, admission_control_config_file=str(file)), print)
    assert admission.manifest_directories(started) == [str(manifests)] and not security.changed_files(started)
    before = security.host_fingerprints(started)
    (manifests / "a.yaml").write_text("a: b")
    assert len(security.differing_keys(before, security.host_fingerprints(started))) == 1
    write(tmp_path)
    assert "has changed; restart" in security.changed_files(started)[0]
    assert started.differing_flags(security.load_security_files(started, print)) == ["--admission-control-config-file"]
    assert started.differing_flags(replace(started, port=1)) == ["--port"]
    for wrong in (".", tmp_path / "none"):
        write(wrong)
        assert "would not start again" in security.changed_files(started)[0]
    file.unlink()
    assert not security.changed_files(started)


def test_only_the_order_of_issuers_counts_and_the_audiences_follow_them():
    def differs(key):
        return security.fingerprints({key: ["a", "b"]}) != security.fingerprints({key: ["b", "a"]})

    assert differs("service-account-issuer") and not differs("api-audiences")
    config = replace(BASE, service_account_issuer=("https://a",))
    assert token_issuer.audiences(config) == ("https://a", token_issuer.BUILT_IN)
    assert token_issuer.audiences(replace(config, api_audiences=("b",)))[0] == "b"


def test_the_later_change_of_a_synced_setting_is_kept(config):
    future = 1 << 50
    newer = replace(config, disable=("dns",), changed_at=(f"disable={future}",))
    synced.save_copy(config)
    assert not config.paths.synced_settings.exists()
    synced.save_copy(newer)
    older = synced.mark_changed(replace(config, disable=("metrics",)), ["disable"])
    synced.save_copy(older)
    assert synced.current_shared(older)["disable"] == ["dns"]
    assert synced.mark_changed(newer, ["disable"]).changed_at == (f"disable={future + 1}",)
    assert synced.fingerprint(config) == "" != synced.fingerprint(newer) != synced.fingerprint(older)
    assert synced.agent_values(older) == synced.agent_values(config) != synced.agent_values(newer)
    values = {"disable": [1], "api_address": 1, "load_balancer_pool": "a", "later": 1, "volume_bin_retention": "1d"}
    decoded = synced.decode(json.dumps({name: {"time": 1, "value": value} for name, value in values.items()}))
    assert list(decoded) == ["later", "volume_bin_retention"]
