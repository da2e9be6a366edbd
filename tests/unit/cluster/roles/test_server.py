"""Goal: the server checks its host before it opens the store, loads its keys before it listens, and closes everything
however it ends. Method: its main loop step by step, with fakes of its parts."""

import dataclasses
import io
import os
import signal
import threading
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest
from knarr.apiserver.membership import PORT_ANNOTATION
from knarr.cluster.api import masters
from knarr.cluster.config import load
from knarr.cluster.pki.host_certificates import master_certificate_specs
from knarr.cluster.refusal import Refusal
from knarr.cluster.roles import api_address, ipv6_listener, master_node, metrics, server, service_range
from knarr.errors import OpenError, StatusError
from knarr.settings.registration import CONTROL_PLANE

from tests.unit.cluster.host_fakes import (
    ETCD,
    B,
    Objects,
    Overlay,
    member_of,
    new_master,
    new_node,
    refused,
    unusable,
    write_files,
)
from tests.unit.cluster.roles.threads import Stop, idle

CHECKS = ["check_etcd", "check_store", "prepare", "follow_log_level", "open"]
START = [
    "watch.start",
    "keys.catch_up",
    "settings.exchange",
    "server.gateway.announce",
    "server.start",
    "keys.start",
    "address.start",
    "ipv6.follow",
    "settings.start",
]
END = ["address.stop", "backups.stop", "keys.join", "settings.join", "server.stop", "watch.finish"]


@pytest.fixture
def parts(world, monkeypatch):
    """The server's parts, as one mock. `parts.serve` runs the server, and returns the names of its calls."""
    made = Mock(objects=Objects(), handlers={}, level=99, supervised=False)
    made.open.return_value = made.server = made.server
    made.server.local = made.objects
    made.server.store.standing = lambda: {"level": made.level}
    made.server.store.count_nodes = lambda: 1
    patch = monkeypatch.setattr
    classes = {"GroupWatch": "watch", "ApiAddress": "address", "BackupTimer": "backups", "ServerHandover": "handover"}
    classes |= {"Ipv6Listener": "ipv6", "UpgradeCountdown": "countdown"}
    classes |= {"key_followers.ServerKeyFollower": "keys", "settings_followers.ServerSettingsFollower": "settings"}
    for name, part in classes.items():
        patch(f"knarr.cluster.roles.server.{name}", lambda *_, part=part: getattr(made, part))
    patch(server, "ApiServer", SimpleNamespace(open=made.open))
    patch(server.store_settings, "check_etcd", made.check_etcd)
    patch(server.store_guard, "check", made.check_store)
    patch(server, "prepare", made.prepare)
    patch(server.log_level, "follow", made.follow_log_level)
    patch(server, "release_memory", made.release_memory)
    patch(server, "notify", SimpleNamespace(is_supervised=lambda: made.supervised, report_ready=made.ready))
    patch(server, "signal", Overlay(signal, signal=made.handlers.__setitem__))
    patch(server, "time", world.clock)

    def names():
        return [name for name, *_ in made.mock_calls]

    def serve(config, *steps):
        made.stop = Stop(*steps)
        patch(server, "threading", Overlay(threading, Event=lambda: made.stop))
        server.run(config)
        return names()

    made.serve, made.names = serve, names
    return made


@pytest.mark.parametrize(("supervised", "settings"), [(False, {}), (True, ETCD)])
def test_a_server_starts_and_stops_in_order(parts, tmp_path, supervised, settings):
    config = new_master(tmp_path, **settings)
    write_files(config.paths.run, {"log-level": b"debug"})
    parts.supervised = supervised
    parts.objects.stored["nodes", "a"] = {"metadata": {"name": "a"}}
    calls = parts.serve(config, idle, lambda: parts.handlers[signal.SIGTERM](0, None), pytest.fail)
    serving = ["countdown.advance", *["handover.listen"] * supervised, "ready", "backups.start"]
    serving += [
        "countdown.advance",
        "server.gateway.announce",
        "address.follow",
        "ipv6.follow",
        "release_memory",
    ]
    assert calls == [*CHECKS, *START, *serving, "watch.raise_if_refused", "keys.raise_if_missed", *END]
    assert config.paths.log_level.exists() == config.paths.external.exists() == supervised
    node = parts.objects.stored["nodes", "a"]["metadata"]
    assert CONTROL_PLANE in node["labels"] and node.get("annotations") == (
        {PORT_ANNOTATION: "6443"} if settings else None
    )
    assert len(parts.objects.writes) == 1 + bool(settings)


def test_the_lease_interval_follows_the_feature_level_and_the_nodes(parts, tmp_path):
    parts.level = 6
    parts.server.store.count_nodes = Mock(side_effect=[20_000, 20_000, OSError("stopped"), 50_000])
    parts.serve(new_master(tmp_path), lambda: setattr(parts, "level", 7), idle, idle)
    assert [each.args[0] for each in parts.server.gateway.announce.call_args_list] == [10, 30, 60]


def test_no_server_starts_on_a_node_or_beside_another(parts, tmp_path, monkeypatch):
    with refused("contains a node"):
        parts.serve(new_node(tmp_path))
    monkeypatch.setattr(server, "role_process", lambda *_: SimpleNamespace(pid=-1))
    with refused("a server already runs"):
        parts.serve(new_master(tmp_path))
    monkeypatch.setattr(server, "role_process", lambda *_: SimpleNamespace(pid=os.getpid()))
    assert "ready" in parts.serve(new_master(tmp_path))


@pytest.mark.parametrize(("cause", "hint"), [(unusable("bad"), "knarr join --master"), (OSError(), "own hint")])
def test_a_store_that_does_not_open_gets_the_right_hint(parts, tmp_path, cause, hint):
    parts.open.side_effect = error = OpenError("cannot open", "own hint")
    error.__cause__ = cause
    with refused("cannot open", hint):
        parts.serve(member_of(tmp_path, B))
    assert parts.open.call_args.args[0].member["addresses"] == {"b": "192.0.2.2:6444"}


def test_a_server_that_cannot_listen_closes_everything(parts, tmp_path):
    parts.server.start.side_effect = OpenError("the port is in use", "stop it")
    with refused("the port is in use", "stop it"):
        parts.serve(new_master(tmp_path))
    assert parts.names()[-7:] == ["server.start", *END] and parts.stop.was_set


def test_renewed_certificates_are_loaded_until_that_works(parts, tmp_path):
    config = new_master(tmp_path)
    parts.server.reload_certificates.side_effect = [ValueError("the key is being written"), None]
    calls = parts.serve(config, idle, lambda: os.utime(config.paths.pki / "apiserver.crt", (0, 0)), idle, idle)
    assert calls.count("server.reload_certificates") == 2


@pytest.mark.parametrize(("seconds", "is_regular"), [(1, False), (61, True)])
def test_a_new_node_is_looked_for_often_but_only_for_a_minute(parts, world, tmp_path, seconds, is_regular):
    parts.supervised = True
    calls = parts.serve(new_master(tmp_path), lambda: world.clock.sleep(seconds), idle)
    assert ("address.follow" in calls) == is_regular


def test_a_changed_service_range_is_checked_once_the_store_can_tell(parts, tmp_path):
    config = new_master(tmp_path, service_cidr="10.100.0.0/16", previous_service_cidr="10.96.0.0/16")
    stored = {("servicecidrs", "kubernetes"): {"spec": {"cidrs": ["10.96.0.0/16"]}}}
    with refused("differs from this cluster's range", "add a ServiceCIDR"):
        parts.serve(config, idle, lambda: parts.objects.stored.update(stored))
    assert load(config.data_dir).service_cidr == "10.96.0.0/16"
    parts.objects.error = StatusError.internal("broken")
    with pytest.raises(StatusError):
        service_range.confirm_service_cidr(parts.objects, config)
    assert master_node.reconcile(parts.objects, config)


def test_the_taint_follows_the_setting():
    def patch(annotated, tainted, wanted):
        annotations = {master_node.TAINT_ANNOTATION: "true"} if annotated else {}
        metadata = {"resourceVersion": "7", "labels": {CONTROL_PLANE: ""}, "annotations": annotations}
        made = master_node.master_node_patch(
            {"metadata": metadata, "spec": {"taints": [master_node.TAINT] * tainted}}, wanted
        )
        return made and len(made["spec"]["taints"])

    assert [patch(True, True, True), patch(True, False, True), patch(True, True, False)] == [None, 1, 0]


@pytest.mark.parametrize("others", [[], [B]])
def test_the_api_address_gets_its_certificate_before_it_is_announced(tmp_path, monkeypatch, others):
    config = new_master(tmp_path)
    masters.save_addresses(config, others)
    parts = Mock(settings={})

    def announcer(_name, addresses, _leases, on_added):
        parts.announce(*addresses)
        return SimpleNamespace(start=lambda: (on_added(), on_added()), stop=parts.withdraw)

    monkeypatch.setattr("knarr.network.virtual.announcer.Announcer", announcer)
    monkeypatch.setattr(api_address, "ensure_certificates", parts.issue)
    monkeypatch.setattr(api_address, "threading", SimpleNamespace(Event=lambda: parts.held))
    holder = api_address.ApiAddress(config, parts)
    holder.start()
    holder.follow()
    for value, error in (("192.0.2.100", Refusal("no CA")), ("192.0.2.100", None), ("", None)):
        dataclasses.replace(config, api_address=value).save()
        parts.settings["api_address"] = value
        parts.issue.side_effect = error
        holder.follow()
    holder.stop()
    issue = ["issue", "gateway.reload_certificates"]
    announce = ["announce", "gateway.serve", "held.set", "held.set", *["held.wait"] * (not others)]
    assert [name for name, *_ in parts.mock_calls] == ["issue", *issue, *announce, *issue, "withdraw"]
    assert parts.gateway.serve.call_args.args[:2] == ("192.0.2.100", 6443)


def test_the_ipv6_address_is_served_once_the_cluster_has_ipv6_and_follows_the_host(tmp_path, monkeypatch):
    config, parts = new_master(tmp_path), Mock()
    system = {"metadata": {"annotations": {}}}
    parts.local = SimpleNamespace(request=lambda *_, **__: system)
    addresses = iter(["", "fd00::1", "fd00::1", "fd00::1", "fd00::2", "fd00::1"])
    monkeypatch.setattr("knarr.network.linux.ipv6.detect_address", lambda *_: next(addresses))
    monkeypatch.setattr(ipv6_listener, "ensure_certificates", parts.issue)
    parts.gateway.serve.side_effect = [OSError("the address is tentative"), 6443, 6443]
    listener = ipv6_listener.Ipv6Listener(config, parts)
    listener.follow()
    system["metadata"]["annotations"]["knarr.dev/pod-ranges-ipv6"] = "fd00:1::/56"
    for _ in range(6):
        listener.follow()
    assert [each.args[0] for each in parts.gateway.serve.call_args_list] == ["fd00::1", "fd00::1", "fd00::2"]
    assert parts.issue.call_count == 4
    assert "fd00::1" in master_certificate_specs(config)[0].names

    monkeypatch.setattr("knarr.network.linux.ipv6.detect_address", lambda _, current: current or "fd00::3")
    parts.gateway.serve.side_effect = None
    node = {"status": {"addresses": [{"type": "InternalIP", "address": "fd00::1"}]}}
    parts.local.request = lambda *given, **_: node if "nodes" in given else system
    ipv6_listener.Ipv6Listener(config, parts).follow()  # A restart keeps the address.
    assert parts.gateway.serve.call_count == 4 and parts.gateway.serve.call_args.args[0] == "fd00::1"


@pytest.mark.parametrize(("length", "settings"), [(4, {}), (5, ETCD)])
def test_the_controllers_metrics_count_only_if_they_are_whole(tmp_path, monkeypatch, length, settings):
    (tmp_path / "run").mkdir()
    connection = MagicMock()
    connection.makefile.return_value = io.BytesIO(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\nx 1\n" % length)
    monkeypatch.setattr(metrics, "socket", SimpleNamespace(AF_UNIX=1, socket=lambda _: nullcontext(connection)))
    text = metrics.master_metrics(member_of(tmp_path, **settings))
    assert f"knarr_controllers_up {int(length == 4)}" in text and text.endswith("x 1\n") == (length == 4)
    assert ("knarr_store_disk_bytes" in text) == (not settings)
    assert [name for name, *_ in connection.method_calls] == ["settimeout", "connect", "sendall", "makefile"]
