"""Goal: an operator that its own writes wake for ever is reported and slowed, and no other one is. Method: the real
runner on a server in memory, in skipped time, with a limit of ten writes."""

import asyncio
import itertools
from typing import Annotated

import pytest
from knarr import Cluster
from knarr.client.resources import CONFIG_MAPS, SECRETS, SERVICE_ACCOUNTS
from knarr.operators import Every, Plan, Resource, Row, Watch, Write, controller, own, rewrites, set_status
from knarr.operators.settling import settle
from knarr.testing.operator import OperatorError

from tests.support.jumping_clock import elapsed, on_jumping_clock
from tests.support.polling import DEADLINE_SECONDS
from tests.unit.operators import bench
from tests.unit.operators.bench import operating

LIMIT = 10
MANY = 3 * LIMIT
WEBS = Resource("example.com", "v1", "webs", "Web")


class Web(Row, resource=WEBS):
    size: Annotated[int | None, "spec.size"]
    step: Annotated[int | None, "status.step"]


class Secret(Row, resource=SECRETS):
    pass


class Map(Row, resource=CONFIG_MAPS):
    data: Annotated[dict[str, str] | None, "data"]


@pytest.fixture(autouse=True)
def low_limit(monkeypatch):
    monkeypatch.setattr(rewrites, "REWRITES_MAX", LIMIT)


def operator(plan, **options):
    """plan: gets the Web, the views, and a text that is new each time."""
    numbers = itertools.count()
    return controller(Web, owns=[Secret, Map], name="webs", **options)(
        lambda web, views: plan(web, views, str(next(numbers)))
    )


def password(web, _views, new):
    return Plan([own(web, Secret, {"data": {"password": new}})])


async def awaited_password(web, views, new):
    return password(web, views, new)


def toggle(web, views, _new):
    if secret := views[Secret].get(web.namespace, web.name):
        return Plan([Write("delete", SECRETS, web.namespace, web.name, uid=secret.uid)])
    return Plan([own(web, Secret, {})])


def generated(web, _views, _new):
    metadata = own(web, Secret, {}).body["metadata"] | {"generateName": "a-"}
    return Plan([Write("create", SECRETS, web.namespace, body={"metadata": metadata})])


ENDLESS = {
    "password": (password, "the Secret shop"),
    "async": (awaited_password, "the Secret shop"),
    "value in its row": (lambda web, _, new: Plan([own(web, Map, {"data": {"a": new}})]), "the ConfigMap shop"),
    "counter": (lambda web, *_: Plan([set_status(web, step=(web.step or 0) + 1)]), "the Web shop"),
    "with a timer": (lambda *given: Plan(password(*given).writes, requeue_after=600), "the Secret shop"),
    "beside a status": (lambda web, _, new: Plan([*password(web, _, new).writes, set_status(web, at=new)]), "Secret"),
    "random name": (lambda web, _, new: Plan([own(web, Secret, {}, name=f"s{new}")]), "the Secret s"),
    "generated name": (generated, "a new Secret"),
    "create and delete": (toggle, "the Secret shop"),
}


@pytest.mark.parametrize("case", ENDLESS)
@on_jumping_clock
async def test_endless_writes_are_reported_and_slow_down_to_one_a_minute(case):
    plan, named = ENDLESS[case]
    async with operating(operator(plan)) as server:
        server.put(WEBS, "shop")
        await asyncio.sleep(400)
    first, second = server.reconcile_errors
    assert f"woken it {LIMIT} times in a row" in first and named in first and "requeue_after=0" in first
    assert f"woken it {2 * LIMIT} times in a row" in second
    assert [event["reason"] for event in server.events] == ["ReconcileFailed"] * 2
    times = sorted({at for at, _ in server.written})
    assert LIMIT < len(times) < MANY
    assert times[-1] - times[-2] == pytest.approx(60, abs=0.5)


@on_jumping_clock
async def test_a_slowed_key_answers_a_change_by_others_at_once_and_other_keys_are_not_slowed():
    async with operating(operator(password)) as server:
        server.put(WEBS, "shop")
        await asyncio.sleep(200)
        for change in (
            lambda: server.put(WEBS, "other"),
            lambda: server.put(WEBS, "shop", spec={"size": 2}),
            lambda: server.remove(SECRETS, "shop"),
        ):
            server.written.clear()
            change()
            await asyncio.sleep(0.09)
            assert len(server.written) >= LIMIT
            await asyncio.sleep(200)


def one_by_one(web, views, _new):
    count = len(views[Secret].controlled_by(web.uid))
    return Plan([own(web, Secret, {}, name=f"s{count}")] if count < MANY else [])


def by_count(web, views, _new):
    count = len(views[Secret])
    body = {"metadata": own(web, Secret, {}).body["metadata"] | {"name": f"s{count}"}}
    return Plan([Write("create", SECRETS, web.namespace, body=body)] if count < MANY else [])


def many_steps(web, _views, _new):
    step = min((web.step or 0) + 1, MANY)
    return Plan([set_status(web, step=step)], requeue_after=0 if step < MANY else None)


CONVERGING = {
    "announced steps": (many_steps, MANY),
    "steps": (lambda web, *_: Plan([set_status(web, step=min((web.step or 0) + 1, LIMIT))]), LIMIT),
    "one by one": (one_by_one, MANY),
    "by a count": (by_count, MANY),
    "generated names": (lambda w, v, n: generated(w, v, n) if len(v[Secret].all()) < MANY else Plan(), MANY),
    "create once": (lambda w, v, n: Plan() if v[Secret].get(w.namespace, w.name) else password(w, v, n), 1),
    "heartbeat": (lambda w, _, n: Plan([set_status(w, at=n)], requeue_after=0.1 if int(n) < MANY - 1 else None), MANY),
}


@pytest.mark.parametrize("case", CONVERGING)
@on_jumping_clock
async def test_an_operator_that_converges_is_left_alone(case):
    plan, writes = CONVERGING[case]
    async with operating(operator(plan)) as server:
        server.put(WEBS, "shop")
        await asyncio.sleep(0.15 * writes)
    assert (server.reconcile_errors, len(server.written)) == ([], writes)


def copy_source(web, views, _new):
    return Plan([own(web, Map, {"data": {"from": str(views[Map].get("default", "source").revision)}})])


WOKEN_BY_OTHERS = {
    "spec": (
        lambda web, *_: Plan([own(web, Secret, {"data": {"size": str(web.size)}})]),
        lambda server, n: server.put(WEBS, "shop", spec={"size": n}),
    ),
    "echo": (
        lambda web, *_: Plan([set_status(web, step=web.size)]),
        lambda server, n: server.put(WEBS, "shop", spec={"size": n}),
    ),
    "repair": (
        lambda web, *_: Plan([own(web, Secret, {"data": {"a": "right"}})]),
        lambda server, n: server.put(SECRETS, "shop", data={"a": "wrong"}),
    ),
    "same kind": (copy_source, lambda server, n: server.put(CONFIG_MAPS, "source", data={"n": str(n)})),
    "unread kind": (
        lambda web, _, new: Plan([set_status(web, at=new)]),
        lambda server, n: server.put(CONFIG_MAPS, "source", data={"n": str(n)}),
    ),
}


@pytest.mark.parametrize("case", WOKEN_BY_OTHERS)
@on_jumping_clock
async def test_an_operator_that_others_wake_answers_each_change(case):
    plan, change = WOKEN_BY_OTHERS[case]
    async with operating(operator(plan, watches=[Watch(CONFIG_MAPS, Map, (Every(Web),))])) as server:
        server.put(CONFIG_MAPS, "source")
        server.put(WEBS, "shop")
        await asyncio.sleep(1)
        for number in range(MANY):
            server.written.clear()
            change(server, number)
            await asyncio.sleep(0.2)
            assert server.written
    assert server.reconcile_errors == []


class Account(Row, resource=SERVICE_ACCOUNTS):
    pass


def test_endless_writes_fail_a_test():
    numbers = itertools.count()

    @controller(Account, owns=[Secret])
    def passwords(account, _views):
        return Plan([own(account, Secret, {"stringData": {"password": str(next(numbers))}})])

    with Cluster(controllers=()) as cluster:
        cluster.client.create({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "a"}})
        with (
            pytest.raises(OperatorError, match=r"passwords, key default/\w+: .* writes the Secret \w+ again"),
            cluster.add_operator(passwords, watch_namespace="default"),
        ):
            cluster.client.wait("secret/never", "create", timeout=DEADLINE_SECONDS)


@pytest.mark.parametrize("latency", [0.001, 0.2])
@pytest.mark.parametrize("case", ENDLESS)
@on_jumping_clock
async def test_settling_after_the_first_write_finds_endless_writes(case, latency, monkeypatch):
    monkeypatch.setattr(bench, "LATENCY", latency)
    async with operating(operator(ENDLESS[case][0])) as server:
        stop = asyncio.Event()
        server.operator.on_failure = lambda *_: stop.set()
        server.put(WEBS, "shop")
        while not server.written:  # noqa: ASYNC110 - time is skipped
            await asyncio.sleep(0.001)
        await settle(server.operator, stop)
        assert stop.is_set()
        await asyncio.sleep(0.02)  # An async reconcile that is cancelled before it begins leaves a warning.


async def blocked(web, _views, _new):
    if web.step:
        await asyncio.Event().wait()
    return Plan([set_status(web, step=1)])


def failing(web, _views, _new):
    return {}["missing"] if web.step else Plan([set_status(web, step=1)])


SETTLING = {  # With the most seconds that it may take.
    "create once": (CONVERGING["create once"][0], 0.02),
    "status": (lambda web, *_: Plan([set_status(web, step=1)]), 0.05),
    "poll": (lambda *_: Plan(requeue_after=0.001), 0.02),
    "heartbeat": (lambda web, _, new: Plan([set_status(web, at=new)], requeue_after=0.01), 0.02),
    "announced steps": (many_steps, 0.02),
    "one by one": (one_by_one, 0.1),
    "blocked": (blocked, 0.35),
    "failing": (failing, 0.05),
}


@pytest.mark.parametrize("case", SETTLING)
@on_jumping_clock
async def test_other_operators_settle_at_once(case):
    plan, seconds = SETTLING[case]
    async with operating(operator(plan)) as server:
        server.operator.on_failure = lambda name, key, _: server.operator.rewrites[name].on_failure(key)
        server.put(WEBS, "shop")
        await asyncio.sleep(0.002)
        await settle(server.operator, asyncio.Event())
        assert elapsed() <= seconds


def test_the_end_of_a_block_finds_endless_writes():
    numbers = itertools.count()

    @controller(Account, owns=[Secret])
    def passwords(account, _views):
        secret = own(account, Secret, {"stringData": {"password": str(next(numbers))}})
        return Plan([secret] if account.name == "a" else [])

    with (
        Cluster(controllers=()) as cluster,
        pytest.raises(OperatorError, match="writes the Secret a again"),
        cluster.add_operator(passwords, watch_namespace="default") as running,
    ):
        cluster.client.create({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "a"}})
        cluster.client.wait("secret/a", "create", timeout=DEADLINE_SECONDS)
    running.stop()
