"""What a pod's metadata and output, and a search, cost the log store. Files stand for a runtime's."""

import asyncio
import random
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr._core import LogExport, LogStore
from knarr.agent import AgentConfig
from knarr.agent.log_store.collector import LogCollector
from knarr.agent.pods.podspec import log_dir_name
from knarr.agent.runtime import ContainerState
from knarr.agent.server.logs import format_cri_time
from knarr.logs.query import LogQuery
from knarr.logs.settings import LogSettings

from bench.limits.node import NodeShape

MIB = 1 << 20
RECORD_BYTES = 16 << 10
"""A runtime splits a line after this much."""


@dataclass(frozen=True)
class Run:
    """What the collector reads of a container."""

    name: str
    attempt: int
    state: ContainerState = ContainerState.RUNNING


@dataclass(frozen=True, kw_only=True)
class Life:
    """A pod whose containers print `output` in each attempt, after each change of a label. It is then removed, and its
    lines are searched and shipped after a restart of the agent."""

    output: bytes
    labels: int = 1
    owners: int = 1
    name_bytes: int = 10
    containers: int = 1
    attempts: int = 1
    changes: int = 1
    store_bytes: int = LogSettings.max_bytes
    query: LogQuery = LogQuery()  # noqa: RUF009 - it is frozen

    def prepare(self, directory: Path) -> Callable[[], None]:
        settings, name = LogSettings(max_bytes=self.store_bytes), "n" * self.name_bytes
        config = AgentConfig(
            kubeconfig=directory, node_name="a", node_ip="127.0.0.1", data_dir=directory, logs=settings
        )
        metadata = {
            "namespace": "shop",
            "name": "web",
            "uid": "u",
            "labels": {f"l{n:x}": "v" for n in range(self.labels)},
            "ownerReferences": [{"kind": "Job", "name": name, "controller": n == 1} for n in range(self.owners, 0, -1)],
        }
        pod = {
            "metadata": metadata,
            "spec": {"containers": [{"name": f"c{n}", "image": name} for n in range(self.containers)]},
        }

        def work() -> None:
            asyncio.run(self._collect(config, pod))
            self._read(LogStore(config.log_store_dir, "a", settings.max_bytes, settings.max_age_seconds))

        return work

    async def _collect(self, config: AgentConfig, pod: dict[str, Any]) -> None:
        collector, metadata = LogCollector(config), pod["metadata"]
        await collector.open()
        for attempt in range(self.attempts):
            runs: list[Any] = [Run(each["name"], attempt) for each in pod["spec"]["containers"]]
            for change in range(self.changes):
                pod = pod | {"metadata": metadata | {"labels": metadata["labels"] | {"change": str(change)}}}
                for run in runs:
                    await collector.expect(pod, run.name, attempt)
                    path = config.logs_dir.resolve() / log_dir_name(pod) / run.name / f"{attempt}.log"
                    append(path, self.output)
                    await collector.flush(path)
            async with collector.removing(pod, runs):
                pass
        await collector.remove_pod("u")
        await collector.close()

    def _read(self, store: LogStore) -> None:
        assert store.stats()["lines"]
        search = store.search(self.query.compile())
        while search.read() is not None:
            pass
        export, more = LogExport(store, "forward", "tag", None), True
        while more:
            lines, _, more = export.read()
            export.encode(0, lines, "id")
            export.acknowledge()
        store.close()


def append(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("ab") as file:
        file.write(data)


def records(tag: str, texts: Iterable[str], seconds_ago: int = 0) -> bytes:
    stamp = format_cri_time(time.time() - seconds_ago)
    return "".join(f"{stamp} stdout {tag} {text}\n" for text in texts).encode()


def unended(text: str) -> bytes:
    return records("P", (text[at : at + RECORD_BYTES] for at in range(0, len(text), RECORD_BYTES)))


def line(text: str = "text") -> bytes:
    return unended(text) + records("F", [""])


def random_line(length: int) -> bytes:
    """Against `a[ab]{N}c`, nearly each of its bytes leads to a new state."""
    return line("".join(random.Random(0).choices("ab", k=length)))


def shape(items_max: int, life: Callable[[int], Life]) -> NodeShape:
    return NodeShape(items_max, lambda items, directory: life(items).prepare(directory))


SHAPES = {
    "labels": shape(100_000, lambda n: Life(output=line(), labels=n, changes=3)),
    "owners": shape(20_000, lambda n: Life(output=line(), owners=n, changes=10)),
    "bytes of owner and image": shape(700_000, lambda n: Life(output=line(), name_bytes=n, changes=100)),
    "containers": shape(1000, lambda n: Life(output=line(), containers=n)),
    "containers with 100,000 labels": shape(250, lambda n: Life(output=line(), containers=n, labels=100_000)),
    "restarts": shape(500, lambda n: Life(output=line(), attempts=n)),
    "changes": shape(1000, lambda n: Life(output=line(), changes=n)),
    "changes of a full store": shape(1000, lambda n: Life(output=line(), changes=n, store_bytes=n * 2048)),
    "changes of 40,000 labels": shape(50, lambda n: Life(output=line(), changes=n, labels=40_000)),
    "lines": shape(1_000_000, lambda n: Life(output=records("F", map(str, range(n))))),
    "empty lines, as a tail": shape(1_000_000, lambda n: Life(output=records("F", [""]) * n, query=LogQuery(tail=n))),
    "bytes of a line": shape(MIB, lambda n: Life(output=line("\x01" * n) * 10)),
    "parts of a line": shape(MIB, lambda n: Life(output=records("P", "x") * n)),
    "containers with an unended line": shape(200, lambda n: Life(output=unended("x" * MIB), containers=n)),
    "containers with a long line": shape(
        200, lambda n: Life(output=records("F", ["first"], seconds_ago=9) + line("x" * 500_000), containers=n)
    ),
    "states of a pattern": shape(
        20_000, lambda n: Life(output=random_line(25_000), query=LogQuery(grep=f"a{'[ab]{1000}' * (n // 1000)}[cd]"))
    ),
    "groups of a pattern": shape(
        1000,
        lambda n: Life(output=random_line(100) * 100, query=LogQuery(grep=f"{'(x)' * n}{'y{1000}' * 10}|a.{{20}}b")),
    ),
    "bytes for an expensive pattern": shape(
        MIB, lambda n: Life(output=random_line(n), query=LogQuery(grep="a[ab]{99}[cd]"))
    ),
    "fields of a JSON line": shape(
        70_000,
        lambda n: Life(
            output=line("{" + ",".join(f'"{key}":[]' for key in range(n)) + "}"),
            query=LogQuery(where=tuple(f"a.{key}!=x" for key in range(32))),
        ),
    ),
}
