"""A StorageVersionMigration rewrites every object, loses no write, and only then shortens a CRD's storedVersions.
Failures are played on plain dicts, and the rest on a real server."""

import asyncio
import json
from collections.abc import Iterator
from datetime import timedelta

import pytest
from knarr import Cluster
from knarr.client import ApiError, HttpClient, Object, Resource, load_kubeconfig
from knarr.client.resources import CUSTOM_RESOURCE_DEFINITIONS, NAMESPACES, STORAGE_VERSION_MIGRATIONS
from knarr.controllers.runtime.declare import Controller, Identity, MetadataList, Question, Watch
from knarr.controllers.runtime.main import RunConfig, serve
from knarr.controllers.runtime.plan import Plan
from knarr.controllers.runtime.wakes import Itself
from knarr.controllers.storage.storage_version_migrator import CONTROLLER
from knarr.kits.objects import condition_status, find_condition

from tests.support.migrations import migration_of, storing, versioned_definition
from tests.support.polling import until
from tests.unit.controllers.support import World

THINGS = Resource("example.com", "v1", "things", "Things")
NAMES = [f"t{number}" for number in range(50)]


class MigrationWorld(World):
    """A CRD with two pages of objects. Their patches fail while `error` is set."""

    def __init__(self) -> None:
        super().__init__(CONTROLLER)
        self.patched: set[str] = set()
        self.error: ApiError | None = None
        self.put(
            CUSTOM_RESOURCE_DEFINITIONS, versioned_definition("things") | {"status": {"storedVersions": ["v2", "v1"]}}
        )
        self.put(STORAGE_VERSION_MIGRATIONS, migration_of("things"))

    def respond(self, question: Question) -> Object | ApiError:
        if isinstance(question, MetadataList):
            names, token = (NAMES[30:], "") if question.path.endswith("=next") else (NAMES[:30], "next")
            return {"metadata": {"continue": token}, "items": [{"metadata": {"name": name}} for name in names]}
        served = {"name": "things", "kind": "Things", "namespaced": True, "verbs": ["list", "patch", "update"]}
        if question.path.startswith("/apis/example.com"):
            return {"versions": [{"version": "v1"}], "resources": [served]}
        return super().respond(question)

    def run(self, steps: int = 20, name: str = "things") -> dict[str, str]:
        """Reconcile every five seconds. Returns the messages of the migration's true conditions."""
        for _ in range(steps):
            self.now += timedelta(seconds=5)
            plan = self.plan(CONTROLLER.name, f"/{name}")
            for write in () if plan.executed and self.error else plan.writes:
                if write.resource == THINGS:
                    self.patched.add(write.name)
                else:
                    self.write(write)
            if plan.executed:
                plan.executed(self.error)
        conditions = self.objects[STORAGE_VERSION_MIGRATIONS, "", name].get("status", {}).get("conditions", ())
        return {each["type"]: each["message"] for each in conditions if each["status"] == "True"}

    def stored_versions(self) -> list[str]:
        return self.of(CUSTOM_RESOURCE_DEFINITIONS)[0]["status"]["storedVersions"]


@pytest.mark.parametrize("code", [0, 409, 500])
def test_a_transient_error_is_reported_and_skips_no_object(code: int) -> None:
    w = MigrationWorld()
    w.error = ApiError(code, "", "down")
    assert w.run() == {"Running": "The migration is running, 50/50 objects not yet migrated; transient error: down"}
    w.error = None
    assert list(w.run()) == ["Succeeded"] and w.patched == set(NAMES) and w.stored_versions() == ["v1"]
    assert not w.views[CONTROLLER.name].memory


def test_a_failed_migration_keeps_the_stored_versions() -> None:
    w = MigrationWorld()
    w.error = ApiError(403, "", "denied")
    assert w.run() == {"Failed": "50/50 not yet migrated. migration encountered unhandled error: denied"}
    assert w.stored_versions() == ["v2", "v1"]


def test_a_new_storage_version_restarts_the_migration_even_if_the_view_lags() -> None:
    w = MigrationWorld()
    assert list(w.run(5)) == ["Running"] and w.patched
    w.stalled.add(CUSTOM_RESOURCE_DEFINITIONS)
    changed = w.put(CUSTOM_RESOURCE_DEFINITIONS, w.of(CUSTOM_RESOURCE_DEFINITIONS)[0] | {"spec": storing("v2")})
    assert list(w.run()) == ["Running"] and w.stored_versions() == ["v2", "v1"]
    w.patched.clear()
    w.stalled.clear()
    w.put(CUSTOM_RESOURCE_DEFINITIONS, changed)
    assert list(w.run()) == ["Succeeded"] and w.patched == set(NAMES) and w.stored_versions() == ["v2"]


def test_migrations_of_one_resource_take_turns() -> None:
    w = MigrationWorld()
    w.run(1)
    w.put(STORAGE_VERSION_MIGRATIONS, migration_of("things") | {"metadata": {"name": "second"}})
    assert not w.run(name="second")
    assert list(w.run()) == list(w.run(name="second")) == ["Succeeded"]


def test_an_unknown_resource_fails_after_a_minute() -> None:
    w = MigrationWorld()
    w.put(STORAGE_VERSION_MIGRATIONS, migration_of("foo", ""))
    assert list(w.run(10, "foo")) == ["Running"]
    assert w.run(3, "foo") == {"Failed": "resource does not exist in discovery"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=("storage_version_migrator",)) as made:
        yield made


async def outcome(client: HttpClient, name: str) -> Object | None:
    conditions = (await client.get(STORAGE_VERSION_MIGRATIONS, name))["status"].get("conditions")
    return find_condition(conditions, "Succeeded") or find_condition(conditions, "Failed")


async def define(client: HttpClient, resource: Resource) -> None:
    async def is_established() -> bool:
        found = await client.get(CUSTOM_RESOURCE_DEFINITIONS, resource.group_resource)
        return condition_status(found["status"].get("conditions"), "Established") == "True"

    await client.create(CUSTOM_RESOURCE_DEFINITIONS, versioned_definition(resource.plural))
    await until(is_established)


def instance(resource: Resource, name: str) -> Object:
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": name}, "log": []}


async def test_a_deleted_migration_releases_its_definition(cluster: Cluster) -> None:
    resource = Resource("example.com", "v1", "halves", "Halves")
    async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client:

        async def is_migrating(expected: str) -> bool:
            found = await client.get(CUSTOM_RESOURCE_DEFINITIONS, resource.group_resource)
            return condition_status(found["status"]["conditions"], "StorageMigrating") == expected

        await define(client, resource)
        await client.create(STORAGE_VERSION_MIGRATIONS, migration_of("halves"))
        await until(lambda: is_migrating("True"))
        await client.delete(STORAGE_VERSION_MIGRATIONS, "halves")
        await until(lambda: is_migrating("False"))


async def test_objects_are_rewritten_while_a_client_writes(cluster: Cluster) -> None:
    async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client:
        await define(client, THINGS)
        for name in NAMES:
            await client.create(THINGS, instance(THINGS, name), "default")
        await client.patch(CUSTOM_RESOURCE_DEFINITIONS, THINGS.group_resource, {"spec": storing("v2")})
        assert (await client.create(STORAGE_VERSION_MIGRATIONS, migration_of("things")))["status"] == {}
        log: list[int] = []

        async def write_and_check() -> Object | None:
            log.append(len(log))
            await client.patch(
                THINGS, "t0", [{"op": "add", "path": "/log/-", "value": log[-1]}], "default", type="json"
            )
            return await outcome(client, "things")

        assert (await until(write_and_check, step=0.05))["type"] == "Succeeded"
        definition = await client.get(CUSTOM_RESOURCE_DEFINITIONS, THINGS.group_resource)
        assert definition["status"]["storedVersions"] == ["v2"]
        # With a conversion webhook that does not exist, an object that is still stored as v1 could not be read.
        webhook = {"conversionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "no", "name": "no"}}}
        broken = {"spec": {"conversion": {"strategy": "Webhook", "webhook": webhook}}}
        await client.patch(CUSTOM_RESOURCE_DEFINITIONS, THINGS.group_resource, broken)

        async def read_error() -> str:
            try:
                await client.get(THINGS, "t1", "default")
            except ApiError as error:
                return error.message
            return ""

        assert "conversion webhook" in await until(read_error)  # A changed CRD takes effect in the background.
        items = (await client.list(Resource("example.com", "v2", "things", "Things")))["items"]
        assert {item["metadata"]["name"]: item["log"] for item in items} == {name: [] for name in NAMES} | {"t0": log}


@pytest.mark.parametrize(
    ("plural", "group", "expected"),
    [
        ("clusterroles", "rbac.authorization.k8s.io", "Succeeded"),
        ("services", "", "Succeeded"),
        ("bindings", "", "Failed"),
    ],
)
async def test_built_in_resources_are_migrated_if_they_are_stored(
    cluster: Cluster, plural: str, group: str, expected: str
) -> None:
    async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client:
        await client.create(STORAGE_VERSION_MIGRATIONS, migration_of(plural, group))
        ended = await until(lambda: outcome(client, plural))
        accept = "application/json;as=Table;g=meta.k8s.io;v=v1"
        table = json.loads(await client.request("GET", STORAGE_VERSION_MIGRATIONS.path("", plural), accept=accept))
        assert table["rows"][0]["cells"] == [plural, f"{plural}.{group}".rstrip("."), expected], ended


async def test_only_its_own_controller_waits_for_a_deferred_kind(cluster: Cluster) -> None:
    late = Resource("example.com", "v1", "lates", "Lates")
    keys: set[str] = set()

    def recorder(resource: Resource) -> Controller:
        watch = Watch(resource, Identity, (Itself(),), deferred=resource == late)
        name = resource.plural
        return Controller(name, name, (watch,), (), lambda views, key, now: keys.add(key) or Plan(), initial=(name,))

    stop = asyncio.Event()
    config = RunConfig(cluster.kubeconfig, controllers=(recorder(late), recorder(NAMESPACES)))
    async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(serve(config, stop))
        await until(lambda: {"namespaces", "/default"} <= keys)
        assert "lates" not in keys
        await define(client, late)
        await client.create(late, instance(late, "one"), "default")
        await until(lambda: {"lates", "default/one"} <= keys)
        stop.set()
