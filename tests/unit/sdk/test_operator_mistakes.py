"""Goal: an operator has exactly its roles; its mistakes fail a test with their cause, and are logged in production.
Method: operators that send one write when a ConfigMap of the test appears."""

import asyncio
import socket
import sys
import threading
import uuid
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Annotated, Any

import pytest
from knarr import Cluster
from knarr.client import ApiError
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.resources import CONFIG_MAPS, NAMESPACES, SECRETS
from knarr.controllers.runtime.lease import Election
from knarr.operators import Controller, Itself, Plan, Resource, Row, Views, Watch, Write, Writes, controller, own, roles
from knarr.operators.election import ElectionWithSubstitute
from knarr.testing.operator import OperatorError

from tests.support.clusters import free_port
from tests.support.doc_examples import blocks
from tests.support.operators import in_production
from tests.support.polling import DEADLINE_SECONDS, eventually

WEBS = Resource("example.com", "v1", "webs", "Web")
WRITES = (Writes(CONFIG_MAPS, ("apply", "update")), Writes(WEBS, ("apply",)))


class Map(Row, resource=CONFIG_MAPS):
    pass


class Space(Row, resource=NAMESPACES):
    pass


class Misspelled(Row):
    image: Annotated[str, "spec.imgae"]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=()) as started:
        started.client.apply(blocks("operators.md", "yaml")[0])
        started.client.wait("crd/webs.example.com", "condition=Established", timeout=DEADLINE_SECONDS)
        yield started


@pytest.fixture
def name() -> str:
    return f"n{uuid.uuid4().hex[:8]}"


def create(cluster: Cluster, name: str, namespace: str = "default") -> None:
    cluster.client.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace}})


def writing(name: str, write: Callable[[Map], Write]) -> Controller:
    def reconcile(views: Views, key: str, _now: object) -> Plan:
        row = views[Map].get(*key.split("/"))
        return Plan([write(row)] if row and row.name == name else [])

    return Controller(name, name, (Watch(CONFIG_MAPS, Map, (Itself(),)),), WRITES, reconcile)


def watching(name: str, resource: Resource, row: type = Row) -> Controller:
    return Controller(name, name, (Watch(resource, row, (Itself(),)),), (), lambda *_: Plan())


MISTAKES: dict[str, Callable[[Any], Write]] = {
    'cannot create resource "secrets"': lambda row: Write("create", SECRETS, "default", "a", {}),
    'cannot delete resource "configmaps"': lambda row: Write("delete", CONFIG_MAPS, "default", row.name),
    'unknown field "dtaa"': lambda row: Write("create", CONFIG_MAPS, "default", "a", {"dtaa": {}}),
    'unknown field "daat"': lambda row: Write("patch", CONFIG_MAPS, "default", row.name, {"daat": {"a": "b"}}),
    "cannot unmarshal": lambda row: Write("create", CONFIG_MAPS, "default", "a", {"data": {"a": 1}}),
    "replcas: field not declared": lambda row: own(row, WEBS, {"spec": {"image": "a", "replcas": 2}}),
    "ignores the status": lambda row: Write("patch", WEBS, "default", "a", {"status": {"ready": 1}}),
    "no subresource 'status'": lambda row: Write("patch", CONFIG_MAPS, "default", "a", {}, "status"),
    "before the name": lambda row: Write("patch", CONFIG_MAPS, row.name, row.namespace, {}, missing_ok=True),
    "no attribute 'nmae'": lambda row: row.nmae,
    "SystemExit: 3": lambda row: sys.exit(3),
}


@pytest.mark.parametrize("cause", MISTAKES)
def test_a_mistake_is_raised_with_its_cause(cluster: Cluster, name: str, cause: str) -> None:
    with cluster.add_operator(writing(name, MISTAKES[cause])), pytest.raises(OperatorError, match=cause):
        create(cluster, name)
        cluster.client.wait("secret/never", "create", timeout=DEADLINE_SECONDS)


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_mistake_interrupts_a_wait(cluster: Cluster, name: str, is_async: bool) -> None:
    waiting = threading.Event()

    async def reconcile(*_: object) -> None:
        await asyncio.to_thread(waiting.wait, DEADLINE_SECONDS)
        await asyncio.sleep(0.1)

    cluster.add_operator(Controller(name, name, (), (), reconcile, initial=("/",)))
    async with cluster.connect() as client:
        with pytest.raises(OperatorError, match="must return a Plan"):
            wait = client.wait if is_async else cluster.client.wait
            await wait("namespace/default", lambda _: waiting.set(), timeout=None)


def test_add_operator_rejects_what_the_server_does_not_have(cluster: Cluster, name: str) -> None:
    for cause, operator in {
        "did you mean 'image'": watching(name, WEBS, Misspelled),
        "plural='webs'": watching(name, replace(WEBS, plural="web")),
        "never reconciles": replace(watching(name, WEBS), watches=(Watch(WEBS, Row),)),
    }.items():
        with pytest.raises(OperatorError, match=cause):
            cluster.add_operator(operator)


def test_an_operator_among_the_clusters_controllers_has_only_its_roles(name: str) -> None:
    plan = Plan([Write("create", SECRETS, "default", "a", {})])
    operator = Controller(name, name, (), (), lambda *_: plan, initial=("/",))
    with pytest.raises(OperatorError, match="cannot create"), Cluster(controllers=(operator,)) as started:
        started.client.wait("secret/a", "create", timeout=DEADLINE_SECONDS)


def test_a_timeout_names_the_missing_definition(cluster: Cluster, name: str) -> None:
    operator = watching(name, Resource("late.example", "v1", "lates", "Late"))
    with pytest.raises(TimeoutError, match=r"the server has no .*lates"), cluster.add_operator(operator):
        cluster.client.wait("secret/never", "create", timeout=0)


def test_an_operator_is_replaced_confined_to_its_namespace_and_stopped(cluster: Cluster, name: str) -> None:
    seen: list[str] = []
    operator = replace(watching(name, CONFIG_MAPS), reconcile=lambda views, key, now: seen.append(key) or Plan())
    cluster.add_operator(operator)
    with cluster.add_operator(operator, watch_namespace="default"):
        create(cluster, name, "kube-system")
        create(cluster, name)
        eventually(lambda: f"default/{name}" in seen)
    create(cluster, f"{name}-late")
    assert name not in str(cluster.client.list("roles") + cluster.client.list("clusterrolebindings"))
    assert [key for key in seen if name in key] == [f"default/{name}"]


def test_a_cluster_scoped_owner_is_woken_by_its_dependent(cluster: Cluster, name: str) -> None:
    @controller(Space, owns=[Map])
    async def spaces(space: Space, _views: Views) -> Plan:
        return Plan([own(space, Map, {"data": {"a": "b"}}, name=name, namespace=space.name)])

    with cluster.add_operator(spaces):
        cluster.client.wait(f"cm/{name}", "create", timeout=DEADLINE_SECONDS)
        cluster.client.patch(f"cm/{name}", {"data": {"a": "changed"}})
        cluster.client.wait(f"cm/{name}", "jsonpath={.data.a}=b", timeout=DEADLINE_SECONDS)


@pytest.mark.parametrize(("verb", "patch_type"), [("update", "merge"), ("patch", "json"), ("patch", "apply")])
def test_a_revision_is_a_precondition(cluster: Cluster, name: str, verb: Any, patch_type: Any) -> None:
    stale = iter([1])

    def write(row: Map) -> Write:
        revision = next(stale, row.revision)
        data = {"stale": str(revision == 1)}
        body = [{"op": "add", "path": "/data", "value": data}] if patch_type == "json" else {"data": data}
        return Write(verb, CONFIG_MAPS, "default", name, body, patch_type=patch_type, uid=row.uid, revision=revision)

    with cluster.add_operator(writing(name, write)):
        create(cluster, name)
        assert (
            cluster.client.wait(f"cm/{name}", "jsonpath={.data.stale}", timeout=DEADLINE_SECONDS).data.stale == "False"
        )


def test_production_logs_unknown_fields_and_goes_on(
    cluster: Cluster, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    operator = writing(name, lambda _: Write("patch", CONFIG_MAPS, "default", name, {"data": {"a": "b"}, "dtaa": 1}))
    with in_production(cluster, replace(operator, watches=(*operator.watches, Watch(WEBS, Misspelled)))):
        create(cluster, name)
        eventually(lambda: "dtaa" in caplog.text and "imgae" in caplog.text)
    assert cluster.client.get(f"cm/{name}").data == {"a": "b"}


def test_a_rejected_write_is_logged_with_its_cause(
    cluster: Cluster, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with cluster.add_operator(writing(name, lambda _: Write("create", CONFIG_MAPS, "default", "No_Name", {}))):
        create(cluster, name)
        eventually(lambda: any(each.startswith("write failed") and "No_Name" in each for each in caplog.messages))


def fetch(port: int, path: str) -> str:
    try:
        with socket.create_connection(("127.0.0.1", port)) as connection, connection.makefile() as response:
            connection.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
            return response.read()
    except ConnectionRefusedError:
        return ""


def test_leader_and_standby_are_ready_only_with_their_permissions(cluster: Cluster, name: str) -> None:
    operator, ports = watching(name, WEBS), [free_port("127.0.0.1") for _ in range(2)]
    one, other = (in_production(cluster, operator, name, lease="lock", port=at, address="127.0.0.1") for at in ports)
    with one, other:
        assert " 503 " in eventually(lambda: "lease='lock'" in (text := fetch(ports[0], "/readyz")) and text)
        assert " 200 " in fetch(ports[0], "/healthz")
        cluster.client.apply(roles(operator, lease="lock")[3:])
        eventually(lambda: all("webs.example.com cannot be listed" in fetch(port, "/readyz") for port in ports))
        cluster.client.apply(roles(operator, lease="lock"))
        eventually(lambda: all(" 200 " in fetch(port, "/readyz") for port in ports))
        assert any(f'workqueue_depth{{name="{name}"}}' in fetch(port, "/metrics") for port in ports)


async def test_only_one_candidate_creates_a_lease_that_is_allowed_by_name(cluster: Cluster, name: str) -> None:
    cluster.client.apply(roles(watching(name, WEBS)))
    user = load_kubeconfig(cluster.kubeconfig).with_headers(Impersonate_User=f"system:serviceaccount:default:{name}")
    async with HttpClient(user) as client:
        created = [await Election(client, name, each)._create({"metadata": {"name": name}}) for each in "ab"]
    assert created == [True, False]


def test_an_operator_works_with_a_lease_that_its_roles_do_not_name(
    cluster: Cluster, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("knarr.operators.election.DURATION_SECONDS", 1)
    monkeypatch.setattr("knarr.controllers.runtime.lease._RETRY", 0.2)
    operator = writing(name, lambda _: Write("patch", CONFIG_MAPS, "default", name, {"data": {"a": "b"}}))
    cluster.client.apply(roles(operator))
    with in_production(cluster, operator, name, lease="other"):
        create(cluster, name)
        cluster.client.wait(f"cm/{name}", "jsonpath={.data.a}=b", timeout=DEADLINE_SECONDS)


async def test_candidates_with_and_without_access_to_a_lease_exclude_each_other(
    cluster: Cluster, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for constant in (
        "operators.election.DURATION_SECONDS",
        "controllers.runtime.lease.DURATION_SECONDS",
        "controllers.runtime.lease._RENEW_DEADLINE",
    ):
        monkeypatch.setattr(f"knarr.{constant}", 3600)
    cluster.client.apply(roles(watching(name, WEBS)))
    connection, lock = load_kubeconfig(cluster.kubeconfig), f"{name}-lock"
    user = connection.with_headers(Impersonate_User=f"system:serviceaccount:default:{name}")

    async def attempt(*candidates: Election) -> list[bool]:
        return [await each._try_acquire_or_renew() for each in candidates]

    async with HttpClient(connection) as wide, HttpClient(user) as narrow:
        admin = ElectionWithSubstitute(wide, lock, "admin", name)
        pod, standby = (ElectionWithSubstitute(narrow, lock, each, name) for each in "ab")
        assert await attempt(admin, pod, pod, admin) == [True, False, False, False]
        assert not admin.is_held()
        await admin.release()
        cluster.client.patch(f"lease/{name}", {"spec": {"holderIdentity": ""}}, namespace="kube-system")  # It expires.
        assert await attempt(pod, standby, admin) == [True, False, False]
        cluster.client.apply(roles(watching(name, WEBS), lease=lock))
        assert await attempt(standby, pod, admin) == [False, True, False]


def test_a_timeout_names_the_class_of_the_last_exception(cluster: Cluster, name: str) -> None:
    create(cluster, name)
    with pytest.raises(TimeoutError, match="KeyError: 'x'"), cluster.add_operator(writing(name, lambda _: {}["x"])):
        eventually(lambda: name in str(cluster.client.list("events")))
        cluster.client.wait("secret/never", "create", timeout=0)


@pytest.mark.parametrize("options", [{}, {"lease": "lock"}, {"watch_namespace": "default", "lease": "lock"}])
def test_roles_allow_only_what_is_declared(cluster: Cluster, name: str, options: dict[str, str]) -> None:
    operator = watching(name, Resource("example.com", "v1", "secrets", "Secret"))
    watches = (*operator.watches, Watch(CONFIG_MAPS, Map), Watch(NAMESPACES, Space))
    cluster.client.apply(roles(replace(operator, watches=watches), **options))

    def can(verb: str, resource: str, namespace: str = "", **more: str) -> bool:
        attributes = {"verb": verb, "resource": resource, "namespace": namespace, **more}
        spec = {"user": f"system:serviceaccount:default:{name}", "resourceAttributes": attributes}
        path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
        return cluster.client.http.call("POST", path, None, {"spec": spec})["status"]["allowed"]

    home, group = options.get("watch_namespace", "kube-system"), "coordination.k8s.io"
    eventually(lambda: can("update", "leases", home, group=group, name=options.get("lease", name)))
    assert can("list", "configmaps", "default") and can("list", "namespaces") and not can("list", "secrets", "default")
    assert can("list", "configmaps", "kube-system") == ("watch_namespace" not in options)
    assert not can("update", "leases", home, group=group, name="kube-scheduler")
    assert not can("create", "leases", "kube-node-lease", group=group)


def test_a_hollow_node_says_that_it_has_no_logs(cluster: Cluster) -> None:
    spec = {"nodeName": cluster.add_nodes(1)[0], "containers": [{"name": "c", "image": "web:1"}]}
    cluster.client.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec})
    with pytest.raises(ApiError, match="node-1 is a hollow node"):
        cluster.client.logs("p")
    with pytest.raises(ApiError, match="node-1 is a hollow node"):
        cluster.client.exec("p", ["true"])


def test_the_clusters_arguments_are_checked(cluster: Cluster) -> None:
    with pytest.raises(ValueError, match="with a unit"):
        cluster.add_nodes(1, memory=32)
    with pytest.raises(TypeError, match="a number of nodes"):
        cluster.add_nodes(-1)
    with pytest.raises(ValueError, match="cannot go back"):
        cluster.advance(hours=-1)
