"""Goal: a host's processes follow new keys and settings in order, and report only what they have loaded. Method: real
keys, fake objects, and loops that run step by step."""

import asyncio
import dataclasses
import itertools
import signal
import threading
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.cluster.config import load
from knarr.cluster.pki import extension, keyring, renewal, rotation_state
from knarr.cluster.pki.rotation_state import ANNOTATION, EXTENDED_MARK, KEYS, SECRET
from knarr.cluster.refusal import Refusal
from knarr.cluster.roles import key_followers, node_key_follower, settings_followers
from knarr.cluster.roles.key_followers import ServerKeyFollower, loaded_serial, mark_loaded
from knarr.cluster.settings import synced
from knarr.errors import StatusError
from knarr.kits.crypto.pem import key_id, pem_blocks

from tests.support.memory_api import merged
from tests.unit.cluster.host_fakes import (
    ETCD,
    Objects,
    Overlay,
    encoded,
    new_master,
    new_node,
    refused,
    sign_requests,
)
from tests.unit.cluster.roles.threads import Informers, Stop, idle, inline_thread, running


@pytest.fixture(autouse=True)
def signals(monkeypatch):
    """The signals that the process sends itself. No thread starts."""

    async def to_thread(function, *arguments):
        return function(*arguments)

    raised = []
    for module in (key_followers, settings_followers):
        monkeypatch.setattr(module, "threading", Overlay(threading, Thread=inline_thread))
    monkeypatch.setattr(asyncio, "to_thread", to_thread)
    monkeypatch.setattr(settings_followers, "signal", Overlay(signal, raise_signal=raised.append))
    return raised


@pytest.fixture
def leader(tmp_path):
    """Another master, whose `advance` returns the document of the next stage."""
    pki = new_master(tmp_path / "leader").paths.pki

    def advance():
        state = rotation_state.read_local(pki)
        document = keyring.sign_state(pki, keyring.next_stage(state) if state else keyring.first_stage(pki, KEYS, None))
        keyring.save_state_if_newer(pki, document, True)
        keyring.apply_local_state(pki, True)
        return document

    return SimpleNamespace(advance=advance, pki=pki)


def publish(objects, **values):
    objects.stored["secrets", SECRET] = {"kind": "Secret", "metadata": {"name": SECRET}, "data": encoded(values)}


def follow(follower, *steps):
    """Each step is followed by one poll, in which the store has changed."""
    stop = Stop(*steps)
    follower.start(stop, itertools.count(1).__next__)
    follower.join()
    return stop


def test_a_server_loads_each_stage_once_and_never_goes_back(tmp_path, leader, caplog):
    config, objects, reload = new_master(tmp_path / "a"), Objects(), Mock()
    first, second = leader.advance(), leader.advance()
    follower = ServerKeyFollower(config, objects, reload)
    publish(objects, rotation=first)
    follower.catch_up()
    assert reload.call_count == 1 and loaded_serial(config, "server") == 0
    follow(follower, idle, lambda: publish(objects, rotation=second), idle, lambda: publish(objects, rotation=first))
    assert reload.call_count == 2 and loaded_serial(config, "server") == rotation_state.parse(second).serial
    assert (config.paths.pki / "ca.key").read_bytes() == (leader.pki / "ca.key").read_bytes()
    assert renewal.has_current_issuer(config) and len(objects.writes) <= 2
    assert len(pem_blocks(objects.list("", "v1", "configmaps")[0]["data"]["client-ca-file"])) == 2

    config.paths.loaded_keys("server").unlink()
    follow(ServerKeyFollower(config, objects, reload))
    assert loaded_serial(config, "server") and reload.call_count == 2
    follow(follower, lambda: publish(objects, rotation="forged"))
    assert "ignoring the Secret" in caplog.messages and rotation_state.local_document(config.paths.pki) == second


@pytest.mark.parametrize("settings", [{}, ETCD])
def test_a_master_that_missed_a_rotation_stops_only_on_etcd(tmp_path, leader, caplog, settings):
    config, objects = new_master(tmp_path / "a", **settings), Objects()
    objects.error = StatusError.unavailable("no leader")
    last = [leader.advance() for _ in rotation_state.STAGES][-1]
    follower = ServerKeyFollower(config, objects, Mock())
    follower.catch_up()
    publish(objects, rotation=last)
    stop = follow(follower, lambda: setattr(objects, "error", None), idle)
    assert stop.was_set == bool(settings)
    assert caplog.messages.count("could not follow the rotation of the keys") == 2 - bool(settings)
    if settings:
        with refused("while this master was away", "knarr join --master"):
            follower.catch_up()


@pytest.mark.parametrize("secret", ["missing", "without a state", "not loaded"])
def test_an_extended_ca_is_published_unless_another_state_is_there(tmp_path, monkeypatch, secret):
    config, objects = new_master(tmp_path), Objects()
    (config.paths.pki / EXTENDED_MARK).touch()
    if secret != "missing":
        publish(objects, rotation="unknown" if secret == "not loaded" else "")
    follow(ServerKeyFollower(config, objects, Mock()), idle, idle)
    is_published = secret != "not loaded"
    assert sum(SECRET in each for each in objects.writes) == is_published
    assert (config.paths.pki / EXTENDED_MARK).exists() != is_published
    assert (extension.unpublished_state(config.paths.pki) is None) == is_published


class Companion:
    """The agent, with its Node."""

    def __init__(self):
        self.stored = {"metadata": {}}
        self.credentials = Mock(wait_for_renewed_tokens=AsyncMock())
        self.client = SimpleNamespace(patch=AsyncMock(side_effect=self._patch))

    def _patch(self, _resource, _name, patch):
        self.stored = merged(self.stored, patch)

    def node(self):
        return self.stored


@pytest.fixture
def informers(monkeypatch):
    monkeypatch.setattr("knarr.client.Informer", made := Informers())
    return made


async def test_a_node_renews_its_credentials_and_then_reports_the_stage(world, tmp_path, leader, informers):
    config, companion, secrets = new_node(tmp_path / "n"), Companion(), []
    world.api.routes["POST /knarr/v1/certificates"] = lambda each: {
        "certificates": sign_requests(each.body, leader.pki)
    }
    steps = []
    async with running(node_key_follower.follow_key_rotations(config, companion, secrets.append)):
        removed = {"removed-node.x": "7", "removed-node.y": "odd", "removed-node.z": "9" * 30, "followed": "8"}
        await informers.put("secrets", SECRET, data=encoded(removed | {"rotation": "forged"}))
        assert [each.args for each in companion.credentials.mock_calls] == [("x", 7), ("z", 1 << 62)] and secrets
        for _ in rotation_state.STAGES:
            companion.credentials.reset_mock()
            data = encoded({"rotation": leader.advance()})
            for _ in range(2):
                await informers.put("secrets", SECRET, data=data)
            state = rotation_state.read_local(leader.pki)
            assert companion.stored["metadata"]["annotations"] == {ANNOTATION: str(state.serial)}
            steps.append(([name.split("_")[0] for name, *_ in companion.credentials.mock_calls], len(world.steps)))
        companion.credentials.renew_tokens.assert_called_with(key_id(state.token_keys[0]))
        companion.stored = {"metadata": {}}
        await informers.put("secrets", SECRET, data=data)
        assert companion.stored["metadata"]["annotations"]
    assert steps == [
        (["reload", "renew"], 0),
        (["reload"], 0),
        (["reload", "renew", "wait"], 1),
        (["reload", "renew"], 1),
    ]
    assert renewal.has_current_issuer(config)


async def test_a_masters_agent_reports_a_stage_only_after_the_other_processes(tmp_path, leader, informers, monkeypatch):
    config, companion = new_master(tmp_path / "a"), Companion()
    document = leader.advance()
    serial = rotation_state.parse(document).serial
    monkeypatch.setattr(node_key_follower, "PROCESS_POLL_SECONDS", 0)
    monkeypatch.setattr(node_key_follower, "PROCESS_SECONDS_MAX", -1)
    await node_key_follower._follow_document(config, companion, "forged")
    with refused("not loaded by the server"):
        await node_key_follower._follow_document(config, companion, document)
    monkeypatch.setattr(node_key_follower, "PROCESS_SECONDS_MAX", 1e9)
    async with running(node_key_follower.follow_key_rotations(config, companion, Mock())):
        keyring.save_state_if_newer(config.paths.pki, document, True)
        for role in ("server", "controllers"):
            await informers.put("secrets", SECRET, data=encoded({"rotation": document}))
            assert not companion.client.patch.called
            mark_loaded(config, role, serial)
        await informers.put("secrets", SECRET, data=encoded({"rotation": document}))
        assert companion.client.patch.call_count == 1


def changed(config, **values):
    return synced.mark_changed(dataclasses.replace(config, **values), values)


def document_of(config, **values):
    return synced.encode(synced.changes_in(changed(config, **values).shared()))


def test_a_server_exchanges_its_settings_with_the_store(tmp_path, caplog):
    original = new_master(tmp_path)
    config = changed(original, disable=("metrics",))
    objects, applied = Objects(nodes=[{"metadata": {"name": "a"}}]), []
    follower = settings_followers.ServerSettingsFollower(config, objects, applied.append)
    follower.exchange(publish=False)
    assert not objects.writes
    follow(follower, idle)
    stored = objects.stored["secrets", SECRET]
    assert "metrics" in rotation_state.secret_value(stored, "settings") and len(objects.writes) == 1 and not applied
    assert rotation_state.secret_value(stored, "settings-nodes") == "1"

    publish(objects, settings=document_of(config, disable=("nonsense",)))
    follow(follower, idle, lambda: publish(objects, settings=document_of(config, disable=("local-path",))), idle)
    assert [list(each["disable"]) for each in applied] == [["local-path"]] and len(objects.writes) == 1
    assert load(config.data_dir).disable == ("local-path",)
    assert caplog.messages.count("could not follow the cluster's settings") == 1


async def test_an_agent_restarts_only_for_settings_that_concern_it(tmp_path, signals, informers):
    config, companion = new_node(tmp_path), Companion()
    follower = settings_followers.AgentSettingsFollower(config)
    watching = node_key_follower.follow_key_rotations(config, companion, follower.on_secret)
    async with running(watching), running(follower.follow_settings(companion)):
        for _ in range(2):
            await informers.put(
                "secrets", SECRET, data=encoded({"settings": document_of(config, disable=("metrics",))})
            )
        config = load(config.data_dir)
        assert companion.stored["metadata"]["labels"] == {synced.LABEL: synced.fingerprint(config)} and not signals
        await informers.put(
            "secrets", SECRET, data=encoded({"settings": document_of(config, disable=("pod-network",))})
        )
        assert signals == [signal.SIGTERM] and companion.client.patch.call_count == 1


def test_an_invalid_value_from_the_store_is_not_taken(tmp_path):
    config = new_master(tmp_path)
    with pytest.raises(Refusal, match="--disable"):
        settings_followers.with_changes(config, synced.decode(document_of(config, disable=("nonsense",))))
