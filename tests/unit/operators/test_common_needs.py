"""Goal: references wake their objects, conditions are stable, and the guide's operator that uses both works. Method:
the real runner on a server in memory."""

import asyncio
import sys
import types
from typing import Annotated

import pytest
from knarr.client.resources import CONFIG_MAPS, NODES, SECRETS
from knarr.operators import Controller, Plan, ReferencedBy, Resource, Row, Watch, given, with_condition

from tests.support.doc_examples import blocks
from tests.support.jumping_clock import on_jumping_clock
from tests.unit.operators.bench import operating

APPS = Resource("example.com", "v1", "apps", "App")
GLOBAL_APPS = Resource("example.com", "v1", "globalapps", "GlobalApp", namespaced=False)
OLD = {"type": "Ready", "status": "True", "reason": "Up", "message": "", "lastTransitionTime": "2020-01-01T00:00:00Z"}
OTHER = {"type": "Other", "status": "False"}


class App(Row):
    pass


class Named(Row):
    data: Annotated[dict[str, str] | None, "data"]


def referring(referrer, named, path, reconcile=lambda *_: Plan()):
    watches = (Watch(referrer, App), Watch(named, Named, (ReferencedBy(App, path),)))
    return Controller("c", "c", watches, (), reconcile)


@pytest.mark.parametrize(
    ("referrer", "named", "woken"),
    [(APPS, CONFIG_MAPS, ["a/one"]), (APPS, NODES, ["a/one", "b/one"]), (GLOBAL_APPS, CONFIG_MAPS, ["/one"])],
)
@on_jumping_clock
async def test_a_change_wakes_only_the_objects_that_name_it(referrer, named, woken):
    keys = []
    async with operating(
        referring(referrer, named, "spec.to", lambda _, key, __: keys.append(key) or Plan())
    ) as server:
        for namespace, name, to in (("a", "one", "x"), ("b", "one", "x"), ("a", "two", "y")):
            server.put(referrer, name, namespace, spec={"to": to})
        for change in (
            lambda: server.put(named, "x", "a"),
            lambda: server.put(named, "x", "a", data={"a": "b"}),
            lambda: server.remove(named, "x", "a" if named.namespaced else ""),
        ):
            keys.clear()
            change()
            await asyncio.sleep(1)
            assert sorted(keys) == woken


def test_a_reference_must_be_a_string_of_a_watched_row():
    with pytest.raises(ValueError, match="must be a string to be looked up"):
        given(referring(SECRETS, CONFIG_MAPS, "data"), [])
    with pytest.raises(ValueError, match="ReferencedBy names App, which has no Watch"):
        Controller("c", "c", (Watch(CONFIG_MAPS, Named, (ReferencedBy(App, "a"),)),), (), lambda *_: Plan())


def test_a_condition_keeps_its_place_and_its_time_until_its_status_changes():
    assert with_condition([OLD, OTHER], "Ready", True, "Up") == [OLD, OTHER]
    reworded = OLD | {"reason": "Fine", "message": "all up", "observedGeneration": 3}
    assert with_condition([OLD, OTHER], "Ready", True, "Fine", "all up", generation=3) == [reworded, OTHER]
    for status, word in ((False, "False"), (None, "Unknown")):
        [changed] = with_condition([OLD], "Ready", status, "Down")
        assert changed["status"] == word and changed["lastTransitionTime"] > OLD["lastTransitionTime"]
    assert [each["type"] for each in with_condition([OTHER], "Ready", True, "Up")] == ["Other", "Ready"]


@pytest.mark.parametrize(
    ("slip", "message"),
    [
        (lambda: with_condition(OLD, "Ready", True, "Up"), "conditions must be a list"),
        (lambda: with_condition(None, "Ready", "False", "Up"), "True, False or None"),
        (lambda: with_condition(None, "Ready", True, "all pods are up"), "one word"),
        (lambda: with_condition(None, "Ready", True, "Up", None), "message must be"),
        (lambda: with_condition(None, "Ready", True, "Up", generation="1"), "generation must be"),
    ],
)
def test_a_wrong_part_of_a_condition_is_named(slip, message):
    with pytest.raises((TypeError, ValueError), match=message):
        slip()


@on_jumping_clock
async def test_the_guides_operator_keeps_one_password_and_one_copy(monkeypatch):
    [code] = (each for each in blocks("operators.md", "python") if "ReferencedBy" in each)
    example = types.ModuleType("needs")
    monkeypatch.setitem(sys.modules, "needs", example)
    exec(code, vars(example))
    async with operating(example.apps) as server:
        server.put(APPS, "shop", spec={"config": "settings"})
        await asyncio.sleep(1)
        assert server.find(APPS, "shop", "default")["status"]["conditions"][0]["reason"] == "ConfigMissing"
        secret = server.find(SECRETS, "shop", "default")
        assert secret
        for value in "12":
            server.put(CONFIG_MAPS, "settings", data={"a": value})
            await asyncio.sleep(1)
            copies = [item["data"] for (_, _, name), item in server.objects.items() if name.startswith("shop-")]
            assert copies == [{"a": value}]
    assert server.find(APPS, "shop", "default")["status"]["conditions"][0]["status"] == "True"
    assert (server.find(SECRETS, "shop", "default"), server.reconcile_errors) == (secret, [])
