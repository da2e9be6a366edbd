"""`knarr agent`: the node agent, with the service proxy and cluster DNS in the same process."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

from knarr.agent import AgentConfig, AgentError, run
from knarr.cluster import kubeconfig, masters, node_netns, notify, registration
from knarr.cluster.config import Config, default_data_dir
from knarr.cluster.refusal import Refusal

log = logging.getLogger(__name__)

if TYPE_CHECKING:
    from knarr.agent.agent import Companion, CompanionTask


def for_cluster(config: Config) -> None:
    """Run the node of this data directory until SIGTERM."""
    paths = config.paths
    dns = config.service_address(10)
    agent = AgentConfig(
        kubeconfig=paths.kubeconfig("agent"),
        node_name=config.node_name,
        node_ip=config.node_ip,
        data_dir=paths.data_dir,
        runtime=config.runtime,
        cri_endpoint=config.cri or "",
        docker_endpoint=config.docker or "",
        cluster_dns=(dns,),
        cluster_cidr=config.cluster_cidr,
        bind=config.node_ip,
        tls_cert=paths.pki / "kubelet.crt",
        tls_key=paths.pki / "kubelet.key",
        client_ca=paths.pki / "ca.crt",
        labels=registration.labels(config.labels),
        taints=registration.taints(config.taints),
        host_paths=config.real and config.data_dir == default_data_dir(),
    )
    forwarder = masters.forward(config)

    def heard(listed: Sequence[str]) -> None:
        forwarder.set_masters(listed)
        if config.master:
            try:
                kubeconfig.write_admin(config)
            except (Refusal, OSError) as error:
                log.warning("the kubeconfig could not be written: error=%s", error)

    async def follow_masters(_companion: Companion) -> None:
        await masters.follow(config, heard)

    # hollow pods have no network
    with node_netns.claimed(config) if config.real else nullcontext():
        start(agent, paths.kubeconfig("proxy"), dns, (follow_masters,))


def start(config: AgentConfig, proxy_kubeconfig: Path, dns: str, companions: Sequence[CompanionTask] = ()) -> None:
    """Run an agent together with the service proxy, which has its own user (system:kube-proxy), and other companions.

    dns: the Service address at which this node answers DNS queries; "" if pods do that.
    """

    async def network(companion: Companion) -> None:
        from knarr.agent.node import pod_cidrs
        from knarr.client import HttpClient, load_kubeconfig
        from knarr.network.node import NetworkConfig, NodeNetwork

        settings = NetworkConfig(
            node_name=config.node_name,
            cluster_cidr=config.cluster_cidr,
            bridge=config.bridge,
            own_network=config.own_network,
            pod_routing=config.pod_routing,
            cluster_domain=config.cluster_domain,
            resolv_conf=config.resolv_conf,
            cni_dir=config.cni_dir,
            cni_bin_dirs=config.cni_bin_dirs,
            dns_address=dns,
        )
        async with HttpClient(load_kubeconfig(proxy_kubeconfig)) as client:
            await NodeNetwork(
                settings, client, record=log.warning, pod_cidrs=lambda: pod_cidrs(companion.node()), pods=list
            ).run()

    async def images(companion: Companion) -> None:
        from knarr.agent.loaded import keep
        from knarr.client import HttpClient, load_kubeconfig

        async with HttpClient(load_kubeconfig(proxy_kubeconfig)) as client:
            await keep(companion, client)

    try:
        run(
            config,
            on_ready=notify.ready,
            companions=companions if config.runtime == "hollow" else (*companions, network, images),
        )
    except AgentError as error:
        raise Refusal(error.message, error.hint) from None
