"""Goal: a master applies its manifests directory, never undoes a newer copy, and names the line of each mistake.
Method: the follower polls a real directory in virtual time, and writes to an API in memory."""

import asyncio
import itertools
import json
import os

import pytest
from knarr.client.resources import CONFIG_MAPS, SECRETS
from knarr.client.wire import finish
from knarr.manifests import directory, records
from knarr.manifests.follower import DirectoryFollower

from tests.support.jumping_clock import on_jumping_clock, run_on_jumping_clock
from tests.support.memory_api import MemoryApi, api_error

CRD = """{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: cats.example.com},
  spec: {group: example.com, scope: Namespaced, names: {plural: cats, kind: Cat},
    versions: [{name: v1, served: true}, {name: v2, served: false}, {name: v3, served: true}]}}"""
TIMES = itertools.count(1)


def item(name, kind="ConfigMap", version="v1", rest=""):
    return f"apiVersion: {version}\nkind: {kind}\nmetadata:\n  name: {name}\n{rest}\n"


def config_map(value, name="a"):
    return item(name, rest=f"data: {{key: '{value}'}}")


class Master:
    def __init__(self, api, root, name):
        self.api = api
        self.root = root / name
        self.root.mkdir()
        self.state_file = root / f"{name}.json"
        self.now = 0
        self.restart()

    def restart(self):
        self.follower = DirectoryFollower(self.api, self.root, self.root.name, self.state_file)

    def write(self, name, *documents):
        (self.root / name).write_text("---\n".join(f"{each.rstrip()}\n" for each in documents))
        os.utime(self.root / name, (0, next(TIMES)))

    def poll(self, count=2):
        """Returns the errors of all files."""

        async def polls():
            for _ in range(count):
                self.now += 2
                await self.follower.poll(self.now)

        run_on_jumping_clock(polls())
        errors = ((name, each) for name, file in self.state.items() for each in file["errors"])
        return [f"{name}:{each['line']}: {each['message']}" for name, each in errors]

    @property
    def state(self):
        return json.loads(self.state_file.read_text())


@pytest.fixture(autouse=True)
def _surroundings(monkeypatch):
    monkeypatch.setattr(directory, "open_for_writing", lambda _: set())
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def api():
    return MemoryApi()


@pytest.fixture
def master(api, tmp_path):
    return Master(api, tmp_path, "m1")


def value(api, name="a"):
    return api.find(CONFIG_MAPS, name, "default")["data"]["key"]


def test_a_file_is_applied_once_it_rests_and_then_only_when_it_changes(master, api):
    master.write("a.yaml", config_map(1))
    assert master.poll(1) == [] and master.state == {} and not api.requests
    assert master.poll(1) == [] and value(api) == "1"
    assert master.state["a.yaml"]["applied"] == {CONFIG_MAPS.path("default", "a"): [1, "ConfigMap a"]}
    api.remove(CONFIG_MAPS, "a", "default")
    api.requests.clear()
    saved = master.state_file.stat().st_ino
    master.poll(1)
    assert master.state_file.stat().st_ino == saved
    master.state_file.unlink()
    assert master.poll(40) == [] and not api.requests
    master.write("a.yaml", config_map(2))
    assert master.poll() == [] and value(api) == "2"
    (master.root / "a.yaml").unlink()
    assert master.poll() == [] and master.state == {} and value(api) == "2"


@on_jumping_clock
async def test_the_loop_polls(master, api):
    task = asyncio.create_task(master.follower.run())
    master.write("a.yaml", config_map(1))
    await asyncio.sleep(3)
    assert value(api) == "1" and not task.done()


def test_definitions_come_first_and_webhooks_last(master, api):
    hook = item("hook", "ValidatingWebhookConfiguration", "admissionregistration.k8s.io/v1")
    api.served.append(type(SECRETS)("admissionregistration.k8s.io", "v1", "hooks", "ValidatingWebhookConfiguration"))
    master.write("a.yaml", hook, item("tom", "Cat", "example.com/v1"))
    master.write("b.yaml", item("shop", "Namespace"), CRD)
    assert master.poll() == []
    applied = [each.rpartition("/")[2] for each in api.writes if each.startswith("PATCH")]
    assert applied == ["shop", "cats.example.com", "tom", "hook"]


def test_each_object_fails_alone(master, api):
    api.serves_new_crds = False
    api.put(CONFIG_MAPS, "going", "default", metadata={"deletionTimestamp": "2026-01-01T00:00:00Z"})
    api.failures = {"maps/unsendable": ValueError("too deep"), "dogs": api_error(422, "no dogs")}
    names = ("going", "unsendable", "good")
    objects = [item("web", "Deployment"), item("tom", "Cat"), *(config_map(1, name) for name in names), "kind: Pod"]
    master.write("a.yaml", *objects)
    master.write("b.yaml", CRD, CRD.replace("cats", "dogs"))
    master.write("c.yaml", "a: [")
    errors = master.poll()
    assert errors[:-1] == [
        "a.yaml:1: Deployment web: its apiVersion must be apps/v1, not v1",
        "a.yaml:7: Cat tom: v1 has no such kind; if it is a custom one, its CRD is missing",
        "a.yaml:11: ConfigMap going: it is being deleted",
        "a.yaml:17: ConfigMap unsendable: it cannot be sent: too deep",
        "a.yaml:29: apiVersion is missing",
        "b.yaml:2: CustomResourceDefinition cats.example.com: it is not served; see its conditions",
        "b.yaml:5: CustomResourceDefinition dogs.example.com: no dogs",
    ]
    assert errors[-1].startswith("c.yaml:") and list(master.state["a.yaml"]["applied"].values()) == [
        [23, "ConfigMap good"]
    ]


@pytest.mark.parametrize(
    ("failing", "said"),
    [("secrets", "0: cannot record it in the cluster: down"), ("/apis$", "1: ConfigMap a: down"), ("maps", ": down")],
)
def test_a_failure_is_retried_with_a_back_off_that_a_change_ends(master, api, failing, said):
    def attempts():
        return sum(each.startswith(f"GET {SECRETS.path('kube-system', record)}") for each in api.requests)

    record = records.record_name("a.yaml")
    api.failures[failing] = api_error(500, "down")
    master.write("a.yaml", config_map(1))
    (error,) = master.poll(20)
    assert error.endswith(said) and attempts() == 5
    master.write("b.yaml", "")
    master.poll(3)
    assert attempts() == 7
    api.failures.clear()
    assert master.poll() == [] and value(api) == "1"


def test_objects_that_the_cluster_deletes_itself_are_not_followed(master):
    ttl = "spec: {ttlSecondsAfterFinished: 5}"
    token = item("token", "Secret", rest="type: bootstrap.kubernetes.io/token")
    jobs = item("brief", "Job", "batch/v1", ttl), item("kept", "Job", "batch/v1")
    master.write("a.yaml", *jobs, token, item("plain", "Secret"), item("note", "Event"))
    assert master.poll() == []
    assert [title for _, title in master.state["a.yaml"]["applied"].values()] == ["Job kept", "Secret plain"]


def test_of_two_different_definitions_neither_wins(master, api):
    master.write("a.yaml", config_map(1))
    master.write("same.yaml", config_map(1))
    assert master.poll() == []
    (master.root / "same.yaml").unlink()
    master.write("b.yaml", config_map(2))
    conflict = "b.yaml:1: ConfigMap a: a.yaml has a different definition of it; keep only one"
    assert master.poll() == [conflict]
    master.write("a.yaml", "kind: ConfigMap")
    assert conflict in master.poll(8) and value(api) == "1"
    master.write("a.yaml", config_map(1, "other"))
    assert master.poll() == [] and value(api) == "2"


def test_a_file_that_is_being_written_waits(master, api, monkeypatch):
    master.write("a.yaml", config_map(1))
    monkeypatch.setattr(directory, "open_for_writing", set)
    assert master.poll() == ["a.yaml:0: a program is still writing it"]
    monkeypatch.setattr(directory, "open_for_writing", lambda _: master.write("a.yaml", config_map(2)) or set())
    assert master.poll(1) == ["a.yaml:0: a program is still writing it"] and not api.writes


def test_an_old_copy_on_another_master_undoes_nothing(master, api, tmp_path):
    other = Master(api, tmp_path, "m2")
    for each in (master, other):
        each.write("a.yaml", config_map(1))
        assert each.poll() == []
    master.write("a.yaml", config_map(2))
    master.restart()
    assert master.poll() == [] and value(api) == "2"
    other.restart()
    (error,) = other.poll()
    assert "a different copy is in force, that of m1;" in error
    (other.root / "a.yaml").rename(other.root / ".hidden")
    other.poll()
    (other.root / ".hidden").rename(other.root / "a.yaml")
    assert other.poll() == [error] and value(api) == "2"
    other.write("a.yaml", config_map(3))
    assert other.poll() == [] and value(api) == "3"


def test_of_two_masters_that_offer_at_once_the_first_wins(api):
    def offer_first(*_):
        api.before_write = lambda *_: None
        finish(records.offer(api, "a.yaml", "theirs", "m2", is_edited=False))

    api.before_write = offer_first
    assert finish(records.offer(api, "a.yaml", "ours", "m1", is_edited=False)) == ("theirs", ("m2",))
    assert len(api.writes) == 2
