"""Goal: type checkers know the fields of objects and the results of methods.

Method: mypy and pyright check one program for both clients. They must report exactly the lines marked as wrong.
The same run of mypy checks the keys of the agent's Pod, and of the document of `knarr status`.
"""

import json
import re
import shutil
import subprocess
import sys
from importlib.resources import files
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
IMPORTS = """
from collections.abc import Iterator
from pathlib import Path
from typing import Any, assert_type
from knarr import Client
from knarr.sdk.client import Event
from knarr.sdk.objects import Object
from knarr.types import Deployment, HorizontalPodAutoscaler, Pod, ResourceClaim

class CronTab(Object): ...

def untyped(event: Event, item: Object, pod: Pod) -> Object:
    item.anything = event.object.anything + item.other
    return pod

assert_type(Client.sync().logs("a", follow=True), Iterator[str])
Client.sync().http.request("GET", "/", parms={})  # wrong
"""
CALLS = """
    pod = await client.get(Pod, "web-0")
    assert_type(pod.spec.containers[0].image, str)
    assert_type(await client.get(pod), Pod)
    assert_type(await client.list(Pod, "*", labels={"a": "b"}), list[Pod])
    assert_type(await client.list("pods"), list[Any])
    assert_type(await client.wait(pod, timeout=1), Pod)
    assert_type(await client.wait(pod, "delete"), Pod | None)
    assert_type(await client.wait(Deployment, "rollout", name="web"), Deployment)
    assert_type(await client.wait(Pod, lambda each: each.spec.nodeName, name="a"), Pod)
    assert_type(await client.create(Pod({"kind": "Pod"})), Pod)
    assert_type(await client.create([pod]), list[Pod])
    assert_type(await client.apply(pod, force=False), Pod)
    assert_type(await client.update(pod), Pod)
    assert_type(await client.patch(pod, {}), Pod)
    assert_type(await client.logs(pod, tail=3), str)
    assert_type((await client.exec(pod, ["ls"])).stdout, str)
    assert_type(await client.delete_collection(Pod, labels="a=b"), list[str])
    async for event in client.watch(Pod, timeout=1):
        assert_type(event.object, Pod)
    async with client.informer(Pod) as pods:
        assert_type(pods.get("a"), Pod | None)
        assert_type(pods.by("node", "a"), list[Pod])
    print((await client.get(CronTab, "a")).spec.anything, (await client.wait("crontab/a")).anything)
    print((await client.create({"kind": "CronTab"})).anything, (await client.apply(Path("a")))[0])
    print((await client.get(HorizontalPodAutoscaler, "a")).spec.metrics)
    print((await client.get(ResourceClaim, "a")).spec.devices)
    print(pod.spec.volumes[0].configMap.name, pod.spec.containers[0].livenessProbe.httpGet, pod["spec"].get("x"))
    pod.spec.nodeName = "a"
    print(pod.spec.containres)  # wrong
    pod.spec.nodeNmae = "a"  # wrong
    pod.spec.nodeName = 1  # wrong
    print((await client.list(Pod))[0].staus)  # wrong
    await client.wait(Pod, lambda each: each.staus, name="a")  # wrong
    await client.logs("a", tial=3)  # wrong
    await client.logs("a", tail="3")  # wrong
    await client.exec("a", "ls", namepsace="b")  # wrong
    await client.attach("a", stdn=True)  # wrong
    await client.list(Pod, label="a=b")  # wrong
    await client.list(Pod, labels=["a=b"])  # wrong
    await client.wait(pod, timeot=1)  # wrong
    await client.create(pod, dryrun=True)  # wrong
    await client.patch(pod, {}, type="stratgic")  # wrong
    await client.delete(pod, missing=True)  # wrong
    await client.scale("deploy/a", "3")  # wrong
    client.watch(Pod, lables="a=b")  # wrong
    client.search_logs(gerp="a")  # wrong
"""
PROGRAM = f"""{IMPORTS}
async def with_loop(client: Client) -> None:{CALLS}
def without_loop() -> None:
    client = Client.sync(){re.sub("await |async ", "", CALLS)}"""
AGENT_PROGRAM = """
from knarr.agent.pods import v1

def check(pod: v1.Pod) -> None:
    if "os" in pod["spec"] and pod["spec"].get("hostNetwork"):
        pod["status"] = {"phase": (pod.get("status") or {}).get("phase", "Pending")}
    print(pod["spec"]["containers"][0]["imge"])  # wrong
    print(pod["spec"].get("hostNetwrk"))  # wrong
    print((pod["spec"].get("os") or {}).get("nme", ""))  # wrong
    print("livenesProbe" in pod["spec"]["containers"][0])  # wrong
    pod["status"]["phse"] = "Running"  # wrong
    pod["status"] = {"conditions": [{"type": "Ready", "reson": ""}]}  # wrong
"""
STATUS_PROGRAM = """
from knarr.status.document import Status

def check_status(report: Status) -> None:
    report["node"]["reason"] = report["roles"]["agent"].get("starting", "")
    report["node"]["raeson"] = ""  # wrong
    print(report["dataDri"])  # wrong
    print(report["cluster"].get("qouta"))  # wrong
"""


@pytest.mark.parametrize("checker", ["mypy", "pyright"])
def test_a_type_checker_reports_exactly_the_mistakes(checker, tmp_path):
    program = PROGRAM + AGENT_PROGRAM + STATUS_PROGRAM if checker == "mypy" else PROGRAM
    (tmp_path / "program.py").write_text(program)
    command, directory = [sys.executable, "-m", "mypy"], ROOT  # with the configuration and the cache of lint
    if checker == "pyright":
        if not shutil.which("node"):
            pytest.skip("pyright needs Node.js")
        (tmp_path / "pyrightconfig.json").write_text(json.dumps({"typeCheckingMode": "standard"}))
        # The package's own command would look for updates.
        command = ["node", files("pyright") / "dist" / "index.js", "--pythonpath", sys.executable]
        directory = tmp_path
    done = subprocess.run([*command, tmp_path / "program.py"], cwd=directory, capture_output=True, text=True)
    reported = set(map(int, re.findall(r"program\.py:(\d+):(?:\d+ -)? error", done.stdout)))
    lines = enumerate(program.splitlines(), 1)
    misjudged = [(number, line) for number, line in lines if line.endswith("# wrong") != (number in reported)]
    assert not misjudged, f"{misjudged}\n{done.stdout}{done.stderr}"
