"""The files of docs/guides/operators.md, and operators that run as in production."""

import asyncio
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from knarr import Cluster
from knarr.client.kubeconfig import load_kubeconfig
from knarr.operators import Controller
from knarr.operators.running import Operator

from tests.support.doc_examples import blocks


def write_example(folder: Path) -> None:
    """Write each block that begins with the name of its file."""
    for block in blocks("operators.md", r"\w+"):
        if name := re.match(r"# ([\w.]+)\n", block):
            (folder / name[1]).write_text(block)


@contextmanager
def in_production(cluster: Cluster, controller: Controller, account: str = "", **options: Any) -> Iterator[None]:
    """Run it like `run` does, as the administrator or a ServiceAccount of the namespace default."""
    connection = load_kubeconfig(cluster.kubeconfig)
    if account:
        connection = connection.with_headers(Impersonate_User=f"system:serviceaccount:default:{account}")
    loop, stop = cluster._running()[1], asyncio.Event()
    ended = asyncio.run_coroutine_threadsafe(Operator([controller], connection, "").serve(stop, **options), loop)
    try:
        yield
    finally:
        loop.call_soon_threadsafe(stop.set)
        ended.result()
