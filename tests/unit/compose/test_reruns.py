"""Goal: an `up` that is cut off after any write, and run again, ends like one that was not disturbed.
Method: seeded projects on hollow nodes. Each cut gets a namespace of its own."""

import random

import pytest
from knarr import Cluster
from knarr.client.history import read_changes
from knarr.client.wire import Blocking, finish
from knarr.compose.preparation import Prepared
from knarr.compose.request import Output, Request
from knarr.compose.up import release_project
from knarr.releasing.change import Options
from knarr.releasing.errors import ReleaseFailed

from tests.support import interruptions
from tests.support.plans import skip_plans
from tests.unit.compose.projects import after, application, project
from tests.unit.compose.sessions import Session

COMPLETED = "service_completed_successfully"
SERVER = {"healthcheck": {"test": ["CMD", "true"]}}


@pytest.fixture
def cluster():
    """One for each test, because a release costs more with each namespace of the earlier ones."""
    with Cluster() as made:
        made.add_nodes(1, pods=1000)
        yield made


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


@pytest.mark.parametrize(("seed", "changed"), [(2, ["db"]), (0, ["db", "web"])])
def test_a_change_gets_its_migration_and_its_restarts_once(cluster, seed, changed):
    end = check(cluster, seed, shop(seed), shop(seed, changed))
    assert (end["code"], end["starts"]["job.batch/migrate"], end["starts"]["deployment.apps/web"]) == ("works", 2, 2)


@pytest.mark.parametrize(("image", "runs"), [("web:2", 2), ("web:3", 3)])
def test_a_migration_runs_again_only_if_the_file_has_changed_since_the_cut(cluster, image, runs):
    def cut_before_web(title, state):
        if (title, state) == ("migrate", "completed"):
            raise KeyboardInterrupt

    session = Session(cluster)
    services = shop(0)
    session.up(services)
    services["web"]["image"] = "web:2"
    session.show = cut_before_web
    with pytest.raises(KeyboardInterrupt):
        session.up(services)
    del session.show
    services["web"]["image"] = image
    session.up(services)
    end = interruptions.end_state(session.stored.client, session.stored.namespace)
    assert (end["starts"]["job.batch/migrate"], end["images"]["web"]) == (runs, (image, 1))


def test_the_id_is_printed_before_anything_is_built_or_pulled(cluster):
    def prepare():
        said.append("building")
        return Prepared(application({"web": SERVER}))

    said = []
    stored = Session(cluster).stored
    options = Options(watch_seconds=0, say=said.append)
    release_project(stored, prepare, Request(project=project({"web": SERVER})), Output(), options)
    (change,) = finish(read_changes(stored.client, namespace=stored.namespace, group="apps", resource="deployments"))
    assert said[:2] == [f"starting the release {change.entry}", "building"]


def test_a_first_release_runs_a_named_task_once(cluster):
    services = {"seed": task(), "web": SERVER | after(COMPLETED, "seed")}
    end = check(cluster, 2, {}, services, named=["seed", "web"])
    assert (end["code"], end["starts"]["job.batch/seed"]) == ("works", 1)


def proxied(image):
    return {
        "web": SERVER | {"image": image},
        "proxy": SERVER | after("service_started", "web") | {"command": ["nginx"]},
    }


def test_a_proxy_that_is_not_named_restarts_once(cluster):
    end = check(cluster, 0, proxied("web:1"), proxied("web:2"), named=["web"], with_dependencies=False)
    assert (end["code"], end["starts"]["deployment.apps/proxy"]) == ("works", 2)


def test_a_failure_goes_back_once(cluster):
    failing = {"last": task(1) | after("service_healthy", "proxy") | {"expose": ["80"]}}
    end = check(cluster, 1, proxied("web:1"), proxied("web:2") | failing)
    assert (end["code"], end["images"]["web"]) == ("taken-back", ("web:1", 1))
