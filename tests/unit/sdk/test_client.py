"""Goal: `Client` works as documented in docs/guides/python.md, with and without an event loop, and reports mistakes in
one line.

Method: the same calls against a control plane in this process, or against the cluster of TARGET_KUBECONFIG. Mistakes
that need no server must not send a request.
"""

import asyncio
import os
import pickle
from collections.abc import Iterator
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest
import yaml
from knarr import Client
from knarr.client import Conflict, ConnectionFailed, Invalid, NotFound
from knarr.client.kubeconfig import ConfigError, Connection
from knarr.codec import Quantity
from knarr.sdk.objects import InputError, Object, read_objects, wrap_dicts
from knarr.sdk.sync import SyncClient
from knarr.sdk.wait import WaitTimeout, parse
from knarr.testing.cluster import Cluster

from tests.support.polling import DEADLINE_SECONDS

NAMESPACE = "sdk"


def pod(name: str, **labels: str) -> dict[str, Any]:
    spec = {"containers": [{"name": "c", "image": "registry.k8s.io/pause:3.10"}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels}, "spec": spec}


@pytest.fixture(scope="module")
def kubeconfig(request: pytest.FixtureRequest) -> Path:
    if given := os.environ.get("TARGET_KUBECONFIG"):
        return Path(given)
    cluster: Cluster = request.getfixturevalue("knarr_cluster")
    return cluster.kubeconfig


@pytest.fixture(scope="module")
def client(kubeconfig: Path) -> Iterator[SyncClient]:
    with Client.sync(kubeconfig, namespace=NAMESPACE) as made:
        made.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
        made.wait("serviceaccount/default", "create", timeout=DEADLINE_SECONDS)
        yield made
        made.delete("namespace", NAMESPACE)


def test_objects_are_dicts_with_attributes() -> None:
    made: Any = wrap_dicts({"kind": "Pod", "metadata": {"name": "a", "labels": {"app": "x"}}, "items": [{"from": 1}]})
    assert made.metadata.labels.app == made["metadata"]["labels"]["app"] == "x"
    assert callable(made.items) and made["items"][0]["from"] == 1
    made.spec = {"nodeName": "n"}
    assert made.spec.nodeName == "n" and isinstance(made, dict) and repr(made) == "<Pod a>"
    with pytest.raises(AttributeError, match=r"Pod a has no field 'metdata'; did you mean 'metadata'\?"):
        _ = made.metdata
    with pytest.raises(AttributeError, match=r"read it with \.get\('finalizers'\)"):
        _ = made.metadata.finalizers


def test_manifests_are_read_from_everything(tmp_path: Path) -> None:
    text = "kind: A\napiVersion: v1\n---\n---\nkind: List\napiVersion: v1\nitems: [{kind: B, apiVersion: v1}]\n"
    (tmp_path / "all.yaml").write_text(text)
    assert (
        [item.kind for item in read_objects(text)]
        == [item.kind for item in read_objects(tmp_path / "all.yaml")]
        == ["A", "B"]
    )
    assert [item.kind for item in read_objects([{"kind": "A", "apiVersion": "v1"}, text])] == ["A", "A", "B"]
    for wrong, words in (
        ("all.yaml", r"write Path\('all.yaml'\)"),
        (tmp_path / "none.yaml", "No such file"),
        ({"kind": "A"}, "apiVersion is missing"),
        ("kind: A\napiVersion: v1\n---\n- 1\n", "document 2"),
        (7, "not int"),
        ("kind: A\napiVersion: v1\nmetadata:\n  name:a", "metadata must be an object"),
        ("kind: A\napiVersion: v1\nmetadata: {name: 123}", "metadata.name must be a string"),
    ):
        with pytest.raises(InputError, match=words):
            read_objects(wrong)


def test_what_can_be_waited_for() -> None:
    item = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}], "list": [{"a": 1}]}}
    for good in ("condition=Ready=false", "jsonpath={.status.phase}=Running", "jsonpath=.status.list[0].a=1"):
        assert parse(good)(item), good
    for bad in ("condition=Ready", "jsonpath={.status.phase}=Pending", "jsonpath={.status.none}"):
        assert not parse(bad)(item), bad
    with pytest.raises(InputError, match="did you mean 'condition=Ready'"):
        parse("conditon=Ready")


def test_null_is_no_value_and_a_list_is_compared_as_text() -> None:
    item = {"status": {"path": None, "names": ["a"]}}
    assert not parse("jsonpath={.status.path}")(item)
    assert parse("jsonpath={.status.names}=['a']")(item) and not parse("jsonpath={.status.names}=[]")(item)


def test_conditions_are_those_of_kubectl() -> None:
    status = {"observedGeneration": 1, "conditions": [{"type": "Ready", "status": "True"}]}
    item = {"metadata": {"generation": 2, "labels": {"a.b/c": "x=y"}}, "status": status}
    assert not parse("condition=Ready")(item), "the status describes an older spec"
    assert parse('jsonpath={.status.conditions[?(@.type=="Ready")].status}=True')(item)
    assert parse(r"jsonpath='{.metadata.labels.a\.b/c}'=x=y")(item)
    assert not parse("jsonpath={.status.conditions[1].status}=True")(item)


def test_objects_and_errors_can_be_pickled_and_dumped(client: SyncClient) -> None:
    account = client.get("serviceaccount/default")
    assert pickle.loads(pickle.dumps(account)).metadata.name == "default"
    assert yaml.safe_load(yaml.safe_dump(account)) == yaml.safe_load(yaml.dump(account)) == account
    with pytest.raises(NotFound) as caught:
        client.get("pod/none")
    for error in (caught.value, ConnectionFailed("down"), WaitTimeout("late", account)):
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
    assert yaml.safe_load(yaml.safe_dump(caught.value))["reason"] == "NotFound"


def test_an_object_with_a_quantity_can_be_pickled_copied_and_dumped():
    requests = Object(cpu=Quantity("500m"))
    assert pickle.loads(pickle.dumps(requests)) == deepcopy(requests) == requests
    assert yaml.safe_dump(requests) == yaml.dump(requests) == "cpu: 500m\n"


def test_a_directory_is_applied_with_its_crd_and_namespace_first(
    client: SyncClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "sdk.test", "scope": "Namespaced", "names": {"kind": "Box", "plural": "boxes"}}
    crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    items = [
        {"apiVersion": "sdk.test/v1", "kind": "Box", "metadata": {"name": "a"}},
        pod("first") | {"metadata": {"name": "first", "namespace": "sdk-new"}},
        crd | {"metadata": {"name": "boxes.sdk.test"}, "spec": spec | {"versions": [version]}},
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "sdk-new"}},
    ]
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "app").mkdir()
    with pytest.raises(InputError, match="contains no objects"):
        client.apply(Path("~/app"))
    for number, item in enumerate(items):
        (tmp_path / "app" / f"{number}.yaml").write_text(yaml.safe_dump(item), encoding="utf-16")
    assert [item.kind for item in client.apply(Path("~/app"))] == [item["kind"] for item in items]
    client.delete(Path("~/app"))
    client.wait("crd/boxes.sdk.test", "delete", timeout=DEADLINE_SECONDS)


def test_an_object_that_was_read_can_be_applied(client: SyncClient) -> None:
    client.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "read"}, "data": {"a": "1"}})
    settings = client.get("cm/read")
    settings.data.a = "2"
    assert client.apply(settings).data.a == "2"
    with pytest.raises(Conflict):
        client.apply(settings)


def test_objects_live_a_life(client: SyncClient) -> None:
    made = client.create(pod("life", app="life"))
    assert made.metadata.namespace == NAMESPACE and type(made) is Object
    ready = client.wait(made, timeout=60)
    assert ready.status.phase == "Running" and client.get("po", "life").spec.nodeName
    changed = client.patch("pod/life", {"metadata": {"labels": {"more": "yes"}}})
    with pytest.raises(Conflict):
        client.update(made | {"metadata": made.metadata | {"labels": {"x": "y"}}})
    changed.metadata.labels.more = "no"
    assert client.update(changed).metadata.labels == {"app": "life", "more": "no"}
    assert [item.metadata.name for item in client.list("pods", labels={"app": "life"})] == ["life"]
    assert client.list("pods", namespace="*", fields="metadata.name=life")[0].kind == "Pod"
    client.delete(changed, grace_period=0)
    client.wait("pod/life", "delete", timeout=60)
    with pytest.raises(NotFound):
        client.get("pod", "life")
    client.delete("pod/life", missing_ok=True)


def test_a_file_is_applied_and_a_deployment_scaled(client: SyncClient, tmp_path: Path) -> None:
    template = {"metadata": {"labels": {"app": "web"}}, "spec": pod("x")["spec"]}
    spec = {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"a": "b"}}
    assert [item.kind for item in client.apply([web, settings])] == ["Deployment", "ConfigMap"]
    client.scale("deployment/web", 3)
    done = client.wait("deploy/web", lambda item: item.status.get("readyReplicas") == 3, timeout=60)
    assert done.spec.replicas == 3
    assert client.apply(settings | {"data": {"a": "c"}}, dry_run=True).data.a == "c"
    assert client.get("cm", "web").data.a == "b"
    with pytest.raises(InputError, match="a ConfigMap cannot be scaled"):
        client.scale("cm/web", 1)
    evicted = client.list("pods", labels="app=web")[0]
    client.evict(evicted, grace_period=0)
    client.wait(evicted, "delete", timeout=60)
    client.delete("deployment/web")


def test_wrong_input_is_told_in_one_line_before_anything_is_sent(client: SyncClient) -> None:
    misspelt = pod("wrong") | {"spec": {"containres": []}}
    text = pod("wrong")
    text["spec"]["containers"][0]["env"] = [{"name": "A", "value": 1}]
    for call, words in (
        (lambda: client.get("pdo", "a"), "the server has no kind 'pdo'; did you mean 'pod'?"),
        (lambda: client.create(misspelt), 'Pod wrong: there is no field spec.containres; did you mean "containers"?'),
        (lambda: client.create(text), 'env[0].value must be a string, not 1: write "1" in quotes'),
        (lambda: client.get("pod"), "'pod' names a kind but no object: write 'pod/NAME'"),
        (lambda: client.create(pod("x") | {"apiVersion": "apps/v1"}), "its Pod is of apiVersion 'v1'"),
        (lambda: client.wait("pod/a", "redy"), "is not a condition"),
        (lambda: client.scale("deploy/a", -1), "replicas must be a number, at least 0, not -1"),
        (lambda: client.patch("deploy/a", []), "type='json'"),
    ):
        with pytest.raises(InputError) as caught:
            call()  # type: ignore[no-untyped-call]
        assert words in str(caught.value) and "\n" not in str(caught.value)
    with pytest.raises(Invalid) as refused:
        client.create(pod("Wrong_Name"))
    assert refused.value.causes()[0]["field"] == "metadata.name"


def test_time_runs_out_with_a_reason(client: SyncClient) -> None:
    client.create(pod("never") | {"spec": pod("x")["spec"] | {"nodeSelector": {"no": "such"}}})
    with pytest.raises(WaitTimeout, match="Pod sdk/never: no condition=Ready within 1 s: PodScheduled=False") as caught:
        client.wait("pod/never", timeout=1)
    assert caught.value.last.metadata.name == "never"


def test_a_wait_needs_no_time_limit(client: SyncClient) -> None:
    assert client.wait("namespace/default", "create", timeout=None).metadata.name == "default"


def test_a_connection_that_cannot_be_made_says_what_to_do(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ConnectionFailed, match=r"https://127.0.0.1:1: nothing listens there"):
        Client.sync(Connection(("https://127.0.0.1:1",))).get("pod", "a")
    with pytest.raises(ConfigError, match="no such file; pass another kubeconfig"):
        Client(tmp_path / "none")
    with pytest.raises(ConfigError, match="it should look like https://HOST:6443"):
        Client(Connection(("localhost:6443",)))
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr("knarr.client.kubeconfig.admin_kubeconfig", lambda: tmp_path / "none")
    with pytest.raises(ConfigError, match="set KUBECONFIG to a copy"):
        Client()


async def test_a_loop_watches_pages_and_keeps_informed(kubeconfig: Path, client: SyncClient) -> None:
    async with Client(kubeconfig, namespace=NAMESPACE) as asking:
        names = [f"many-{n}" for n in range(7)]
        maps = [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"n": name}} for name in names
        ]
        await asyncio.gather(*(asking.create(each) for each in maps))
        found = [
            item.metadata.name async for item in asking.list("configmaps", page=3) if item.get("data", {}).get("n")
        ]
        assert found == names
        changes = asking.watch("configmaps", fields={"metadata.name": "many-1"}, timeout=30)
        assert (await anext(changes)).type == "ADDED"
        gone = asyncio.Event()

        def told(kind: str, new: Any, old: Any) -> None:
            if kind == "DELETED":
                gone.set()

        async with asking.informer("cm", index={"n": "data.n"}, on_change=told) as held:
            assert held.by("n", "many-3")[0] is held.get("many-3")
            await asking.patch("cm/many-1", {"data": {"n": "other"}})
            await asking.delete("cm/many-1")
            assert [(await anext(changes)).type for _ in range(2)] == ["MODIFIED", "DELETED"]
            async with asyncio.timeout(DEADLINE_SECONDS):
                await gone.wait()
            assert held.get("many-1") is None and held.by("n", "many-1") == held.by("n", "other") == []
        await changes.aclose()
    with client.informer("cm") as held:
        assert held.get("many-2").data.n == "many-2"


def test_both_clients_have_the_same_names() -> None:
    def names(cls: type) -> set[str]:
        return {name for name in dir(cls) if not name.startswith("_")} - {"sync", "http"}

    assert names(Client) | {"iter_list", "iter_logs"} == names(SyncClient)  # These stand for `async for`.
