"""`python -m bench.logs.collect FILES STORE`: collects and searches in a process of its own, and prints the cost."""

import json
import os
import sys
import time
from pathlib import Path

from knarr._core import LogStore
from knarr.agent.log_store.sources import LogSource
from knarr.logs.query import LogQuery
from knarr.logs.settings import LogSettings

from bench.logs.corpus import NAMESPACE
from tests.support.processes import peak_bytes
from tests.support.sides import NODE


def open_store(directory: Path) -> LogStore:
    return LogStore(directory, NODE, LogSettings.max_bytes, LogSettings.max_age_seconds)


def main(files: Path, directory: Path) -> None:
    store, begin = open_store(directory), time.process_time()
    for path in files.iterdir():
        name = path.stem
        source = LogSource(namespace=NAMESPACE, pod=name, uid=name, container="app", labels={"app": "web"})
        store.track(path, source, True)
    store.finish(files)
    cpu = time.process_time() - begin
    everything = store.search(LogQuery().compile())
    while everything.read() is not None:
        pass
    print(json.dumps(store.stats() | {"cpu": cpu, "peak": peak_bytes(os.getpid())}))
    store.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
