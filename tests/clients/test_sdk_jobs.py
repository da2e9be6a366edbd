"""Goal: the guide's job runner gets every result and every log line, although the server and the agent restart.
Method: its own code with real containers. They count until the test stops them, so each restart cuts all streams."""

import asyncio
import os
import re
import signal
from collections import defaultdict

import pytest
from knarr import Client

from tests.support.clusters import ROOT, Cluster
from tests.support.polling import eventually, until

COUNT_UNTIL_STOPPED = """
i=0; until [ -e /tmp/stop ]; do i=$((i + 1)); echo step $i; echo step $i; sleep 0.5; done
echo $i steps; echo $(($0 * $0))
"""


@pytest.mark.parametrize("count", [3, 50])
async def test_the_job_runner_survives_restarts(real: Cluster, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    (code,) = re.findall(
        r"^```python\n(# jobs\.py\n.*?)^```", (ROOT / "docs/guides/python.md").read_text(), re.M | re.S
    )
    logs: dict[str, list[str]] = defaultdict(list)
    example = {"__name__": "jobs", "print": lambda name, line: logs[name].append(line)}
    exec(compile(code, "jobs.py", "exec"), example)
    example |= {"IMAGE": "knarr.dev/busybox:1", "SCRIPT": COUNT_UNTIL_STOPPED}
    monkeypatch.setenv("KUBECONFIG", str(real.kubeconfig))
    runner = asyncio.create_task(example["run_all"](count))

    async def all_print_more() -> None:
        before = {name: len(lines) for name, lines in logs.items()}
        await until(lambda: runner.done() or sum(len(logs[name]) > before.get(name, 0) + 2 for name in logs) == count)
        assert not runner.done(), runner.result()

    await all_print_more()
    for role in ("server", "server", "agent", "server"):
        os.kill(real.pid(role), signal.SIGKILL)
        await asyncio.to_thread(eventually, lambda: real.ok("logs", f"job/{next(iter(logs))}"))
        await all_print_more()
    async with Client() as client:
        for name in list(logs):
            await client.exec(f"job/{name}", ["touch", "/tmp/stop"])
        assert await runner == [number * number for number in range(count)]
        for *lines, total, _ in logs.values():
            assert lines == [f"step {1 + n // 2}" for n in range(2 * int(total.split()[0]))]

        async def are_pods_gone() -> bool:
            return not await client.list("pods", labels="job-name")

        await until(are_pods_gone)
