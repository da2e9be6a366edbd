"""An operator that starts beside 10,000 custom objects and writes the status of each.

Each framework gets a new cluster. The time runs from the start of the operator's process until a watch has seen the
last write. kopf is installed in .cache/kopf. OBJECTS=N: another number of objects.
"""

import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path

from knarr import Client

from bench.harness.results import KNARR, KOPF, Figure, Unavailable, column
from bench.operators.with_knarr import WIDGETS
from tests.support.processes import MB, cpu_seconds, resident_bytes
from tests.support.programs import ROOT, python_with
from tests.support.sides import Knarr

OBJECTS = 10_000
CREATES_AT_ONCE = 50
SECONDS_MAX = 600.0
REQUIREMENTS = ("kopf==1.45.2", "uvloop")
CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec: {type: object, properties: {size: {type: integer}}}
            status: {type: object, properties: {size: {type: integer}}}
"""


def measure(directory: Path) -> list[Figure]:
    count = int(os.environ.get("OBJECTS", OBJECTS))
    figures = []
    for name, python in ((KOPF, python_with(KOPF, *REQUIREMENTS)), (KNARR, Path(sys.executable))):
        with Knarr(directory / name).running() as side:
            figures += column(name, asyncio.run(run_operator(name, python, side.kubeconfig, count)))
    return figures


async def create_widgets(client: Client, count: int) -> None:
    def widget(number: int) -> dict[str, object]:
        meta = {"name": f"widget-{number}"}
        return {"apiVersion": WIDGETS.api_version, "kind": WIDGETS.kind, "metadata": meta, "spec": {"size": number}}

    async def create(first: int) -> None:
        for number in range(first, count, CREATES_AT_ONCE):
            await client.http.write("POST", WIDGETS.path(client.namespace), widget(number))

    await client.apply([CRD, widget(0)])
    await asyncio.gather(*(create(1 + worker) for worker in range(CREATES_AT_ONCE)))


async def await_changes(client: Client, revision: str, count: int) -> None:
    """Counts lines without parsing them, to leave the CPU to the operator."""
    async for chunk in client.http.stream(WIDGETS.path(), params={"watch": "true", "resourceVersion": revision}):
        count -= chunk.count(b"\n")
        if count <= 0:
            return


async def run_operator(name: str, python: Path, kubeconfig: Path, count: int) -> list[tuple[str, str, float]]:
    async with Client(kubeconfig) as client:
        await create_widgets(client, count)
        revision = (await client.http.list(WIDGETS, params={"limit": "1"}))["metadata"]["resourceVersion"]
        began = time.monotonic()
        command = [python, "-m", f"bench.operators.with_{name}"]
        operator = subprocess.Popen(command, cwd=ROOT, env=os.environ | {"KUBECONFIG": str(kubeconfig)})  # noqa: ASYNC220
        try:
            async with asyncio.timeout(SECONDS_MAX):
                await await_changes(client, revision, count)
            seconds = time.monotonic() - began
            cpu, size = cpu_seconds([operator.pid]), resident_bytes([operator.pid], "Rss")
        except TimeoutError:
            raise Unavailable(f"{name}: the operator did not finish within {SECONDS_MAX:g} s") from None
        finally:
            operator.kill()
            operator.wait()
        done = sum(each.spec.size == each.get("status", {}).get("size") for each in await client.list("widgets"))
    if done != count:
        raise Unavailable(f"{name}: only {done} of {count} objects have their status")
    return [
        (f"write the status of {count:,} objects", "objects/s", count / seconds),
        ("CPU time of the operator", "s", cpu),
        ("its memory at the end", "MB", size / MB),
    ]
