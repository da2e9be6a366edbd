"""Goal: an operator can await outside effects, keeps its Lease meanwhile, stops when the Lease is lost, and logs what
fails. Method: controllers of ConfigMaps in a cluster in this process; the Lease's times are shortened."""

import asyncio
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from knarr import Cluster
from knarr.client import Conflict
from knarr.client.resources import CONFIG_MAPS
from knarr.controllers.runtime import lease
from knarr.controllers.runtime.declare import Meta
from knarr.controllers.runtime.main import RunConfig, serve
from knarr.operators import Controller, Itself, Plan, Views, Watch, Write, Writes

from tests.support.polling import DEADLINE_SECONDS, eventually

NAMES = ("a", "b", "c")
MISSING_CRD = """
import sys
from knarr.controllers.runtime.declare import Meta
from knarr.operators import *
watch = Watch(Resource("example.com", "v1", "buckets", "Bucket"), Meta, (Itself(),))
run(Controller("c", "c", (watch,), (), lambda *_: Plan()), kubeconfig=sys.argv[1])
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=()) as started:
        started.client.create([{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": each}} for each in NAMES])
        yield started


def controller(effect: Any, workers: int = 5) -> Controller:
    """Awaits the effect for each of the test's ConfigMaps, and then marks it as done."""

    async def reconcile(_views: Views, key: str, _now: datetime) -> Plan:
        namespace, name = key.split("/")
        if name not in NAMES:
            return Plan()
        await effect(name)
        return Plan([Write("patch", CONFIG_MAPS, namespace, name, {"data": {"done": "yes"}})])

    writes = (Writes(CONFIG_MAPS, ("patch",)),)
    return Controller("effects", "effects", (Watch(CONFIG_MAPS, Meta, (Itself(),)),), writes, reconcile, workers)


def elected(cluster: Cluster, operator: Controller) -> RunConfig:
    return RunConfig(cluster.kubeconfig, controllers=(operator,), leader_elect=True, lease="test", own_accounts=False)


def take_lease(cluster: Cluster) -> None:
    spec = {"holderIdentity": "another", "leaseDurationSeconds": 2**31 - 1}
    cluster.client.patch("lease/test", {"spec": spec}, namespace="kube-system")


def test_effects_run_concurrently_and_are_retried(cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    attempts, all_began = Counter[str](), asyncio.Event()

    async def effect(name: str) -> None:
        attempts[name] += 1
        if len(attempts) == len(NAMES):
            all_began.set()
        await all_began.wait()
        if attempts[name] == 1:
            raise {"a": OSError("no space"), "b": asyncio.CancelledError(), "c": TimeoutError()}[name]

    cluster.add_operator(controller(effect))
    for name in NAMES:
        cluster.client.wait(f"cm/{name}", "jsonpath={.data.done}", timeout=DEADLINE_SECONDS)
    assert attempts == dict.fromkeys(NAMES, 2)
    eventually(lambda: "OSError: no space" in [event.message for event in cluster.client.list("events")])
    assert ("default/a", "no space") in [
        (each.key, each.error) for each in caplog.records if each.msg == "reconcile failed"
    ]


async def test_an_operator_runs_in_another_thread(cluster: Cluster) -> None:
    async def run_until_ready() -> None:
        ready = asyncio.Event()
        config = RunConfig(
            cluster.kubeconfig, controllers=(controller(AsyncMock()),), on_ready=ready.set, own_accounts=False
        )
        tasks = [asyncio.create_task(serve(config)), asyncio.create_task(ready.wait())]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        assert [task.result() for task in done] == [True]

    await asyncio.to_thread(asyncio.run, run_until_ready())


async def test_the_lease_is_renewed_while_an_effect_blocks(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "_RETRY", 0.05)
    monkeypatch.setattr(lease, "_RENEW_DEADLINE", 10 * DEADLINE_SECONDS)
    stop, renewals = asyncio.Event(), set[str]()

    def renewed(item: Any) -> bool:
        renewals.add(item.spec.renewTime)
        return len(renewals) >= 3

    async def effect(_name: str) -> None:
        stop.set()
        cluster.client.wait("lease/test", renewed, namespace="kube-system", timeout=DEADLINE_SECONDS)

    await serve(elected(cluster, controller(effect)), stop)
    assert len(renewals) >= 3
    assert cluster.client.get("lease", "test", "kube-system").spec.holderIdentity == "", "it is released"


@pytest.mark.parametrize("blocks", [False, True], ids=["awaiting", "blocking"])
async def test_nothing_is_done_after_the_lease_is_lost(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, blocks: bool
) -> None:
    monkeypatch.setattr(lease, "_RETRY", 0.05)
    monkeypatch.setattr(lease, "_RENEW_DEADLINE", 10 * DEADLINE_SECONDS)
    began: list[str] = []

    async def effect(name: str) -> None:
        began.append(name)
        take_lease(cluster)
        # The deadline has passed, and the other holder's time has not.
        monkeypatch.setattr(lease, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + 100 * DEADLINE_SECONDS))
        if not blocks:
            await asyncio.Event().wait()

    with pytest.raises(lease.LostLease):
        await serve(elected(cluster, controller(effect, workers=1)), asyncio.Event())
    assert len(began) == 1
    assert not any("data" in item for item in cluster.client.list("configmaps"))


async def test_the_lease_is_released_although_a_cancelled_renewal_still_arrives() -> None:
    client = AsyncMock()
    client.get.side_effect = lambda *_: {"spec": {"holderIdentity": "me"}}
    client.update.side_effect = [Conflict(409, "Conflict", "the object has been modified"), None]
    await lease.Election(client, "test", "me").release()
    assert [call.args[2]["spec"]["holderIdentity"] for call in client.update.await_args_list] == ["", ""]


def test_the_log_names_the_resource_that_cannot_be_listed(cluster: Cluster) -> None:
    command = [sys.executable, "-c", MISSING_CRD, cluster.kubeconfig]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as operator:
        assert operator.stderr is not None
        line = operator.stderr.readline()
        operator.terminate()
    assert "list or watch failed resource=buckets.example.com error=" in line
