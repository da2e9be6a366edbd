"""The dashboard in headless Chromium, for 10,000 hollow nodes with ten pods each. DASHBOARD_NODES=N: another size.

The first screen is timed from the navigation, with a `knarr dashboard` that has read nothing yet, until the map shows
every node. Memory is the highest sample of a tour through the overview and the table of all pods.
"""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.resources import PODS
from knarr.load.nodes import HollowNodes
from playwright.sync_api import Page

from bench.harness.results import KNARR, Figure, column
from tests.support.browser import chromium, dashboard
from tests.support.processes import MB, command_of, resident_bytes, with_children
from tests.support.sides import Knarr

PODS_PER_NODE = 10
BATCH = 200
WAIT_MILLISECONDS_MAX = 900_000
SCROLL_STEPS = 50
WATCH_SECONDS = 30

Row = tuple[str, str, float]


def measure(directory: Path) -> list[Figure]:
    nodes = int(os.environ.get("DASHBOARD_NODES", "10000"))
    pods = nodes * PODS_PER_NODE
    with (
        Knarr(directory / "cluster").running() as side,
        populated_cluster(side.kubeconfig, nodes - 1, pods),  # the cluster has one node of its own
        chromium() as browser,
        dashboard(side.kubeconfig) as (url, process),
    ):
        page = browser.new_page(viewport={"width": 1440, "height": 900})
        page.set_default_timeout(WAIT_MILLISECONDS_MAX)
        with peak_memory() as peak:
            times = list(visit_pages(page, url, nodes, pods))
        memory = [
            ("memory of the tab", "MB", peak[0] / MB),
            ("memory of `knarr dashboard`", "MB", rss(process.pid) / MB),
        ]
    return column(KNARR, [("nodes", "", nodes), ("pods", "", pods), *times, *memory])


def visit_pages(page: Page, url: str, nodes: int, pods: int) -> Iterator[Row]:
    def until(label: str, selector: str) -> Row:
        while not page.locator(selector).count():  # Playwright's own waiting looks only twice a second
            if time.monotonic() - began > WAIT_MILLISECONDS_MAX / 1000:
                raise TimeoutError(label)
            page.wait_for_timeout(50)
        return label, "s", time.monotonic() - began

    began = time.monotonic()
    page.goto(url)
    yield until("first screen: masters and the map of all nodes", f"main:has(.entry) canvas[data-nodes='{nodes}']")
    yield until("until it has the pods' phases", "[aria-label=Pods] .bar")
    yield until("until it has the plots", ".uplot")
    yield until("until it has the problems", "[aria-label=Problems] .badge")
    page.wait_for_timeout(WATCH_SECONDS * 1000)

    began = time.monotonic()
    page.get_by_role("link", name="Pods", exact=True).click()
    yield until("table of all pods: first rows", "tbody a")
    yield until("until it has all rows", f"output:text-is('{pods:,} objects')")
    for step in range(1, SCROLL_STEPS + 1):
        page.locator(".rows").evaluate(f"rows => rows.scrollTo(0, rows.scrollHeight * {step / SCROLL_STEPS})")
        page.wait_for_timeout(200)
    began = time.monotonic()
    page.get_by_label("Filter").fill(f"pod-{pods - 1}")
    yield until("filter it", f"output:text-is('1 of {pods:,} objects')")


def rss(pid: int) -> int:
    return resident_bytes([pid], "Rss")


def renderers() -> list[int]:
    """The processes of tabs. A navigation may move a tab to a new one."""
    return [pid for pid in with_children([os.getpid()]) if "--type=renderer" in " ".join(command_of(pid))]


@contextmanager
def peak_memory() -> Iterator[list[int]]:
    """The highest Rss of any renderer, sampled twice a second."""
    peak, done = [0], threading.Event()

    def sample() -> None:
        while not done.wait(0.5):
            peak[0] = max([peak[0], *map(rss, renderers())])

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield peak
    finally:
        done.set()
        thread.join()


@contextmanager
def populated_cluster(kubeconfig: Path, nodes: int, pods: int) -> Iterator[None]:
    """Hollow nodes that renew their Leases until the block ends, with running pods."""
    http = HttpClient(load_kubeconfig(kubeconfig))
    hollow = HollowNodes(http)

    async def populate() -> None:
        await hollow.start()
        names = await hollow.add(nodes)
        for first in range(0, pods, BATCH):
            numbers = range(first, min(pods, first + BATCH))
            await asyncio.gather(*(http.write("POST", PODS.path("default"), pod(n, names[n % nodes])) for n in numbers))
        while (await http.list(PODS, field_selector="status.phase=Pending", params={"limit": "1"}))["items"]:  # noqa: ASYNC110
            await asyncio.sleep(1)

    try:
        asyncio.run(populate())
        yield
    finally:
        hollow.stop()


def pod(number: int, node: str) -> dict[str, object]:
    container = {"name": "web", "image": "web:1", "resources": {"requests": {"cpu": "100m", "memory": "100Mi"}}}
    metadata = {"name": f"pod-{number}", "labels": {"app": "web"}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata,
        "spec": {"nodeName": node, "containers": [container]},
    }
