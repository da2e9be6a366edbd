"""Goal: an `up` that is cut off after any write, and run again, ends like one that was not disturbed.
Method: seeded projects on hollow nodes. Each cut gets a namespace of its own."""

import random

import pytest
from knarr.client.wire import Blocking
from knarr.releasing.errors import ReleaseFailed

from tests.support import interruptions
from tests.support.plans import skip_plans
from tests.unit.compose.projects import after
from tests.unit.compose.sessions import Session
from tests.unit.compose.sessions import cluster as cluster

COMPLETED = "service_completed_successfully"
SERVER = {"healthcheck": {"test": ["CMD", "true"]}}


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    skip_plans(monkeypatch)
    interruptions.hurry(monkeypatch)


def task(code=0):
    return {"restart": "no", "annotations": {"knarr.dev/exit-code": str(code)}}


def shop(seed, changed=()):
    """A database, a migration, an application and a proxy. The seed chooses how they depend on each other."""
    choose = random.Random(seed).choice
    needs = after(choose(["service_started", "service_healthy"]), "db", restart=choose([True, False]))["depends_on"]
    services = {
        "db": SERVER,
        "migrate": task() | after("service_healthy", "db"),
        "web": SERVER | {"depends_on": needs | after(COMPLETED, "migrate")["depends_on"]},
        "proxy": SERVER | after("service_started", "web") | choose([{"command": ["nginx"]}, {}]),
    }
    return {name: keys | {"image": f"{name}:{2 if name in changed else 1}"} for name, keys in services.items()}


def check(cluster, seed, first, second, **flags):
    def new_trial():
        session = Session(cluster)
        http = session.stored.client
        if first:
            session.up(first)

        def run(wire):
            http.wire = wire
            try:
                session.up(second, **flags)
            except ReleaseFailed as failure:
                return failure.state
            finally:
                http.wire = Blocking()
            return "faults" if session.change.earlier_faults else "doubt" if session.change.doubt else "works"

        return run, lambda: interruptions.end_state(http, session.stored.namespace)

    return interruptions.check_every_cut(new_trial, seed)


@pytest.mark.parametrize(("seed", "changed"), [(4, ["db"]), (1, ["db", "web"])])
def test_a_change_gets_its_migration_and_its_restarts_once(cluster, seed, changed):
    end = check(cluster, seed, shop(seed), shop(seed, changed))
    assert (end["code"], end["starts"]["job.batch/migrate"], end["starts"]["deployment.apps/web"]) == ("works", 2, 2)


def test_a_first_release_runs_a_named_task_once(cluster):
    services = {"seed": task(), "web": SERVER | after(COMPLETED, "seed")}
    end = check(cluster, 2, {}, services, named=["seed", "web"])
    assert (end["code"], end["starts"]["job.batch/seed"]) == ("works", 1)


def proxied(image):
    return {"web": SERVER | {"image": image}, "proxy": SERVER | after("service_started", "web") | {"command": ["nginx"]}}


def test_a_proxy_that_is_not_named_restarts_once(cluster):
    end = check(cluster, 0, proxied("web:1"), proxied("web:2"), named=["web"], with_dependencies=False)
    assert (end["code"], end["starts"]["deployment.apps/proxy"]) == ("works", 2)


def test_a_failure_goes_back_once(cluster):
    failing = {"last": task(1) | after("service_healthy", "proxy") | {"expose": ["80"]}}
    end = check(cluster, 1, proxied("web:1"), proxied("web:2") | failing)
    assert (end["code"], end["images"]["web"]) == ("taken-back", ("web:1", 1))
