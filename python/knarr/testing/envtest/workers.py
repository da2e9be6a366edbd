"""Runs the chosen controllers and hollow nodes in a thread."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from typing import Final

from knarr.apiserver import ApiServer
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.cluster.assembly import await_untainted, controller_settings, ensure_account
from knarr.controllers.runtime import RunConfig
from knarr.controllers.runtime.main import serve
from knarr.testing.envtest.parts import Parts
lazy from knarr.load.nodes import HollowNodes

_CAPACITY: Final = {"cpu": "8", "memory": "32Gi", "pods": "110"}


@contextmanager
def run_workers(server: ApiServer, kubeconfig: Path, pki: Path, parts: Parts) -> Iterator[Callable[[], None]]:
    """Start the thread, and wait until the nodes accept pods. Yields a function that raises if the thread failed."""
    started, stop, names = threading.Event(), threading.Event(), list[str]()
    config = RunConfig(
        kubeconfig=kubeconfig,
        root_ca=pki / "ca.crt",
        controllers=parts.controllers,
        own_accounts=False,
        settings=controller_settings(pki),
        on_ready=started.set,
    )

    async def work() -> None:
        async with AsyncExitStack() as cleanup:
            cleanup.callback(stop.set)
            if parts.nodes:
                client = HttpClient(load_kubeconfig(kubeconfig), user_agent="knarr-hollow")
                nodes = HollowNodes(await cleanup.enter_async_context(client))
                cleanup.callback(nodes.stop)
                await nodes.start()
                names.extend(await nodes.add(parts.nodes, {"status": {"capacity": _CAPACITY}}))
            stopped = asyncio.Event()
            asyncio.get_running_loop().run_in_executor(None, stop.wait).add_done_callback(lambda _: stopped.set())
            await serve(config, stopped)

    def check() -> None:
        if result.done():
            result.result()

    if "serviceaccount" in parts.controllers:
        ensure_account(server)
    with ThreadPoolExecutor(1, "knarr-controllers") as thread:
        try:
            result = thread.submit(asyncio.run, work())
            result.add_done_callback(lambda _: started.set())
            started.wait()
            check()
            for name in names:
                await_untainted(server, name)
            yield check
        finally:
            stop.set()
