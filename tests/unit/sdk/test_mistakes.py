"""Goal: the call that has a mistake reports it, and changes nothing. Method: wrong calls against a `Cluster`."""

import asyncio
import inspect
import io
import time

import pytest
import yaml
from knarr import Client
from knarr.client import BadRequest, Forbidden, Invalid
from knarr.client.resources import CONFIG_MAPS
from knarr.sdk.client import InputError
from knarr.sdk.objects import wrap_dicts
from knarr.types import Pod

from tests.support.polling import DEADLINE_SECONDS
from tests.unit.sdk.test_client import pod

NAMESPACE = "mistakes"
MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kept", "namespace": NAMESPACE}}
V1_CONFIG_MAP = type(
    "V1ConfigMap",
    (),
    {"__module__": "kubernetes.client.models", "to_dict": vars, "__iter__": lambda _: iter([("kind", "ConfigMap")])},
)()


@pytest.fixture(scope="module")
def client(knarr_cluster):
    with Client.sync(knarr_cluster.kubeconfig, namespace=NAMESPACE) as made:
        made.create([{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}, MAP, pod("web")])
        yield made
        made.delete("namespace", NAMESPACE)


async def asynchronous(*_):
    return False


MISTAKES = [
    (lambda c: c.list("pods", "app=web"), "looks like a selector"),
    (lambda c: c.list("nodes", {"app": "web"}), "namespace must be"),
    (lambda c: c.list("pods", "a,b"), "namespace must be"),
    (lambda c: c.list("pods", labels=["a=b"]), "labels must be a dict"),
    (lambda c: c.list("pods", labels={"app": None}), "not 'app' to None"),
    (lambda c: c.list("pods", labels={"app=": "web"}), "is not a label"),
    (lambda c: c.list("pods", labels={"app": "a,b"}), "is not a label"),
    (lambda c: c.list("pods", labels={"matchLabels": {}}), "pass its matchLabels"),
    (lambda c: c.list("pods", labels="status.phase!=Running"), "pass it in fields="),
    (lambda c: c.list("nodes", fields={"spec.unschedulable": True}), "strings to strings"),
    (lambda c: c.list("pod/web"), "that is one object"),
    (lambda c: c.delete_collection(MAP, all=True), "would select all of its kind"),
    (lambda c: c.watch("pods", since=0.5), "a resourceVersion"),
    (lambda c: c.informer("pods", on_change=asynchronous), "without async"),
    (lambda c: c.informer("pods", on_change=lambda event: None), "(type, new, old)"),
    (lambda c: c.informer("pods", index={"a": "{.spec.nodeName}"}), "a path such as"),
    (lambda c: c.informer("pods", index={"a": "spec.nodeNme"}).__enter__(), 'did you mean "nodeName"'),
    (lambda c: c.wait("pod/web", asynchronous), "without async"),
    (lambda c: c.wait("pod/web", lambda item: (False for _ in item)), "always true"),
    (lambda c: c.wait("pod/web", 30), "condition must be"),
    (lambda c: c.wait("pod/web", "rollout"), "has no rollout"),
    (lambda c: c.wait("pod/web-*", "delete"), "not a valid name"),
    (lambda c: c.wait(Pod, "web"), "name=NAME"),
    (lambda c: c.wait([MAP]), "one object"),
    (lambda c: c.create(V1_CONFIG_MAP), "sanitize_for_serialization"),
    (lambda c: c.create([V1_CONFIG_MAP]), "not a V1ConfigMap"),
    (lambda c: c.update(V1_CONFIG_MAP), "not a V1ConfigMap"),
    (lambda c: c.create([pod("first"), MAP | {"metadata": {}}]), "no metadata.name"),
    (lambda c: c.apply("manifests/"), "write Path"),
    (lambda c: c.apply(MAP, force="false"), "True or False"),
    (lambda c: c.apply(MAP, dry_run="none"), "True or False"),
    (lambda c: c.apply(MAP | {"metadata": {"generateName": "a"}}), "only with create"),
    (lambda c: c.patch("pod/web", {"status": {"message": "a"}}), "subresource='status'"),
    (lambda c: c.delete(yaml.dump(MAP), "prod"), "their own names"),
    (lambda c: c.delete(yaml.dump(MAP), namespace="prod"), "says namespace"),
    (lambda c: c.delete("app.yaml"), "for a file"),
    (lambda c: c.delete("pods", "app=web", missing_ok=True), "delete_collection"),
    (lambda c: c.delete("pods", ".."), "not a valid name"),
    (lambda c: c.delete("pods/"), "has no name"),
    (lambda c: c.delete([MAP, "pods"]), "names a kind"),
    (lambda c: c.delete("pod/web", grace_period=-1), "at least 0"),
    (lambda c: c.delete("pod/web", propagation=False), "'Orphan'"),
    (lambda c: c.delete_collection("cm"), "all=True"),
    (lambda c: c.delete_collection("cm", labels="a=b", all=True), "either"),
    (lambda c: c.delete_collection("cm", labels=" "), "labels is empty"),
    (lambda c: c.delete_collection("cm", fields="="), "fields is empty"),
    (lambda c: c.delete_collection("cm", labels={}, fields="metadata.name!=a"), "labels is empty"),
    (lambda c: c.delete_collection("cm", namespace="", all=True), "namespace is empty"),
    (lambda c: c.delete_collection("pv", namespace="a", all=True), "would not limit"),
    (lambda c: c.delete_collection("ns", labels="a=b"), "one by one"),
    (lambda c: c.evict("deployment/web"), "is not a Pod"),
    (lambda c: c.cordon("pod/web"), "is not a Node"),
    (lambda c: c.taint("a", "gpu=yes"), "has no effect"),
    (lambda c: c.logs("web", since=time.time()), "seconds ago"),
    (lambda c: c.search_logs(since=time.time()), "a time ago"),
    (lambda c: next(c.search_logs(where={"level": ["a", "b"]})), "where['level']"),
    (lambda c: c.exec("web", b"ls"), "list of words"),
    (lambda c: c.exec("web", ["rm", None]), "must be strings"),
    (lambda c: c.exec("web", "ls", "-l"), "name of a container"),
    (lambda c: c.exec("web", "cat", stdin=io.StringIO()), "stdin must be"),
    (lambda c: c.cp("", "web:/tmp"), "source must be a path"),
    (lambda c: c.http.call("DELETE", CONFIG_MAPS.path(NAMESPACE, "kept"), {"preconditions": {"uid": "a"}}), "body="),
    (lambda c: setattr(c, "namespace", "*"), "name of a namespace"),
]


@pytest.mark.parametrize(("call", "words"), MISTAKES, ids=[words for _, words in MISTAKES])
def test_a_mistake_is_reported_and_changes_nothing(client, call, words):
    with pytest.raises(InputError) as caught:
        call(client)
    assert words in str(caught.value) and "\n" not in str(caught.value)
    assert client.get(MAP)
    assert [each.metadata.name for each in client.list(Pod) if "deletionTimestamp" not in each.metadata] == ["web"]


async def test_every_argument_of_every_method_is_checked(knarr_cluster):
    async with Client(knarr_cluster.kubeconfig) as client:
        for name, method in inspect.getmembers(client, callable):
            for argument, declared in () if name.startswith("_") else inspect.signature(method).parameters.items():
                with pytest.raises(InputError, match=f"^{argument} must"):
                    await method(**{argument: "false" if declared.annotation is bool else object()})


async def test_the_http_client_does_not_widen_a_request(knarr_cluster, client):
    async with Client(knarr_cluster.kubeconfig) as other:
        with pytest.raises(InputError, match="would delete all configmaps"):
            await other.http.delete(CONFIG_MAPS, "", NAMESPACE)
        with pytest.raises(InputError, match="labelSelector must be"):
            await other.http.list(CONFIG_MAPS, label_selector=[])
        await other.http.call("DELETE", CONFIG_MAPS.path(NAMESPACE, "kept") + "?pretty=true", {"dryRun": "All"})
        assert await other.get(MAP, namespace="")


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda c: c.list("nodes", "node-1"), "'node-1' selects all"),
        (lambda c: c.list(MAP), "selects all of its kind"),
        (lambda c: c.list("pods", labels={"on": True}), "'True', not 'true'"),
        (lambda c: c.get(pod("other"), "web"), "replaces the object's name"),
        (lambda c: list(c.watch("cm", since=int(c.get(MAP).metadata.resourceVersion), timeout=0.01)), "not seconds"),
    ],
)
def test_what_may_be_meant_is_a_warning_at_the_callers_line(client, call, words):
    with pytest.warns(UserWarning, match=words) as caught:
        call(client)
    assert caught.pop(UserWarning).filename == __file__


@pytest.mark.filterwarnings("error::UserWarning")
def test_unusual_arguments_with_only_one_meaning_are_accepted(client):
    assert client.list("pods", labels=[], fields=())
    assert client.list("pods", labels={"app!": "other"}, fields={"metadata.name!": "other"})
    assert not client.list("pods", fields={"metadata.name!": "web"})
    client.apply(MAP | {"data": {"a": "b"}}, dry_run="1", force="")
    assert "data" not in client.get(MAP)
    client.delete(client.create(MAP | {"metadata": {"name": "brief"}}), grace_period=1.0)
    with client.informer("cm", index=()) as maps:
        assert maps.get("brief") not in maps


def test_an_assigned_namespace_is_used(knarr_cluster, client):
    with Client.sync(knarr_cluster.kubeconfig) as other:
        other.namespace = NAMESPACE
        with other.informer("cm") as maps:
            assert other.get("cm/kept") == maps.get("kept")


@pytest.mark.parametrize("type", ["merge", "strategic", "json"])
def test_a_typo_in_a_patch_is_one_short_line(client, type):
    patch = [{"op": "add", "path": "/spec/nodeNme", "value": "a"}] if type == "json" else {"spec": {"nodeNme": "a"}}
    with pytest.raises(Invalid, match=r"^Pod mistakes/web: .{,40}spec\.nodeNme.{,30}$"):
        client.patch("pod/web", patch, type=type)


def test_an_omitted_field_is_not_taken_for_a_typo():
    status = wrap_dicts({"replicas": 1, "updatedReplicas": 1})
    with pytest.raises(AttributeError, match=r"'readyReplicas'; if a field may be absent, read it with \.get"):
        _ = status.readyReplicas
    with pytest.raises(AttributeError, match="did you mean 'readyReplicas'"):
        _ = status.readyReplica


async def test_an_informer_that_cannot_start_raises(knarr_cluster, client, monkeypatch):
    monkeypatch.setattr("knarr.client.informer._REPORT_FAILURE_SECONDS", 0)
    async with Client(knarr_cluster.kubeconfig, namespace=NAMESPACE) as admin, asyncio.timeout(DEADLINE_SECONDS):
        with pytest.raises(InputError, match="has not started"):
            len(admin.informer("cm"))
        with pytest.raises(BadRequest):
            await admin.informer("cm", fields="no.such=field").__aenter__()
        with pytest.raises(ZeroDivisionError):
            await admin.informer("cm", index={"a": lambda _: 1 / 0}).__aenter__()
        async with Client(admin.http.connection.with_headers(Impersonate_User="nobody")) as nobody:
            with pytest.raises(Forbidden):
                await nobody.informer("cm").__aenter__()


def test_a_failed_informer_does_not_serve_old_objects(client):
    informer = client.informer("secrets", on_change=lambda *_: 1 / 0)
    secrets, deadline = informer.__enter__(), time.monotonic() + DEADLINE_SECONDS
    client.create(MAP | {"kind": "Secret"})
    with pytest.raises(ZeroDivisionError):
        while time.monotonic() < deadline:
            secrets.get("kept")
            time.sleep(0.02)
    with pytest.raises(ZeroDivisionError):
        informer.__exit__(None, None, None)
