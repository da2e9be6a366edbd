"""Collects, stores and searches the same lines with knarr and with VictoriaLogs."""

import json
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from knarr.logs.query import SEARCH_PATH, LogQuery

from bench.harness.isolation import isolated
from bench.harness.results import KNARR, VICTORIALOGS, Figure, Unavailable
from bench.logs import corpus, victorialogs
from bench.logs.collect import open_store
from tests.support import processes
from tests.support.processes import MB
from tests.support.programs import ROOT, program
from tests.support.sides import Knarr

TEXT_BYTES = 250 * 10**6
PATTERNS = {"words": "timeout|refused", "no words": r"[ :]5\d\d\D+\d{4}[ .]"}
ROUNDS = 3


def measure(directory: Path) -> list[Figure]:
    program("victoria-logs")
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    end, store = int(time.time()), directory / "store"
    tenth = _collect(directory / "files", directory / "tenth", TEXT_BYTES // 10, end)
    ours = _collect(directory / "files", store, TEXT_BYTES, end)
    lines = ours["lines"]
    with victorialogs.running(directory / "victorialogs") as peer:
        opened = open_store(store)
        peer.ingest(opened)
        opened.close()
        peer_cpu = processes.cpu_seconds([peer.pid])
        figures = [
            _row("CPU to collect and store", "us/line", peer_cpu / lines * 1e6, ours["cpu"] / lines * 1e6),
        ]
        hour = (end - 3600) * 10**9
        since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(end - 3600))
        pod = f'{{kubernetes.pod_name="web-0"}} _time:[{since}, now] | sort by (_time)'
        searches = {f"search everything, {name}": (LogQuery(grep=text), _grep(text)) for name, text in PATTERNS.items()}
        searches["one pod's last hour"] = LogQuery(namespace=corpus.NAMESPACE, pod="web-0", since=hour), pod
        with _serving(store, directory / "knarr") as knarr:
            for label, (query, logsql) in searches.items():
                theirs, their_ms = _time_request(partial(peer.request, "/select/logsql/query", query=logsql))
                found, our_ms = _time_request(partial(knarr.get, f"{SEARCH_PATH}?{urlencode(query.params())}"))
                counts = theirs.count(b"\n"), found.count(b'{"time":')
                if counts[0] != counts[1] or not counts[0]:
                    raise Unavailable(f"{label}: {VICTORIALOGS} finds {counts[0]} lines, knarr {counts[1]}")
                figures.append(_row(f"{label} ({counts[0]:,} lines)", "ms", their_ms, our_ms))
    # VictoriaLogs keeps small parts in memory until it stops.
    figures.append(_row(f"disk for all {TEXT_BYTES / MB:g} MB", "MB", peer.disk_bytes() / MB, ours["bytes"] / MB))
    peaks = {f"{TEXT_BYTES / 10 / MB:g} MB": tenth["peak"], f"{TEXT_BYTES / MB:g} MB": ours["peak"]}
    return figures + [Figure(f"peak memory to collect and read {k}", "MB", {KNARR: v / MB}) for k, v in peaks.items()]


def _collect(files: Path, store: Path, text_bytes: int, end: int) -> dict[str, Any]:
    lines = corpus.write(files, text_bytes, end)
    command = [sys.executable, "-m", "bench.logs.collect", str(files), str(store)]
    cost: dict[str, Any] = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)
    shutil.rmtree(files)
    if cost["lines"] != lines:
        raise Unavailable(f"knarr has stored {cost['lines']} of {lines} lines")
    return cost


@contextmanager
def _serving(store: Path, data: Path) -> Iterator[Knarr]:
    """A cluster whose node has this store. Only an empty directory can become a data directory."""
    with Knarr(data).running(node=True) as knarr:
        subprocess.run([knarr.command, "down", "--data-dir", data], capture_output=True, check=True)
        shutil.rmtree(data / "agent" / "log-store")
        store.rename(data / "agent" / "log-store")
        knarr.start(node=True)
        yield knarr


def _grep(pattern: str) -> str:
    return f"_msg:~{json.dumps(pattern)} | sort by (_time)"


def _time_request(request: Callable[[], bytes | None]) -> tuple[bytes, float]:
    """The response, and the median in milliseconds."""
    taken, response = [], None
    for _ in range(ROUNDS):
        begin = time.perf_counter()
        response = request()
        taken.append((time.perf_counter() - begin) * 1000)
    return response or b"", processes.median(taken)


def _row(label: str, unit: str, peer: float, knarr: float) -> Figure:
    return Figure(label, unit, {VICTORIALOGS: peer, KNARR: knarr})
