"""How long one object's history takes through the server's route, as the history grows.

The changes are edits of small ConfigMaps, made with ordinary requests. Those of each object that is read are spread
evenly over the whole history, which is the worst case for a store of blocks. CHANGES=N: stop at this size.
"""

import os
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from bench.harness.results import Figure
from bench.history.requests import read_history, send
from tests.support import objects, processes
from tests.support.http2 import Connection, Request
from tests.support.servers import Composed

SIZES = (10_000, 100_000, 1_000_000)
ANSWERS = (1, 10, 100, 1000)
OTHER_OBJECTS = 2000
IN_FLIGHT = 64
READS = 5
CONFIG_MAPS = f"/api/v1/namespaces/{objects.NAMESPACE}/configmaps"


def name_of(size: int, answer: int) -> str:
    return f"read-{answer}-of-{size}"


def places(sizes: list[int], first: int) -> dict[int, str]:
    """The object of each edit that will be read, by the number of the change. Its creation is a change too."""
    names: dict[int, str] = {}
    for size in sizes:
        for answer in ANSWERS:
            for step in range(1, answer):
                number = first + (size - first) * step // (answer + 1)
                while number in names:
                    number += 1
                names[number] = name_of(size, answer)
    return names


def body_of(name: str, number: int) -> bytes:
    return f'{{"metadata":{{"name":"{name}"}},"data":{{"number":"{number}"}}}}'.encode()


def creations(sizes: list[int]) -> list[Request]:
    names = [name_of(size, answer) for size in sizes for answer in ANSWERS]
    names += [f"other-{number}" for number in range(OTHER_OBJECTS)]
    return [Request("POST", CONFIG_MAPS, body_of(name, 0)) for name in names]


def edits(sizes: list[int], first: int) -> Iterator[Request]:
    special = places(sizes, first)
    for number in range(first, sizes[-1]):
        name = special.get(number) or f"other-{number % OTHER_OBJECTS}"
        yield Request("PUT", f"{CONFIG_MAPS}/{name}", body_of(name, number))


def read_ms(client: Connection, size: int, answer: int) -> float:
    filters = {"resource": "configmaps", "namespace": objects.NAMESPACE, "name": name_of(size, answer), "limit": "1000"}
    times = []
    for _ in range(READS):
        began = time.perf_counter()
        changes = read_history(client, filters)
        times.append((time.perf_counter() - began) * 1000)
        assert len(changes) == answer, f"{filters['name']} has {len(changes)} changes"
    return processes.median(times)


def measure(directory: Path) -> list[Figure]:
    sizes = [size for size in SIZES if size <= int(os.environ.get("CHANGES", SIZES[-1]))]
    created = creations(sizes)
    done = len(created)
    requests = edits(sizes, done)
    figures = []
    with Composed(directory / "server", history=True) as server, server.connect() as client:
        objects.prepare_namespace(client)
        send(client, created)
        for size in sizes:
            spacing = size // ANSWERS[-1]  # Many edits of one object at once would conflict.
            send(client, islice(requests, size - done), min(IN_FLIGHT, spacing // 3))
            done = size
            column = f"among {size:,}"
            for answer in ANSWERS:
                label = f"an object with {answer:,} change{'s' * (answer > 1)}"
                figures.append(Figure(label, "ms", {column: read_ms(client, size, answer)}))
            files = (each for each in (server.folder / "history").rglob("*") if each.is_file())
            disk = sum(each.stat().st_size for each in files) / processes.MB
            figures.append(Figure("the history on disk", "MB", {column: disk}))
    return figures
