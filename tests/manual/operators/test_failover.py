"""Goal: the database of docs/guides/postgresql.md loses no acknowledged write, whatever happens to its primary.
Method: its manifest runs on three masters. A writer on each host, also a cut-off one, records acknowledgements.
ROUNDS sets the number of faults. With -s, the test prints the pauses that the guide gives."""

import base64
import itertools
import os
import signal
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.manual.operators.images import cloudnative_pg, postgres_image
from tests.manual.operators.site import DEADLINE_SECONDS, Site, wait
from tests.manual.operators.writer import Writer
from tests.support.doc_examples import blocks
from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster
from tests.support.virtual_addresses import cut_off

ROUNDS = int(os.environ.get("ROUNDS", "20"))
NAMESPACE = "default"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
CUSTOM = f"/apis/postgresql.cnpg.io/v1/namespaces/{NAMESPACE}"
#: An answer that was on its way when the fault began does not show that writes go on.
IN_FLIGHT_SECONDS = 1


@dataclass
class Database:
    site: Site
    hosts: list[HostCluster]

    def sql(self, instance: str, statement: str) -> list[str]:
        command = ("exec", instance, "-c", "postgres", "--", "psql", "-At", "app", "-c", statement)
        return self.site.host.ok(*command).split()

    def pod(self, instance: str) -> dict[str, Any]:
        return self.site.get(f"{CORE}/pods/{instance}")

    def host_of(self, instance: str) -> HostCluster:
        node = self.pod(instance)["spec"]["nodeName"]
        return next(each for each in self.hosts if each.node == node)

    def processes_of(self, instance: str) -> list[int]:
        """All of its container: PostgreSQL's, and the manager that could shut it down in order."""
        [container] = self.pod(instance)["status"]["containerStatuses"]
        first = self.host_of(instance).tasks()[container["containerID"].rpartition("/")[2]]
        namespace = os.readlink(f"/proc/{first}/ns/pid")
        found = []
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # It has ended.
                if os.readlink(path / "ns" / "pid") == namespace:
                    found.append(int(path.name))
        return found

    def uri(self) -> str:
        """With the Service's address, because the hosts do not use the cluster's DNS."""
        uri = base64.b64decode(self.site.get(f"{CORE}/secrets/db-app")["data"]["uri"]).decode()
        return uri.replace(f"db-rw.{NAMESPACE}", self.site.get(f"{CORE}/services/db-rw")["spec"]["clusterIP"])

    def wait_until_whole(self) -> str:
        """Returns the primary, once it could fail over."""

        def primary() -> str:
            status = self.site.get(f"{CUSTOM}/clusters/db").get("status", {})
            assert status.get("phase") == "Cluster in healthy state", status.get("phase")
            assert status.get("readyInstances") == 3
            name = status["currentPrimary"]
            assert self.sql(name, "SELECT sync_state FROM pg_stat_replication") == ["quorum", "quorum"]
            assert self.site.get(f"{CUSTOM}/failoverquorums/db")["status"].get("primary") == name
            return name

        self.site.wait_for_deployment("cnpg-system", "cnpg-controller-manager")
        return wait(primary)


def send(processes: list[int], number: signal.Signals) -> None:
    for process in processes:
        with suppress(ProcessLookupError):
            os.kill(process, number)


@contextmanager
def killed(database: Database, primary: str) -> Iterator[list[HostCluster]]:
    send(database.processes_of(primary), signal.SIGKILL)
    yield database.hosts


@contextmanager
def frozen(database: Database, primary: str) -> Iterator[list[HostCluster]]:
    """Its connections stay open. The node kills it when its liveness probe fails."""
    send(database.processes_of(primary), signal.SIGSTOP)
    yield database.hosts


@contextmanager
def isolated(database: Database, primary: str) -> Iterator[list[HostCluster]]:
    """Its whole host is cut off, with a master, an operator, and a writer that still reaches the old primary."""
    host = database.host_of(primary)
    with cut_off(host):
        yield [each for each in database.hosts if each is not host]


#: Each yields the hosts whose writers must get through while the fault lasts.
FAULTS: list[Callable[[Database, str], AbstractContextManager[list[HostCluster]]]] = [isolated, killed, frozen]


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Database]:
    directory = tmp_path_factory.mktemp("failover")
    operator_manifest, operator = cloudnative_pg()
    image_name, postgres = postgres_image()
    [manifest] = blocks("postgresql.md", "yaml")
    # The guide's manifest names no image, so this makes the machine's PostgreSQL the operator's default.
    variable = "        - name: OPERATOR_NAMESPACE\n"
    default_image = f"        - {{name: POSTGRES_IMAGE_NAME, value: '{image_name}'}}\n"
    with cluster_of(directory, images, masters=3, nodes=0) as hosts:
        site = Site(hosts[0], directory)
        for each in hosts:
            Site(each, directory).load(operator, postgres)
        site.install(operator_manifest.replace(variable, default_image + variable))
        for command in blocks("postgresql.md", "sh")[0].splitlines()[1:]:
            site.host.ok(*command.split()[1:], timeout=DEADLINE_SECONDS)
        wait(lambda: site.host.ok("apply", "--dry-run=server", "-f", "-", stdin=manifest))  # webhooks
        site.apply(NAMESPACE, manifest)
        made = Database(site, hosts)
        try:
            made.sql(made.wait_until_whole(), "SET ROLE app; CREATE TABLE orders (id text PRIMARY KEY)")
            yield made
        finally:
            print(site.describe())


def wait_for_writes(writers: list[Writer], start: float) -> None:
    wait(lambda: all(each.times_since(start + IN_FLIGHT_SECONDS) for each in writers))


def longest_pause(writers: list[Writer], start: float) -> float:
    times = ([start, *each.times_since(start)] for each in writers)
    return max(later - earlier for each in times for earlier, later in itertools.pairwise(each))


def test_no_acknowledged_row_is_lost_when_the_primary_is_killed_frozen_or_cut_off(database: Database) -> None:
    pauses: dict[str, list[float]] = {each.__name__: [] for each in FAULTS[:ROUNDS]}
    with ExitStack() as stack:
        writers = [stack.enter_context(Writer(host, database.uri()).running()) for host in database.hosts]
        primary = database.wait_until_whole()
        for fault in itertools.islice(itertools.cycle(FAULTS), ROUNDS):
            wait_for_writes(writers, time.monotonic())
            with fault(database, primary) as connected:
                start = time.monotonic()
                served = [each for each in writers if each.host in connected]
                wait_for_writes(served, start)
                pauses[fault.__name__].append(longest_pause(served, start))
            former, primary = primary, database.wait_until_whole()
            acknowledged = {row for each in writers for row in list(each.acknowledged)}
            assert acknowledged - set(database.sql(primary, "SELECT id FROM orders")) == set()
            pause = pauses[fault.__name__][-1]
            print(f"{former} {fault.__name__}: {pause:.0f} s, then {primary}; {len(acknowledged)} rows", flush=True)
            assert fault is not isolated or primary != former, "there was no failover"
    for name, seconds in pauses.items():
        print(f"{name}: {len(seconds)} times, median {statistics.median(seconds):.0f} s, at most {max(seconds):.0f} s")


def test_a_deleted_instance_is_copied_from_the_primary_again(database: Database) -> None:
    primary = database.wait_until_whole()
    database.sql(primary, "INSERT INTO orders VALUES ('before')")
    replica = min({"db-1", "db-2", "db-3"} - {primary})
    volumes = {each["spec"]["volumeName"] for each in database.site.claims(NAMESPACE)}

    command = blocks("postgresql.md", "sh")[-1].replace("db-2", replica)
    database.site.host.ok(*command.split()[1:], timeout=DEADLINE_SECONDS)

    def new_instance() -> str:
        claims = database.site.claims(NAMESPACE)
        return next((each["metadata"]["name"] for each in claims if each["spec"].get("volumeName") not in volumes), "")

    name = wait(new_instance)
    assert database.wait_until_whole() == primary
    wait(lambda: database.sql(name, "SELECT id FROM orders WHERE id = 'before'") == ["before"])
    for host in database.hosts:
        wait(lambda host=host: host.knarr("status").code == 0)
