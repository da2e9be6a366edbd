"""Runs Kubernetes' sample device plugin on a kubelet and on knarr's agent, and compares what users see.

Both use the node of tests/peers/kubelet. See `sh tests/manual.sh devices`.
"""

import asyncio
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from knarr.agent.runtime.cri import CriRuntime
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.resources import NODES, PODS, SERVICE_ACCOUNTS

from tests.peers.kubelet import node
from tests.peers.kubelet.cases.base import BUSYBOX, DATA, NODE
from tests.support.polling import until

RESULTS = Path(__file__).parents[3] / ".cache" / "devices"
RESOURCE, KUBELET = "example.com/resource", Path("/var/lib/kubelet")
KEPT = {"plugin killed: one": ("Healthy", "Unknown"), "plugin killed: two": ("Healthy", "Unknown")}
"""Without a plugin, kubelet shows the last health that it has heard of."""


def container(name: str, count: int, *command: str) -> dict[str, Any]:
    limits = {RESOURCE: str(count)}
    return {"name": name, "image": BUSYBOX, "command": command or ("sleep", "3600"), "resources": {"limits": limits}}


def start_plugin(directory: str) -> subprocess.Popen[bytes]:
    settings = {"CDI_ENABLED": "1", "PLUGIN_SOCK_DIR": str(KUBELET / directory)}
    return subprocess.Popen([os.environ["DEVICE_PLUGIN"]], env=settings, stderr=subprocess.DEVNULL)


def list_resources() -> list[Any]:
    command = [os.environ["POD_RESOURCES"], KUBELET / "pod-resources/kubelet.sock", "default", "one"]
    return [json.loads(line) for line in subprocess.check_output(command).splitlines()]


class Scenario:
    def __init__(self, side: str, endpoint: str) -> None:
        self.side, self.endpoint, self.seen = side, endpoint, {}
        self.client, self.runtime = HttpClient(load_kubeconfig(node.KUBECONFIG)), CriRuntime(endpoint)

    async def run(self) -> None:
        kill = node.start_side(self.side, self.endpoint, RESULTS / f"{self.side}.log")
        await until((KUBELET / "device-plugins/kubelet.sock").exists, step=0.5)
        await until(self.has_service_account, step=0.5)
        plugin = start_plugin("device-plugins")
        await self.observe("registered", 2)
        await self.start_pod("one", 1)
        await self.start_pod("too-large", 2)
        await self.observe_pods("rejected", "too-large")
        await self.client.delete(PODS, "too-large", "default")  # kubelet's v1alpha1 would list it, although it failed.
        await self.start_pod("two", 1)
        await self.observe("allocated", 2, "one", "two")

        kill()
        node.start_side(self.side, self.endpoint, RESULTS / f"{self.side}-restarted.log")
        await until(lambda: self.amounts(0), step=0.5)  # The plugin registers again after ten seconds.
        await self.observe("node restarted", 2, "one", "two")
        plugin.kill()
        await self.observe("plugin killed", 0, "one", "two")

        (KUBELET / "device-plugins/DEPRECATION").touch()  # Now the plugin waits to be discovered.
        start_plugin("plugins_registry")
        await self.observe("discovered", 2, "one", "two")
        await self.client.delete(PODS, "one", "default")
        await until(lambda: self.is_gone("one"), step=0.5)
        # This comes last, because a restarted kubelet fails a running pod whose init container had a device.
        await self.start_pod("three", 1, container("init", 1, "true"))
        await self.observe("reused", 2, "two", "three")

    async def has_service_account(self) -> bool:
        return bool((await self.client.list(SERVICE_ACCOUNTS, "default"))["items"])

    async def is_gone(self, name: str) -> bool:
        return not (await self.client.list(PODS, field_selector=f"metadata.name={name}"))["items"]

    async def amounts(self, allocatable: int) -> dict[str, str] | None:
        for each in (await self.client.list(NODES, field_selector=f"metadata.name={NODE}"))["items"]:
            if (status := each["status"])["allocatable"].get(RESOURCE) == str(allocatable):
                return {"capacity": status["capacity"][RESOURCE], "handlers": status.get("runtimeHandlers")}
        return None

    async def start_pod(self, name: str, count: int, *init: dict[str, Any]) -> None:
        spec = {"nodeName": NODE, "containers": [container("main", count)], "initContainers": init}
        spec |= {"terminationGracePeriodSeconds": 1, "automountServiceAccountToken": False}
        await self.client.create(PODS, {"metadata": {"name": name, "namespace": "default"}, "spec": spec}, "default")

        async def has_started() -> bool:
            return (await self.client.get(PODS, name, "default"))["status"]["phase"] != "Pending"

        await until(has_started, step=0.5)

    async def observe(self, step: str, allocatable: int, *pods: str) -> None:
        self.seen[f"{step}: node"] = await until(lambda: self.amounts(allocatable), step=0.5)
        await asyncio.sleep(3)  # The statuses of pods follow that of the node.
        self.seen[f"{step}: pod-resources"] = await asyncio.to_thread(list_resources)
        await self.observe_pods(step, *pods)

    async def observe_pods(self, step: str, *pods: str) -> None:
        for name in pods:
            status = (await self.client.get(PODS, name, "default"))["status"]
            seen = self.seen[f"{step}: {name}"] = {key: status.get(key) for key in ("phase", "reason", "message")}
            if status["phase"] == "Running":
                [main] = status["containerStatuses"]
                seen |= {key: main.get(key) for key in ("restartCount", "allocatedResourcesStatus")}
                command = ["sh", "-c", "echo $CDI_DEVICE; stat -c '%n %F' /tmp/*"]
                result = await self.runtime.exec_sync(main["containerID"].partition("://")[2], command, 60)
                seen["inside"] = result.stdout.decode()
        print(self.side, step, flush=True)


def prepare_namespaces() -> None:
    node.prepare_namespaces()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/tmp"], check=True)  # The plugin creates its devices there.
    for directory in (DATA / "agent", Path("/run/cdi")):
        directory.mkdir()
    KUBELET.symlink_to(DATA / "agent")


async def drive(side: str) -> None:
    prepare_namespaces()
    scenario = Scenario(side, await node.start_control_plane_and_runtime())
    [error] = await asyncio.gather(scenario.run(), return_exceptions=True)
    (RESULTS / f"{side}.json").write_text(json.dumps(scenario.seen, indent=1))
    if error is not None:
        print(f"error: {side}: {error!r}", flush=True)
    os._exit(error is not None)  # This ends all other processes of the namespace.


def unordered(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: unordered(value[key]) for key in sorted(value)}
    return sorted(map(unordered, value), key=str) if isinstance(value, list) else value


def observations(side: str) -> dict[str, str]:
    """Run one side. kubelet chooses devices at random, so they are renamed by their first use."""
    try:
        subprocess.run([*node.UNSHARE, sys.executable, "-m", "tests.peers.devices.run", side], check=True)
    finally:
        node.remove_cgroups()
    text = (RESULTS / f"{side}.json").read_text()
    first = re.findall(r"Dev-\d", json.loads(text)["allocated: one"]["inside"])[0]
    seen = json.loads(re.sub(r"Dev-\d", "second", text.replace(first, "first")))
    return {key: json.dumps(unordered(value)) for key, value in seen.items()}


def main() -> int:
    RESULTS.mkdir(parents=True, exist_ok=True)
    kubelet, knarr = observations("kubelet"), observations("knarr")
    different = [key for key in kubelet if kubelet[key].replace(*KEPT.get(key, ("", ""))) != knarr[key]]
    for key in different:
        print(f"{key}\n  kubelet: {kubelet[key]}\n  knarr:   {knarr[key]}")
    print(f"{len(kubelet)} observations, {len(KEPT)} with a known difference, {len(different)} with another")
    return int(bool(different))


if __name__ == "__main__":
    raise SystemExit(asyncio.run(drive(sys.argv[1])) if sys.argv[1:] else main())
