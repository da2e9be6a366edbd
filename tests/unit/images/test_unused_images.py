"""Goal: a short disk costs only earlier builds that nothing names, the oldest first, and no more than it must. Method:
a real API server with workloads, and a node whose disk holds nothing but the images of the list."""

import asyncio
import time
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.images.image_list import Entry, entries, load_times
from knarr.agent.images.space_requests import REPEAT_SECONDS, SpaceRequests
from knarr.agent.node.pressure import Observation
from knarr.client import ApiError, Conflict, HttpClient, Informer, load_kubeconfig, resources
from knarr.client.events import Recorder
from knarr.client.informer import ObjectSink
from knarr.cluster.roles import admin_tasks
from knarr.conventions.image_space import REQUEST_LABEL, SpaceRequest
from knarr.conventions.loaded_images import LIST, LOADED_PREFIX, NAMESPACE, pinned_name
from knarr.images import collector, loading
from knarr.images import unused as unused_images
from knarr.ingress.settings import IMAGE
from knarr.kits.tasks import TaskSet
from knarr.manifests.apply import apply_files
from knarr.manifests.reader import Manifest
from knarr.testing.cluster import Cluster

from tests.support.polling import until

DAY = 86400.0


def entry(name):
    return Entry(f"r.io/{name}", f"sha256:{name.encode().hex():0>64}", 10)


def image_list(loaded):
    """loaded: the time of each image; None for one that an earlier release loaded."""
    times = {LOADED_PREFIX + each.key: str(at) for each, at in loaded.items() if at}
    data = {each.key: each.text() for each in loaded}
    return {"metadata": {"name": LIST, "annotations": times}, "data": data}


def names(found):
    return [each.name.removeprefix("r.io/") for each in found]


def test_a_tag_stays_while_its_pinned_form_is_in_use():
    tag = entry("web:1")
    pinned = tag._replace(name=pinned_name(tag.name, tag.digest))
    earlier = entry("web:1-0123456789ab")
    listed = image_list({earlier: 1, tag: 2, pinned: 3})
    listed["metadata"]["resourceVersion"] = "1"
    assert unused_images.classify(listed, [pinned.name]).all == [earlier]


def test_old_builds_go_first_and_what_was_just_loaded_goes_last():
    ages = {"web:10": None, "web:9": None, "tool:1": 9 * DAY, "web:11": DAY, "web:12": 60, "web:13": 5, "web:b": 5}
    ages |= {"db:1": 3 * DAY, "db:2": 2 * DAY, "pause:3": DAY, "k3s/mirrored-pause:3": DAY, "pinned:1": DAY}
    loaded = {entry(name): age and 10 * DAY - age for name, age in ages.items()} | {Entry(IMAGE, "sha256:1"): DAY}
    listed = image_list(loaded)
    listed["metadata"]["resourceVersion"] = "1"
    unused = unused_images.classify(listed, {"r.io/db:2", f"r.io/pinned@{entry('pinned:1').digest}"})
    assert names(unused.superseded) == ["web:9", "web:10", "db:1", "web:11", "web:12"]
    assert names(unused.last_builds) == ["tool:1", "web:13", "web:b"]


@pytest.fixture(scope="module")
def server():
    with Cluster(controllers=()) as cluster:
        yield cluster


@pytest.fixture
async def client(server):
    async with HttpClient(load_kubeconfig(server.kubeconfig)) as made:
        yield made
        await made.delete(resources.CONFIG_MAPS, LIST, NAMESPACE)


async def listed(client):
    return sorted(names(entries(await loading.read_image_list(client))))


async def test_whatever_can_start_a_pod_keeps_its_images(client):
    def template(name):
        spec = {"containers": [{"name": "c", "image": f"r.io/{name}:1"}]}
        return {"metadata": {"labels": {"a": "b"}}, "spec": spec}

    def workload(name):
        return {"spec": {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template(name)}}

    def job(name):
        made = template(name)
        made["spec"]["restartPolicy"] = "Never"
        return {"spec": {"template": made}}

    pod = template("pod")["spec"] | {"initContainers": [{"name": "i", "image": "r.io/init:1"}]}
    pod["volumes"] = [{"name": "v", "image": {"reference": "r.io/volume:1"}}]
    bodies = {
        resources.PODS: {"spec": pod},
        resources.DEPLOYMENTS: workload("deployment"),
        resources.REPLICA_SETS: workload("replicaset"),
        resources.STATEFUL_SETS: workload("statefulset"),
        resources.DAEMON_SETS: {"spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template("daemonset")}},
        resources.CONTROLLER_REVISIONS: {"revision": 1, "data": workload("controllerrevision")},
        resources.JOBS: job("job"),
        resources.CRON_JOBS: {"spec": {"schedule": "0 0 1 1 *", "jobTemplate": job("cronjob")}},
        resources.POD_TEMPLATES: {"template": template("podtemplate")},
        resources.REPLICATION_CONTROLLERS: {"spec": {"replicas": 0, "template": template("replicationcontroller")}},
    }
    for resource, body in bodies.items():
        header = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": "a"}}
        await client.create(resource, header | body, "default")
    used = sorted(f"{name}:1" for name in ("init", "volume", *(resource.kind.lower() for resource in bodies)))
    await loading.patch_image_list(client, {each.key: each.text() for each in map(entry, (*used, "other:1"))})
    unused = await unused_images.find(client)
    assert names(unused.all) == names(unused.last_builds) == ["other:1"]

    await loading.patch_image_list(client, {entry("other:1").key: entry("other:1")._replace(size=11).text()})
    with pytest.raises(Conflict):
        await unused_images.remove(client, unused, unused.all)
    await unused_images.remove(client, await unused_images.find(client), unused.all)
    assert await listed(client) == used
    assert len(load_times(await loading.read_image_list(client))) == len(used)


async def test_a_custom_resource_a_variable_and_an_argument_keep_their_images(client):
    version = {"name": "v1", "served": True, "storage": True}
    version["schema"] = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {"group": "example.com", "scope": "Cluster", "names": {"plural": "dbs", "kind": "Db"}, "versions": [version]}
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
    database = {"apiVersion": "example.com/v1", "kind": "Db", "spec": {"imageName": "r.io/custom:1"}}
    named = (definition | {"metadata": {"name": "dbs.example.com"}}, database | {"metadata": {"name": "a"}})
    assert not await apply_files(client, [list(map(Manifest, named))], "test")
    container = {"name": "c", "image": "operator", "args": ["--helper=r.io/argument:1"]}
    container["env"] = [{"name": "WORKER", "value": "r.io/variable:1"}]
    template = {"metadata": {"name": "operator"}, "template": {"spec": {"containers": [container]}}}
    await client.create(resources.POD_TEMPLATES, template, "default")
    loaded = [entry(name) for name in ("custom:1", "argument:1", "variable:1", "custom:10")]
    await loading.patch_image_list(client, {each.key: each.text() for each in loaded})
    assert names((await unused_images.find(client)).all) == ["custom:10"]
    assert await unused_images.users_of(client, loaded[:1], pytest.fail) == {loaded[0]: ["Db a"]}


async def test_removing_an_image_that_is_in_use_warns(client, server, monkeypatch):
    monkeypatch.setattr(loading, "admin_client", lambda _: HttpClient(load_kubeconfig(server.kubeconfig)))
    template = {"spec": {"containers": [{"name": "c", "image": "r.io/nightly:1"}]}}
    await client.create(resources.POD_TEMPLATES, {"metadata": {"name": "nightly"}, "template": template}, "default")
    await loading.patch_image_list(client, {each.key: each.text() for each in map(entry, ("nightly:1", "old:1"))})
    await asyncio.to_thread(loading.remove, Mock(), ["r.io/nightly:1", "r.io/old:1"], say := Mock())
    assert await listed(client) == []
    say.assert_called_once()
    assert "r.io/nightly:1 is removed, but still named by PodTemplate default/nightly;" in say.call_args.args[0]


async def test_the_list_has_a_limit(client, monkeypatch):
    monkeypatch.setattr(loading, "ENTRIES_MAX", 2)
    await client.create(resources.CONFIG_MAPS, image_list({entry(f"web:{n}"): n for n in range(1, 5)}), NAMESPACE)
    await loading._remove_excess(client, say := Mock())
    assert await listed(client) == ["web:3", "web:4"] and "r.io/web:1, r.io/web:2" in say.call_args.args[0]


async def test_the_limit_never_costs_the_last_build_of_a_repository(client, monkeypatch):
    monkeypatch.setattr(loading, "ENTRIES_MAX", 1)
    loaded = {entry("tool:1"): 1, entry("web:1"): 2, entry("web:2"): 3}
    await client.create(resources.CONFIG_MAPS, image_list(loaded), NAMESPACE)
    await loading._remove_excess(client, say := Mock())
    assert await listed(client) == ["tool:1", "web:2"] and "`knarr image prune`" in say.call_args.args[0]


async def create_node(client, name, loaded, labels=None):
    status = {"images": [{"names": [each.name, each.reference], "sizeBytes": each.size} for each in loaded]}
    return await client.create(resources.NODES, {"metadata": {"name": name, "labels": labels}, "status": status})


async def test_nothing_goes_for_an_outdated_request_or_while_workloads_cannot_be_read(client, monkeypatch):
    loaded = {entry(f"web:{n}"): n for n in (1, 2)}
    revision = int(
        (await client.create(resources.CONFIG_MAPS, image_list(loaded), NAMESPACE))["metadata"]["resourceVersion"]
    )
    for name, request in (("late", SpaceRequest(99, revision - 1).text()), ("odd", "x")):
        await create_node(client, name, loaded, {REQUEST_LABEL: request})
    await collector.respond_to_nodes(client, Recorder(client, "test"))
    assert not (await client.list(resources.NODES, label_selector=REQUEST_LABEL))["items"]

    await create_node(client, "current", loaded, {REQUEST_LABEL: SpaceRequest(99, revision).text()})
    monkeypatch.setattr(unused_images, "_WORKLOADS", (resources.PODS, resources.Resource("", "v1", "no", "No", True)))
    with pytest.raises(ApiError):
        await collector.respond_to_nodes(client, Recorder(client, "test"))
    await client.delete(resources.NODES, "current")
    assert await listed(client) == ["web:1", "web:2"]


async def test_a_node_gets_the_space_that_it_needs_and_reports_the_rest(client):
    loaded = {entry(f"web:{n}"): n for n in range(1, 9)} | {entry("new:1"): time.time()}
    await client.create(resources.CONFIG_MAPS, image_list(loaded), NAMESPACE)
    node = Mock(node=await create_node(client, "n1", loaded))
    synced = SimpleNamespace(revision=0, has_any=lambda: True, count=len(loaded), others=0)

    def on_node(found):
        node.node = max(node.node, found, key=lambda each: int(each["metadata"]["resourceVersion"]))

    def on_list(_event, found, _before):
        synced.revision, synced.count = int(found["metadata"]["resourceVersion"]), len(found["data"])

    def measure():
        return Observation(100 - 10 * synced.count - synced.others, 100)

    def is_short():
        return measure().available < 15

    node.on_update = on_node
    requests = SpaceRequests(client, node, synced, measure=measure, remove_garbage=AsyncMock())
    tasks, node_sink = TaskSet("test"), ObjectSink(lambda _event, found, _before: on_node(found))
    tasks.spawn(Informer(client, resources.NODES, node_sink, field_selector="metadata.name=n1").run())
    tasks.spawn(
        Informer(client, resources.CONFIG_MAPS, ObjectSink(on_list), field_selector=f"metadata.name={LIST}").run()
    )
    tasks.spawn(admin_tasks._collect_images(client))
    try:
        assert requests.reclaim(is_short)
        await until(requests._attempt.done)
        assert await listed(client) == ["new:1", *(f"web:{n}" for n in range(2, 9))]

        requests._short_at = 0.0
        assert requests.reclaim(lambda: True)
        await until(requests._attempt.done)
        assert not requests.reclaim(lambda: True)
        assert await listed(client) == ["new:1", "web:8"] and requests.describe_unused() == "20 B"
        events = (await client.list(resources.EVENTS, field_selector="reason=LoadedImagesRemoved"))["items"]
        assert any(event["message"].endswith(": r.io/web:1") for event in events)
    finally:
        await requests.close()
        await tasks.close()


async def test_eviction_waits_neither_for_a_silent_master_nor_while_the_disk_fills(monkeypatch):
    state = SimpleNamespace(now=0.0, available=12)
    node = Mock(node={"metadata": {"name": "n1", "labels": {REQUEST_LABEL: "1-1"}}})
    requests = SpaceRequests(
        client := AsyncMock(),
        node,
        Mock(revision=1),
        measure=lambda: Observation(state.available, 100),
        remove_garbage=AsyncMock(),
        clock=lambda: state.now,
    )
    monkeypatch.setattr("knarr.agent.images.space_requests.RESPONSE_SECONDS", 0.01)
    assert requests.reclaim(lambda: True)
    state.available = 8
    assert not requests.reclaim(lambda: True)
    await requests._attempt
    for state.now in range(10, int(REPEAT_SECONDS) + 1, 10):
        assert not requests.reclaim(lambda: True)
    await asyncio.wait([requests._attempt])
    assert client.patch.call_count == 2
