"""Nodes of the agent's profile and their pods, a quiet time, and then pods that come and go while the leader is killed.

A scenario for `knarr load`. bench/scale/failover.py runs it, and learns from files when the last two steps begin.
The quiet time lasts until the file `quiet` is removed, which also happens if the benchmark fails.
"""

import asyncio
import os
import time
from pathlib import Path

from knarr.load.script import Load

from bench.scale.steady import POD, TIMEOUT

CALM_SECONDS = 15  # of churn before the kill
CHURN_PER_SECOND = 50
LIFETIME_SECONDS = 10  # longer than the service level of a start, so that a late pod is counted

nodes = int(os.environ.get("SCALE_NODES", "1000"))
pods = nodes * int(os.environ.get("SCALE_PODS", "10"))
profile = "agent"
namespaces = 10
place_all_pods = False
rate = 10_000  # as fast as the servers respond


def step_file(step: str) -> Path:
    return Path(os.environ["SCALE_NOTES"], step)


def record_step(step: str) -> None:
    file = step_file(step)
    file.with_suffix(".new").write_text(str(time.monotonic()))
    file.with_suffix(".new").rename(file)


async def steps(load: Load) -> None:
    await load.step("create", object=POD, count=pods)
    await load.step("wait", of="pod", timeout=TIMEOUT)
    record_step("quiet")
    while step_file("quiet").exists():  # noqa: ASYNC110 - another process removes it
        await asyncio.sleep(1)
    record_step("churn")
    churned = POD | {"metadata": {"name": "churned"}}
    seconds = float(os.environ["SCALE_SECONDS"])
    churn = {"object": churned, "rate": CHURN_PER_SECOND, "duration": seconds, "lifetime": LIFETIME_SECONDS}
    await load.step("together", [{"churn": churn}, {"kill": {"process": "leader", "after": CALM_SECONDS}}])
