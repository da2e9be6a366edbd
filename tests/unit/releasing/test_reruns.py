"""Goal: an atomic apply that is cut off after any write, and run again, ends like one that was not disturbed.
Method: seeded sets of manifests on hollow nodes. Each cut gets a namespace of its own."""

import random

import pytest
from knarr.client.wire import Blocking
from knarr.releasing import ReleaseFailed, ReleaseUnverified

from tests.support import interruptions, plans
from tests.support.polling import eventually
from tests.unit.releasing import atomic
from tests.unit.releasing.atomic import claim, database, exiting, job, settings, web

cluster = atomic.cluster


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    plans.skip_plans(monkeypatch)
    interruptions.hurry(monkeypatch)


def reader(**annotations):
    item = web(1, "reader", container={"envFrom": [{"configMapRef": {"name": "settings"}}]})
    return item | {"metadata": {"name": "reader", "annotations": annotations}}


def nightly(version):
    template = plans.template("nightly", image=f"nightly:{version}", restartPolicy="Never")
    spec = {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": template}}}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"}, "spec": spec}


def cache(version):
    return {"apiVersion": "example.com/v1", "kind": "Cache", "metadata": {"name": "one"}, "spec": {"size": version}}


@pytest.fixture(scope="module")
def caches(cluster):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Cache", "plural": "caches"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    kind = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    cluster.client.apply(kind | {"metadata": {"name": "caches.example.com"}, "spec": spec})
    cluster.client.wait("crd/caches.example.com", "condition=Established")


def check(cluster, seed, first, second, watch=0, before_each_run=lambda client: None):
    """first, second: functions from a client to the manifests."""
    clients = []

    def new_trial():
        clients.append(client := atomic.in_new_namespace(cluster))
        http = client._client._http
        client.apply(first(client), atomic=True, watch=0, accept=["operator", "not-judged"])
        objects = second(client)
        random.Random(seed).shuffle(objects)

        def run(wire):
            before_each_run(client)
            http.wire = wire
            try:
                client.apply(objects, atomic=True, watch=watch, timeout=120)
            except ReleaseFailed as failure:
                return failure.state
            except ReleaseUnverified as doubt:
                return sorted(each.type for each in doubt.unknowns)
            finally:
                http.wire = Blocking()
            return "works"

        return run, lambda: interruptions.end_state(http, client.namespace)

    try:
        return interruptions.check_every_cut(new_trial, seed)
    finally:
        for each in clients:
            each.delete(f"namespace/{each.namespace}")
            each.close()


@pytest.mark.usefixtures("caches")
def test_what_cannot_be_told_stays_unknown(cluster):
    def version(number):
        return lambda _: [settings(number), reader(), cache(number), nightly(number), web(number)]

    assert check(cluster, 0, version(1), version(2))["code"] == ["not-judged", "operator", "ungated"]


def test_a_reader_that_a_controller_restarts_is_waited_for(cluster):
    def version(number):
        return lambda _: [settings(number), reader(**{"knarr.dev/restart-on-change": "true"})]

    end = check(cluster, 0, version(1), version(2))
    assert (end["code"], end["starts"]) == ("works", {"deployment.apps/reader": 2})


def test_a_job_that_deletes_itself_runs_once(cluster):
    def wait_until_gone(client):
        eventually(lambda: not client.list("jobs"))

    migration = job("migrate", 0)
    migration["spec"]["ttlSecondsAfterFinished"] = 0
    end = check(cluster, 1, lambda _: [web(1)], lambda _: [web(2), migration], before_each_run=wait_until_gone)
    assert (end["code"], end["starts"]["job.batch/migrate"]) == ("works", 1)


def test_a_failure_goes_back_once_if_the_database_keeps_its_program(cluster):
    def version(cpu, application):
        return lambda client: [claim(client, "data"), database(1, cpu=cpu), application]

    end = check(cluster, 2, version("10m", web(1)), version("20m", exiting(web(2), after=1)), watch=100)
    assert (end["code"], end["starts"]) == ("taken-back", {"deployment.apps/db": 3, "deployment.apps/web": 3})
