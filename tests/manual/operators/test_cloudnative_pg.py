"""Goal: CloudNativePG runs PostgreSQL on knarr, and an undo brings a deleted database back with each committed row and
the same primary. Method: before each deletion the replica misses 500 rows, so that its promotion would lose them."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.manual.operators.images import cloudnative_pg, postgres_image
from tests.manual.operators.site import ACCIDENTS, Site, new_site, wait

CLUSTER = """
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: db}
spec: {instances: 2, imageName: "IMAGE", smartShutdownTimeout: 5, storage: {size: 1Gi}}
"""
INSTANCES = ("db-1", "db-2")
NUMBERS = itertools.count(1)


@dataclass
class Database:
    site: Site
    namespace: str

    def status(self) -> dict[str, Any]:
        return self.site.get(f"/apis/postgresql.cnpg.io/v1/namespaces/{self.namespace}/clusters/db").get("status", {})

    def sql(self, instance: str, statement: str) -> str:
        command = ("exec", "-n", self.namespace, instance, "-c", "postgres", "--", "psql", "-At", "app", "-c")
        return self.site.host.ok(*command, statement).strip()

    def insert(self, instance: str, count: int) -> None:
        self.sql(instance, f"INSERT INTO orders SELECT generate_series(1, {count})")

    def rows(self, instance: str) -> int:
        return int(self.sql(instance, "SELECT count(*) FROM orders"))

    def wait_until_replicating(self) -> str:
        """Returns the primary. A status that an undo has brought back says "healthy" before any pod runs, so this asks
        PostgreSQL too."""

        def primary() -> str:
            status = self.status()
            assert status.get("phase") == "Cluster in healthy state" and status.get("readyInstances") == 2, status
            assert len(self.site.pods(self.namespace)) >= 2
            assert self.sql(status["currentPrimary"], "SELECT state FROM pg_stat_replication") == "streaming"
            return str(status["currentPrimary"])

        return str(wait(primary))

    def stop_replication(self, primary: str) -> None:
        """It stays stopped until the primary starts again, when the operator repairs the role."""
        self.sql(primary, "ALTER ROLE streaming_replica NOLOGIN")
        self.sql(primary, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_replication")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Site]:
    manifest, operator = cloudnative_pg()
    with new_site(tmp_path_factory.mktemp("cnpg"), images) as made:
        made.load(operator, postgres_image()[1])
        made.install(manifest)
        yield made


@pytest.fixture
def database(site: Site) -> Iterator[Database]:
    """Two instances with 100 rows. db-1 is the primary."""
    manifest = CLUSTER.replace("IMAGE", postgres_image()[0])
    with site.namespace(f"shop-{next(NUMBERS)}") as namespace:
        site.wait_for_deployment("cnpg-system", "cnpg-controller-manager")
        wait(lambda: site.host.ok("apply", "-n", namespace, "--dry-run=server", "-f", "-", stdin=manifest))  # webhooks
        site.apply(namespace, manifest)
        made = Database(site, namespace)
        assert made.wait_until_replicating() == "db-1"
        made.sql("db-1", "CREATE TABLE orders (id int)")
        made.insert("db-1", 100)
        wait(lambda: made.rows("db-2") == 100)
        yield made


def test_the_replica_takes_over_when_the_primary_is_deleted(site: Site, database: Database) -> None:
    site.delete("pod", "db-1", "-n", database.namespace)
    wait(lambda: database.status()["currentPrimary"] == "db-2")
    assert database.wait_until_replicating() == "db-2"
    database.insert("db-2", 1)
    wait(lambda: database.rows("db-1") == 101)


@pytest.mark.parametrize("accident", ACCIDENTS)
def test_an_undo_keeps_the_primary_and_the_rows_that_the_replica_lacks(
    site: Site, database: Database, accident: str
) -> None:
    database.stop_replication("db-1")
    database.insert("db-1", 500)
    assert [database.rows(each) for each in INSTANCES] == [600, 100]

    match accident:
        case "object":
            site.delete("clusters.postgresql.cnpg.io", "db", "-n", database.namespace)
        case "namespace":
            site.delete("namespace", database.namespace)
        case "operator":
            site.delete_operator()
    wait(lambda: not site.pods(database.namespace) and not site.claims(database.namespace))
    site.undo()

    assert database.wait_until_replicating() == "db-1"
    assert database.rows("db-1") == 600
    assert database.sql("db-1", "SELECT timeline_id FROM pg_control_checkpoint()") == "1", "there was a failover"
    database.insert("db-1", 1)
    wait(lambda: database.rows("db-2") == 601)
