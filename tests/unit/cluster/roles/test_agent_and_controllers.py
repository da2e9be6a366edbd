"""Goal: the agent, the controllers and the scheduler get the host's settings, restart when those change, and run the
administrator's tasks only when needed. Method: the roles with fakes of what they start."""

import asyncio
import dataclasses
import itertools
import signal
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from knarr.agent import AgentError
from knarr.client.kubeconfig import ConfigError
from knarr.client.resources import SECRETS
from knarr.cluster.api import masters
from knarr.cluster.roles import admin_tasks, agent, controllers, record_keeper, scheduler
from knarr.cluster.roles.key_followers import loaded_serial, mark_loaded
from knarr.cluster.settings import synced
from knarr.controllers.runtime.lease import LostLease
from knarr.ingress.settings import NAMESPACE, SETTINGS, IngressSettings

from tests.unit.cluster.host_fakes import (
    FIRST,
    OWN_IP,
    SECOND,
    A,
    B,
    Overlay,
    api_error,
    failing,
    member_of,
    new_master,
    new_node,
    refused,
)
from tests.unit.cluster.roles.threads import Informers, running, settle


@pytest.fixture
def edges(monkeypatch):
    """What the agent's role calls."""
    made = MagicMock()
    monkeypatch.setattr(agent, "run", made.run)
    monkeypatch.setattr(agent, "signal", Overlay(signal, raise_signal=made.raise_signal))
    monkeypatch.setattr(agent.node_netns, "hold_claim", made.hold_claim)
    monkeypatch.setattr(masters, "start_forwarder", lambda *_: made.forwarder)
    return made


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, {"healthz_port": 0, "virtual_addresses": None}),
        ({"runtime": "cri"}, {"healthz_port": 10248, "host_paths": False, "dns_address": "10.96.0.10"}),
        ({"runtime": "cri", "node_ip": "127.0.0.1"}, {"healthz_port": 10248}),
        ({"runtime": "cri", "node_ip": "127.0.0.2"}, {"healthz_port": 0}),
        (
            {"control_plane_endpoint": "api.example:443"},
            {"cluster_servers": (("", 6444), ("api.example", 443), (OWN_IP, 6443))},
        ),
    ],
)
def test_the_agent_gets_the_hosts_settings(edges, tmp_path, settings, expected):
    config = dataclasses.replace(new_master(tmp_path), **settings)
    agent.run_for_cluster(config)
    assert {name: getattr(edges.run.call_args.args[0], name) for name in expected} == expected
    assert edges.run.call_args.args[0].settings is config
    assert edges.hold_claim.called == config.real and len(edges.run.call_args.kwargs["companions"]) == 4 + config.real


@pytest.mark.parametrize("disabled", [(), ("load-balancer",)])
def test_the_holder_of_virtual_addresses_asks_its_own_master_first(tmp_path, monkeypatch, disabled):
    config = new_master(tmp_path, load_balancer_pool=("192.0.2.64/28",), disable=disabled, api_address="192.0.2.100")
    masters.save_addresses(config, [B, A])
    monkeypatch.setattr(agent, "VirtualConfig", lambda *fields: fields)
    _, _, pool, _, _, known_masters = agent.virtual_addresses(config)
    assert bool(pool) == (not disabled) and known_masters() == [A, B]


@pytest.mark.parametrize("host", [new_master, new_node])
async def test_the_agent_follows_the_masters_and_restarts_for_a_new_group(edges, tmp_path, monkeypatch, host):
    config = host(tmp_path, runtime="cri")
    monkeypatch.setattr(masters, "watch_masters", AsyncMock(side_effect=lambda *rest: rest[-1]([A, B], [B])))
    monkeypatch.setattr(masters, "record_group_until_changed", lambda *_: new_group.wait())
    monkeypatch.setattr(agent.node_key_follower, "follow_key_rotations", follow_keys := AsyncMock())
    new_group = asyncio.Event()
    edges.run.side_effect = AgentError("no runtime", "install one")
    with refused("no runtime", "install one"):
        agent.run_for_cluster(config)
    follow_masters, follow_group, keys, _, images = edges.run.call_args.kwargs["companions"]
    companion = Mock(sync_images=AsyncMock())
    for task in (follow_masters, keys, images):
        await task(companion)
    edges.forwarder.set_masters.assert_called_with([A, B])
    edges.forwarder.set_serving.assert_called_with([B])
    assert (
        config.paths.admin_kubeconfig.exists() == config.master and follow_keys.called and companion.sync_images.called
    )
    async with running(follow_group(companion)) as task:
        assert not edges.raise_signal.called
        new_group.set()
        await settle()
        assert edges.raise_signal.called and not task.done()


@pytest.mark.parametrize(("change", "group", "restored"), [("keys", FIRST, ""), ("settings", SECOND, "02")])
async def test_the_controllers_restart_for_new_keys_or_settings(tmp_path, monkeypatch, change, group, restored):
    config = synced.mark_changed(member_of(tmp_path, group=group), ["disable"])
    synced.save_copy(config)
    mark_loaded(config, "server", 5)
    monkeypatch.setattr(controllers, "run_until_outdated", start := Mock())
    monkeypatch.setattr(controllers, "notify", notify := Mock())
    monkeypatch.setattr(controllers, "release_memory", Mock())
    monkeypatch.setattr(controllers, "until_tick", lambda _period: 0)
    monkeypatch.setattr(admin_tasks, "run_until", lambda _config, end: end())
    controllers.run_for_cluster(config)
    first, outdated = start.call_args.args[0]()
    first.on_ready()
    assert notify.report_ready.called and loaded_serial(config, "controllers") == 5
    assert first.settings["restored_group"] == restored and "PRIVATE KEY" in first.settings["signing_key"]
    async with running(outdated) as task:
        assert not task.done()
        if change == "keys":
            mark_loaded(config, "server", 6)
        else:
            synced.save_copy(synced.mark_changed(dataclasses.replace(config, disable=("metrics",)), ["disable"]))
        await settle()
        assert task.done()
    second, outdated = start.call_args.args[0]()
    outdated.close()
    assert bool(second.settings["host"].disable) == (change == "settings")


@pytest.mark.parametrize(
    ("error", "hint"), [(ConfigError("bad"), "--kubeconfig"), (LostLease("bad"), "start it again")]
)
def test_a_role_for_another_cluster_explains_why_it_ends(monkeypatch, error, hint):
    monkeypatch.setattr(controllers, "run", failing(error))
    monkeypatch.setattr(scheduler, "asyncio", SimpleNamespace(run=lambda serve: (serve.close(), failing(error)())))
    with refused("bad", hint):
        controllers.run_for_kubeconfig("file", None)
    with refused("bad", hint):
        scheduler.run("file", None, "lease")


async def test_the_scheduler_stops_before_it_gives_up_the_lease(monkeypatch):
    async def lead(_election, _stop, work):
        async with running(work()) as task:
            assert not task.done()
        parts.release()

    async def to_thread(function):
        function()

    parts = Mock(close=AsyncMock())
    parts.attach_mock(AsyncMock(), "close")
    for name in ("connect", "stop_on_signals", "Election"):
        monkeypatch.setattr(scheduler, name, Mock())
    for name in ("HttpClient", "create_with_config"):
        monkeypatch.setattr(scheduler, name, lambda *_, **__: parts)
    monkeypatch.setattr(scheduler, "notify", parts)
    monkeypatch.setattr(scheduler, "run_as_leader", lead)
    monkeypatch.setattr(scheduler, "asyncio", Overlay(asyncio, to_thread=to_thread))
    await scheduler._serve(None, None, "lease")
    steps = [name for name, _ in itertools.groupby(name for name, *_ in parts.mock_calls)]
    assert steps == ["report_ready", "lead_for", "stop", "release", "stop", "close"]


@pytest.mark.parametrize(
    ("present", "written"),
    [(None, {"a": "old", "b": "old"}), ({"a": "new"}, {"a": "new", "b": "old"}), ({"a": "new", "b": "new"}, None)],
)
async def test_a_deleted_record_comes_back_without_undoing_a_newer_one(monkeypatch, present, written):
    monkeypatch.setattr(record_keeper, "Informer", informers := Informers())
    client = AsyncMock()
    if present:
        client.create.side_effect = api_error(409, reason="AlreadyExists")
        client.get.return_value = {"data": present}
    async with running(record_keeper.RecordKeeper(client, SECRETS, "x").run()):
        await informers.put("secrets", "x", data={"a": "old", "b": "old"})
        assert not client.create.called
        await informers.delete_all("secrets")
        await informers.put("secrets", "x")
        await informers.delete_all("secrets")
    writes = (client.update if present else client.create).call_args_list
    assert [each.args[-2]["data"] for each in writes] == ([written] if written else [])


async def test_the_administrators_tasks_run_only_while_they_are_needed(tmp_path, monkeypatch):
    active = set()
    leads, lost = asyncio.Event(), asyncio.Event()
    answered = AsyncMock()

    def task(name):
        async def run(*_):
            active.add(name)
            try:
                await asyncio.Event().wait()
            finally:
                active.remove(name)

        return run

    def service(name):
        return lambda *_: SimpleNamespace(run=task(name))

    leadership = SimpleNamespace(wait_until_leading=lambda _: leads.wait(), wait_until_lost=lambda _: lost.wait())
    patch = monkeypatch.setattr
    patch(admin_tasks, "HttpClient", lambda *_, **__: nullcontext(Mock()))
    patch(admin_tasks, "Informer", informers := Informers())
    patch(admin_tasks, "Leadership", lambda _client: leadership)
    patch(admin_tasks, "Recorder", Mock())
    patch(admin_tasks, "RecordKeeper", lambda *rest: service(rest[-1])())
    patch(admin_tasks, "VolumeService", service("volumes"))
    patch("knarr.manifests.follower.DirectoryFollower", service("manifests"))
    patch("knarr.images.collector.respond_to_nodes", answered)
    for name in ("repair.run", "monitor.run", "fault_events.delete_all"):
        patch(f"knarr.ingress.{name}", task(name.partition(".")[0]))
    always = {"volumes", "manifests", *record_keeper.RECORDS}
    end = asyncio.Event()
    async with running(admin_tasks.run_until(new_master(tmp_path, manifests_dir="/m"), end.wait)) as tasks:
        assert active == always
        await informers.put("nodes", "n")
        await informers.put("configmaps", SETTINGS, NAMESPACE, data=IngressSettings().to_config_map()["data"])
        assert active - always == {"repair"} and not answered.called
        leads.set()
        await settle()
        assert len(active - always) == 2 and answered.call_count == 1
        leads.clear()
        lost.set()
        await settle()
        assert active - always == {"repair"}
        end.set()
        await settle()
        await settle()
        assert tasks.done() and not active
