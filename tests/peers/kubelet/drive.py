"""Runs cases on one side, and writes what it observed. `run.py` starts this in new namespaces.

usage: python -m tests.peers.kubelet.drive SIDE DIRECTORY NAME...
"""

import asyncio
import json
import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from knarr.agent.pods.podspec import POD_UID
from knarr.agent.runtime import ContainerState, RuntimeCallError
from knarr.agent.runtime.cri import CriRuntime
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Resource

from tests.peers.kubelet import node
from tests.peers.kubelet.cases import all_cases
from tests.peers.kubelet.cases.base import HOST, NAMESPACE, NODE, OBJECTS, Case, Step
from tests.peers.kubelet.observe import journal, observe, sandbox_info, with_constants

PODS_AT_A_TIME = 14
STEP_SECONDS_MAX = 90.0
QUIET_SECONDS = 3.0
"""A pod is observed when it has not changed for this long."""
PLURALS = {"RuntimeClass": "runtimeclasses", "PriorityClass": "priorityclasses"}
CLUSTER_SCOPED = ("Namespace", "Node", "PersistentVolume", *PLURALS)


def resource(kind: str, api_version: str = "v1") -> Resource:
    group, _, version = api_version.rpartition("/")
    return Resource(group, version, PLURALS.get(kind, f"{kind.lower()}s"), kind, kind not in CLUSTER_SCOPED)


class Driver:
    def __init__(self, client: HttpClient, runtime: CriRuntime) -> None:
        self.client, self.runtime = client, runtime
        self.pods: dict[str, dict[str, Any]] = {}
        self.changed_at: dict[str, float] = {}
        self.events: dict[str, set[str]] = {}

    def pod_changed(self, _event: str, pod: dict[str, Any], _before: object) -> None:
        self.pods[pod["metadata"]["name"]] = pod
        self.changed_at[pod["metadata"]["name"]] = time.monotonic()

    def event_changed(self, _event: str, event: dict[str, Any], _before: object) -> None:
        about = event["involvedObject"]
        text = f"{event['type']} {event['reason']} {about.get('fieldPath', '')}: {event.get('message', '')}"
        self.events.setdefault(about["name"], set()).add(text)

    async def create(self, body: dict[str, Any]) -> dict[str, Any]:
        return await self.client.create(resource(body["kind"], body.get("apiVersion", "v1")), body, NAMESPACE)

    async def run(self, case: Case) -> list[dict[str, Any]]:
        """One observation for each step."""
        (HOST / case.name).mkdir()
        (HOST / case.name).chmod(0o777)
        for body in case.objects:
            await self.create(body)
        self.pods[case.name] = await self.create(case.pod)
        names = {self.pods[case.name]["metadata"]["uid"]: "UID"}
        observations = []
        for step in case.steps:
            await self._act(case.name, step)
            self.changed_at[case.name] = time.monotonic()
            observations.append(await self._observe(case.name, step, names))
        await self.client.delete(resource("Pod"), case.name, NAMESPACE, grace_period=0)
        return observations

    async def _act(self, name: str, step: Step) -> None:
        pods = resource("Pod")
        match step.action:
            case "":
                pass
            case "delete":
                # The finalizer keeps the last status.
                await self.client.patch(pods, name, {"metadata": {"finalizers": ["knarr.dev/test"]}}, NAMESPACE)
                await self.client.delete(pods, name, NAMESPACE, grace_period=step.argument)
            case "touch":
                (HOST / name / step.argument).touch()
            case "create":
                await self.create(step.argument)
            case "ConfigMap" | "Secret":
                await self.client.patch(resource(step.action), name, step.argument, NAMESPACE)
            case "label-node":
                await self.client.patch(resource("Node"), NODE, {"metadata": {"labels": step.argument}})
            case "kill-sandbox":
                for sandbox in await self.runtime.sandboxes({POD_UID: self.pods[name]["metadata"]["uid"]}):
                    os.kill((await sandbox_info(self.runtime, sandbox.id))["pid"], signal.SIGKILL)
            case part:
                subresource = "" if part == "patch" else part
                await self.client.patch(pods, name, step.argument, NAMESPACE, type="strategic", subresource=subresource)

    async def _observe(self, name: str, step: Step, names: dict[str, str]) -> dict[str, Any]:
        deadline = time.monotonic() + STEP_SECONDS_MAX
        while True:
            await asyncio.sleep(0.5)
            pod, late = self.pods[name], time.monotonic() > deadline
            missing = [word for word in step.until.split() if not await self._holds(pod, word)]
            if not late and (missing or time.monotonic() < self.changed_at[name] + QUIET_SECONDS):
                continue
            result = {"pod": pod, "events": sorted(self.events.get(name, ())), "journal": journal(name)}
            if missing:
                result["never reached"] = missing
            with suppress(RuntimeCallError, FileNotFoundError, ProcessLookupError):  # a container has just ended
                if step.action != "delete":
                    result |= await observe(self.runtime, pod, names)
                if late or self.pods[name] is pod:
                    return with_constants(result, names)

    async def _holds(self, pod: dict[str, Any], word: str) -> bool:
        """Whether one word of a step's `until` is true."""
        name, status = pod["metadata"]["name"], pod["status"]
        conditions = {each["type"]: each["status"] == "True" for each in status.get("conditions", ())}
        fields = ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")
        entries = [entry for field in fields for entry in status.get(field, ())]
        kind, _, value = word.partition(":")
        match kind:
            case "ready":
                return (
                    conditions.get("Ready", False) and status.get("observedGeneration") == pod["metadata"]["generation"]
                )
            case "unready":
                return conditions.get("Ready") is False
            case "ended":
                if status["phase"] not in ("Succeeded", "Failed") or conditions.get("PodReadyToStartContainers"):
                    return False
                return not any(each.ready for each in await self.runtime.sandboxes({POD_UID: pod["metadata"]["uid"]}))
            case "settled":  # for a pod that the two sides refuse in different ways
                return any(text.startswith("Warning") for text in self.events.get(name, ())) or conditions.get(
                    "Ready", False
                )
            case "refused":  # The Warning can arrive long before the status.
                return status["phase"] == "Failed" or await self._holds(pod, "waiting:CreateContainerConfigError")
            case "deleted":
                return pod["metadata"].get("deletionGracePeriodSeconds") == 0
            case "running" | "terminated":
                return any(entry["name"] == value and kind in entry["state"] for entry in entries)
            case "waiting":
                return any(entry["state"].get("waiting", {}).get("reason") == value for entry in entries)
            case "restarts":
                return sum(entry["restartCount"] for entry in entries) >= int(value)
            case "condition":
                return value in conditions
            case "event" if value == "ResizeCompleted" and "PodResizeInProgress" in conditions:
                return False  # kubelet may first send this Event with the old values.
            case "event":
                return any(text.split()[1] == value for text in self.events.get(name, ()))
            case "journal":
                return value in journal(name)
            case "file":
                containers = await self.runtime.containers({POD_UID: pod["metadata"]["uid"]})
                running = next(each for each in containers if each.state is ContainerState.RUNNING)
                return (await self.runtime.exec_sync(running.id, ["grep", "-rq", value, "/v0/..data/"], 30)).code == 0
        raise ValueError(f"unknown condition {word}")


async def _registered(client: HttpClient) -> dict[str, Any]:
    async with asyncio.timeout(180):
        while True:
            for each in (await client.list(resource("Node"), field_selector=f"metadata.name={NODE}"))["items"]:
                if any(c["type"] == "Ready" and c["status"] == "True" for c in each["status"].get("conditions", ())):
                    return each
            await asyncio.sleep(0.5)


async def main(side: str, directory: Path, names: list[str]) -> None:
    node.prepare_namespaces()
    endpoint = await node.start(side, directory / f"{side}.log")
    client = HttpClient(load_kubeconfig(node.KUBECONFIG))
    driver = Driver(client, CriRuntime(endpoint))
    for body in OBJECTS:
        await driver.create(body)
    status = (await _registered(client))["status"]
    facts = {"capacity": status["capacity"], "allocatable": status["allocatable"]}
    facts |= {key: status["nodeInfo"][key] for key in ("kubeletVersion", "containerRuntimeVersion")}
    room, cases = asyncio.Semaphore(PODS_AT_A_TIME), all_cases()

    async def run(name: str) -> None:
        async with room:
            steps = await driver.run(cases[name])
        (directory / side / f"{name}.json").write_text(json.dumps({"node": facts, "steps": steps}))
        print(side, name, *(word for step in steps for word in step.get("never reached", ())), flush=True)

    sinks = {"Pod": driver.pod_changed, "Event": driver.event_changed}
    watches = [asyncio.create_task(Informer(client, resource(k), ObjectSink(v)).run()) for k, v in sinks.items()]
    results = await asyncio.gather(*map(run, names), return_exceptions=True)
    for watch in watches:
        watch.cancel()
    for name, error in zip(names, results, strict=True):
        if error is not None:
            print(f"error: {side} {name}: {error!r}", flush=True)
    os._exit(any(results))  # the end of this process ends all others in its namespace


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], Path(sys.argv[2]), sys.argv[3:]))
