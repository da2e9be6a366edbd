"""The manager of claims with the real registry of plugins, an API in memory, and drivers in the same process."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

from knarr.agent.devices.dra.manager import ClaimManager
from knarr.agent.devices.manager import LazyClaims
from knarr.agent.volumes.csi.registry import Registry
from knarr.client.resources import RESOURCE_CLAIMS
from knarr.kits.tasks import TaskSet

from tests.support.dra_driver import DRIVER, FakeDriver, allocated, claim_status
from tests.support.memory_api import MemoryApi
from tests.support.polling import until

OTHER_DRIVER = "nic.example.com"


def pod(name, *claims):
    """A pod whose name is its uid, with one container that uses all claims."""
    container = {"name": "c0", "resources": {"claims": [{"name": each} for each in claims]}}
    spec = {"containers": [container], "resourceClaims": [{"name": each, "resourceClaimName": each} for each in claims]}
    return {"metadata": {"namespace": "ns", "name": name, "uid": name}, "spec": spec, "status": {}}


class ClaimNode:
    def __init__(self, root):
        self.root = root
        self.records = root / "resource-claims"
        self.api = MemoryApi()
        self.tasks = TaskSet("agent")
        self.woken = []
        self.warnings = []

    async def restart(self):
        await self.stop()
        self.manager = ClaimManager(self.api, "n", self.records, self.tasks, self.woken.append, self._warn)
        self.lazy = LazyClaims(self.records, lambda: self.manager)
        registry = Registry(self.api, self.root / "plugins_registry", AsyncMock(), lambda: None)
        registry.other_types["DRAPlugin"] = self.lazy.serve_driver
        self.tasks.spawn(registry.run(announced=False))

    async def stop(self):
        while self.tasks:  # A driver's task ends by starting the timer of its slices.
            await self.tasks.close()
            await asyncio.sleep(0)

    def _warn(self, _uid, _reason, message):
        self.warnings.append(message)

    def new_driver(self, socket="plugins_registry/a", **options):
        return FakeDriver(self.root / socket, lambda name: self.api.find(RESOURCE_CLAIMS, name, "ns"), **options)

    def connections(self, name=DRIVER):
        return len(self.manager.drivers._connected(name))

    @asynccontextmanager
    async def driver(self, socket="plugins_registry/a", name=DRIVER, **options):
        """Run a driver. Waits until the node has noticed its start, and its end."""
        before = self.connections(name)
        async with self.new_driver(socket, name=name, **options) as driver:
            if socket.startswith("plugins_registry/"):  # Until then, the connection may be that of its predecessor.
                await until(lambda: driver.registrations)
            await until(lambda: self.connections(name) > before)
            yield driver
        await until(lambda: self.connections(name) == before)

    def claim(self, name, pods, *results, **fields):
        """By default, the claim has one device with the same name."""
        status = claim_status(pods, *results or [allocated(name)])
        return self.api.put(RESOURCE_CLAIMS, name, "ns", **{"status": status} | fields)

    async def run(self, pod):
        await self.manager.prepare_pod(pod)
        return await self.devices(pod)

    async def devices(self, pod):
        """The names of each container's devices, joined."""
        found = [await self.manager.cdi_devices(pod, each) for each in pod["spec"]["containers"]]
        return ["".join(name.partition("=")[2] for name in names) for names in found]

    async def release(self, uid):
        self.manager.release(uid)
        await until(lambda: uid not in self.manager.holders())
