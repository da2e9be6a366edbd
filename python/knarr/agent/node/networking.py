"""Connects the agent's pods with the node's network (knarr.network): Services, DNS, routes and policies."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, cast

from knarr.client.protocol import Client
from knarr.conventions.faults import FaultType
from knarr.conventions.node_reports import Fields
from knarr.network.linux.listeners import Socket
from knarr.network.node import LocalPod, NetworkConfig, NetworkError, NodeNetwork
from knarr.network.policy.enforcer import UnknownAttachment

from ..config import AgentConfig
from ..events import NodeRecorder
from ..pods.container_start import SandboxUnusable, StartFailed
from ..pods.status import CREATING
from ..pods.worker import PodWorker


class Networking:
    """Runs the node's network for the agent. `client` must have the credentials of the service proxy."""

    def __init__(
        self,
        config: AgentConfig,
        client: Client,
        recorder: NodeRecorder,
        pod_cidrs: Callable[[], Sequence[str]],
        workers: Mapping[str, PodWorker],
        own_node: Callable[[], Mapping[str, Any]],
        report: Callable[[str, str], None],
        report_fault: Callable[[FaultType, Sequence[Fields]], None],
    ) -> None:
        self._recorder, self._workers = recorder, workers
        network = NetworkConfig(
            settings=config.settings,
            node_name=config.node_name,
            bridge=config.bridge,
            own_network=config.own_network,
            resolv_conf=config.resolv_conf,
            cni_dir=config.cni_dir,
            cni_bin_dirs=config.cni_bin_dirs,
            dns_address=config.dns_address,
            api_address=config.api_address,
            dns_stub_domains=config.dns_stub_domains,
            cluster_ports=(config.port, *config.cluster_ports),
            virtual_addresses=config.virtual_addresses,
            cluster_servers=config.cluster_servers,
        )
        self._network = NodeNetwork(
            network,
            client,
            record=recorder.record,
            pod_cidrs=pod_cidrs,
            pods=self._pods,
            own_node=own_node,
            host_ports=self._host_ports,
            report=report,
            report_fault=report_fault,
        )
        self.share_services = self._network.share_services
        self.may_connect_anywhere = self._network.may_connect_anywhere
        self.forwards_names = self._network.forwards_names

    @property
    def cluster_cidr(self) -> str:
        """The cluster's pod CIDRs, including those added later."""
        return self._network.cluster_cidr

    def local_pod(self, uid: str) -> LocalPod | None:
        """A pod's network identity; None unless the pod has a sandbox with a network."""
        worker = self._workers.get(uid)
        sandbox = next(iter(worker.connected_sandboxes()), None) if worker else None
        return LocalPod(_plain(worker), sandbox.id, sandbox.ips) if worker and sandbox else None

    def _pods(self) -> list[LocalPod]:
        return [LocalPod(_plain(w), s.id, s.ips) for w in self._workers.values() for s in w.connected_sandboxes()]

    def _host_ports(self) -> dict[Socket, dict[str, Any]]:
        """Map each host port to its pod. hostNetwork pods are skipped, because they listen directly, without rules."""
        return {
            Socket(address, protocol.lower(), port): _plain(worker)
            for worker in self._workers.values()
            if not worker.ended and not worker.pod["spec"].get("hostNetwork")
            for address, protocol, port in worker.demands.ports
        }

    async def run(self) -> None:
        await self._network.run()

    async def secure_pod(self, uid: str) -> None:
        """Wait until the pod's NetworkPolicies are in force. Raises StartFailed."""
        if self._workers[uid].demands.ports:
            self._network.check_host_ports()
        try:
            await self._network.secure_pod(uid, new=not self._workers[uid].containers)
        except NetworkError as error:
            self._recorder.pod(self._workers[uid].pod, "Warning", "NetworkNotReady", str(error))
            failure = SandboxUnusable if isinstance(error, UnknownAttachment) else StartFailed
            raise failure(CREATING, str(error)) from None


def _plain(worker: PodWorker) -> dict[str, Any]:
    """The worker's pod as a plain dict, because knarr.network does not know the agent's types."""
    return cast("dict[str, Any]", worker.pod)
