"""The container runtime, the logs of its containers, and the facts about the node that depend on it."""

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass

from ..config import AgentConfig, instance_id
from ..daemons.containerd import Containerd
from ..host import netns
from ..host.cgroups import Cgroups
from ..host.resolv_conf import read_resolv_conf
from ..log_store.collector import LogCollector
from ..node.runtime_monitor import RuntimeMonitor
from ..node.start_check import StartCheck
from ..node.status import NodeStatus
from ..node.teardown import pods_on_disk
from ..pods.podspec import NodeFacts
from ..runtime import CgroupDriver, Runtime, RuntimeInfo
from ..runtime.instrumented import instrument
from .base import BaseParts
lazy from ..daemons.cri_wait import wait_for_cri
lazy from ..daemons.docker import start
lazy from ..runtime.cri import CriRuntime
lazy from ..runtime.hollow import HollowRuntime

log = logging.getLogger(__name__)

FACTS_SECONDS = 10.0


@dataclass(frozen=True, kw_only=True)
class RuntimeParts:
    containerd: Containerd | None
    runtime: Runtime
    info: RuntimeInfo
    runtime_monitor: RuntimeMonitor | None
    logs: LogCollector
    cgroups: Cgroups | None
    facts: Callable[[], NodeFacts]


async def build_runtime(base: BaseParts, stack: AsyncExitStack) -> RuntimeParts:
    config = base.config
    containerd = await _start_containerd(config)
    if containerd is not None:
        stack.push_async_callback(containerd.stop_if_restartable)
    direct_runtime = await _connect_runtime(base, containerd)
    stack.push_async_callback(direct_runtime.close)
    runtime = instrument(direct_runtime, base.gate)
    base.started_runtime.set_result(runtime)

    logs = LogCollector(config)
    await logs.open()
    stack.push_async_callback(logs.close)

    info = await runtime.info()
    cgroups = Cgroups.detect() if config.real else None
    monitor = None
    if base.gate is not None:
        monitor = RuntimeMonitor(
            config=config,
            client=base.connections.requests,
            node=base.node,
            runtime=direct_runtime,
            gate=base.gate,
            containerd=containerd,
            registries=base.registries,
            start_check=StartCheck(config, direct_runtime, info.cgroup_driver, containerd, base.node.health),
        )
    return RuntimeParts(
        containerd=containerd,
        runtime=runtime,
        info=info,
        runtime_monitor=monitor,
        logs=logs,
        cgroups=cgroups,
        facts=_FactsCache(config, base.node, cgroups, info.cgroup_driver).get,
    )


async def _start_containerd(config: AgentConfig) -> Containerd | None:
    """Start knarr's own containerd. Returns None if the node uses another runtime."""
    if config.runtime in ("hollow", "docker") or config.cri_endpoint:
        return None
    try:
        await asyncio.to_thread(netns.share)
    except OSError as error:
        log.warning("could not share the folder of network namespaces with `ip netns`", extra={"error": error})
    containerd = Containerd(config)
    await containerd.start()
    return containerd


async def _connect_runtime(base: BaseParts, containerd: Containerd | None) -> Runtime:
    config = base.config
    if config.runtime == "hollow":
        addresses = config.pod_cidr or config.settings.cluster_cidr
        return HollowRuntime(addresses, config.node_name, base.table.annotations, base.node.pod_ranges)
    if config.runtime == "docker":
        return await start(config, base.registries)
    if containerd is None:
        await wait_for_cri(config.cri_endpoint)
    endpoint = config.cri_endpoint if containerd is None else containerd.endpoint
    return CriRuntime(endpoint, lambda: base.table.workers.keys() | pods_on_disk(config))


@dataclass
class _FactsCache:
    """Caches NodeFacts, which each pod needs several times and which take many system calls to read."""

    config: AgentConfig
    node: NodeStatus
    cgroups: Cgroups | None
    cgroup_driver: CgroupDriver
    _facts: NodeFacts | None = None
    _read_at: float = 0.0

    def get(self) -> NodeFacts:
        if self._facts is None or time.monotonic() - self._read_at > FACTS_SECONDS:
            self._facts = self._read()
            self._read_at = time.monotonic()
        return self._facts

    def _read(self) -> NodeFacts:
        config = self.config
        return NodeFacts(
            instance=instance_id(config),
            name=config.node_name,
            ips=(config.node_ip,),
            memory_capacity=self.node.machine.memory,
            pods_dir=config.pods_dir.resolve(),
            logs_dir=config.logs_dir.resolve(),
            cluster_dns=config.cluster_dns,
            cluster_domain=config.settings.cluster_domain,
            resolv_conf=read_resolv_conf(config.resolv_conf),
            real=config.real,
            cgroup_driver=self.cgroup_driver,
            unified=self.cgroups.container_settings() if self.cgroups is not None else {},
        )
