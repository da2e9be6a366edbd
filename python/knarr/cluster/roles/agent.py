"""`knarr agent`: the node agent, with the service proxy and cluster DNS in the same process."""

import asyncio
import logging
import signal
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from knarr.agent import AgentConfig, AgentError, run
from knarr.agent.pools import USER_AGENT
from knarr.checks.directories import written_directories
from knarr.checks.ports import HEALTHZ_PORT, agent_port
from knarr.cluster.api import masters
from knarr.cluster.config import Config, is_primary
from knarr.cluster.pki import kubeconfig
from knarr.cluster.refusal import Refusal
from knarr.cluster.roles import node_key_follower, settings_followers
from knarr.cluster.settings import log_config, shared, store_settings
from knarr.cluster.supervision import node_netns, notify
from knarr.network.virtual.pool import VirtualConfig, parse_pool
from knarr.settings import node_settings, registration
lazy from knarr.agent.agent import Companion, CompanionTask

log = logging.getLogger(__name__)

HTTPS_PORT = 443


def run_for_cluster(config: Config) -> None:
    """Run the node of this data directory until SIGTERM."""
    paths = config.paths
    dns = config.service_address(10)
    thresholds = node_settings.parse_thresholds(config.eviction_hard)
    # Hollow nodes, and nodes at addresses such as 127.0.0.2, share their host with other nodes. So they do not listen
    # on the fixed loopback ports.
    has_loopback_ports = config.real and (config.node_ip == "127.0.0.1" or not config.node_ip.startswith("127."))
    agent = AgentConfig(
        settings=config,
        kubeconfig=paths.kubeconfig("agent"),
        node_name=config.node_name,
        node_ip=config.node_ip,
        data_dir=paths.data_dir,
        runtime=config.runtime,
        cri_endpoint=config.cri or "",
        docker_endpoint=config.docker or "",
        cluster_dns=(dns,),
        api_address=config.service_address(1),
        cluster_ports=(config.port, config.port + 1, config.forwarder_port),
        cluster_servers=cluster_servers(config),
        virtual_addresses=virtual_addresses(config),
        bind=config.node_ip,
        port=agent_port(config),
        healthz_port=HEALTHZ_PORT if has_loopback_ports else 0,
        tls_cert=paths.pki / "kubelet.crt",
        tls_key=paths.pki / "kubelet.key",
        client_ca=paths.pki / "ca.crt",
        pki_dir=paths.pki,
        renewal_failures=paths.renewal_failures,
        labels=registration.parse_labels(config.labels),
        taints=registration.parse_taints(config.initial_taints),
        host_paths=config.real and is_primary(config),
        eviction_hard=thresholds or None,
        system_reserved_memory=0 if thresholds else AgentConfig.system_reserved_memory,
        resolv_conf=Path(config.resolv_conf or AgentConfig.resolv_conf),
        dns_stub_domains=node_settings.parse_stub_domains(config.dns_stub_domains, config.cluster_domain, dns),
        volumes_path=Path(config.volumes_dir) if config.volumes_dir else None,
        node_ipv6=config.ipv6_node_ip,
        cni_bin_dirs=(config.cni_bin_dir,) if config.cni_bin_dir else AgentConfig.cni_bin_dirs,
        directories=tuple(written_directories(config)),
        shared_settings=shared.published_values(config),
        logs=log_config.log_settings(config),
        own_logs={role: paths.log(role) for role in ("supervisor", "server", "controllers", "agent")}
        | {"containerd": paths.agent / "containerd" / "containerd.log"},
    )
    settings = settings_followers.AgentSettingsFollower(config)
    forwarder = masters.start_forwarder(config, USER_AGENT)
    agent = replace(agent, _forwarder=forwarder)

    def on_masters(known: Sequence[str], serving: Sequence[str]) -> None:
        forwarder.set_masters(known)
        forwarder.set_serving(serving)
        if config.master:
            try:
                kubeconfig.write_admin(config)
            except (Refusal, OSError) as error:
                log.warning("the kubeconfig could not be written", extra={"error": str(error)})

    async def follow_masters(companion: Companion) -> None:
        await masters.watch_masters(config, companion.proxy_client(), on_masters)

    async def follow_group(_companion: Companion) -> None:
        await masters.record_group_until_changed(config, forwarder)
        # The new group may lack this Node, and its revisions may be lower than those that the agent has seen.
        log.warning("the cluster was recovered or restored: restarting the agent")
        signal.raise_signal(signal.SIGTERM)
        await asyncio.Event().wait()

    async def follow_keys(companion: Companion) -> None:
        await node_key_follower.follow_key_rotations(config, companion, settings.on_secret)

    # Hollow pods have no network, so a hollow node does not claim the network namespace.
    with node_netns.hold_claim(config) if config.real else nullcontext():
        start(
            agent, paths.kubeconfig("proxy"), dns, (follow_masters, follow_group, follow_keys, settings.follow_settings)
        )


def virtual_addresses(config: Config) -> VirtualConfig | None:
    if not config.has_virtual_addresses:
        return None
    pool = () if {"load-balancer", "service-proxy"} & set(config.disable) else parse_pool(config.load_balancer_pool)
    node, proxy = map(config.paths.kubeconfig, ("agent", "proxy"))
    own = [masters.own_address(config)] if config.master else []

    def own_master_first() -> list[str]:
        return list(dict.fromkeys([*own, *masters.known_addresses(config)]))

    return VirtualConfig(config.api_address, config.port, pool, node, proxy, own_master_first)


def cluster_servers(config: Config) -> tuple[tuple[str, int], ...]:
    """The host and port of each server that this host depends on.

    The entry for the replication port has the host "", which means any host. That is because the masters must reach a
    new member before this host knows the member's address.
    """
    named = (
        config.join,
        config.control_plane_endpoint,
        *masters.known_addresses(config),
        *store_settings.etcd_members(config),
    )
    servers = (urlsplit(f"//{each}") for each in named if each)
    return (("", config.port + 1), *((each.hostname, each.port or HTTPS_PORT) for each in servers if each.hostname))


def start(config: AgentConfig, proxy_kubeconfig: Path, dns: str, companions: Sequence[CompanionTask] = ()) -> None:
    """Run an agent together with the service proxy, which has its own user (system:kube-proxy), and other companions.

    dns: the Service address at which this node answers DNS queries; "" if pods do that.
    """

    async def images(companion: Companion) -> None:
        await companion.sync_images()

    try:
        run(
            replace(config, proxy_kubeconfig=proxy_kubeconfig, dns_address=dns),
            on_ready=notify.report_ready,
            companions=companions if config.runtime == "hollow" else (*companions, images),
        )
    except AgentError as error:
        raise Refusal(error.message, error.hint) from None
