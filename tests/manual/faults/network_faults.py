"""Faults of the network. Each gets a cluster of its own, with real containers."""

from knarr.network import route_probe

from tests.cluster.diagnosis.manifests import container, deployment, item
from tests.manual.faults.applications import await_rollout, publish_web, runs, serves
from tests.manual.faults.site import Host, check
from tests.manual.faults.trial import Trial

PODS = "10.244.0.0/16"
LOOK_UP = "while true; do nslookup api.example.org.; sleep 5; done"


def _one_host_with_web(trial: Trial) -> Host:
    master = trial.site.add_host()
    publish_web(master, master)
    trial.site.observe(master)
    trial.begin()
    return master


def _two_hosts_with_web(trial: Trial) -> tuple[Host, Host]:
    """The pod runs on the node, so that the master's node port forwards to it."""
    master = trial.site.add_host()
    node = trial.site.add_host(master=False)
    publish_web(master, node)
    assert serves(master, "large")
    trial.site.observe(master)
    trial.begin()
    return master, node


def _add_chain(host: Host, chain: str) -> None:
    check(*host.prefix, "nft", f"table inet fault {{ chain fault {{ {chain}; }}; }}")


def _remove_chain(host: Host) -> None:
    check(*host.prefix, "nft", "delete table inet fault")


def _resolves(master: Host, name: str) -> bool:
    return runs(master, "deployment/client", f"timeout 5 nslookup {name}")


def rules_are_flushed(trial: Trial) -> None:
    master = _one_host_with_web(trial)
    check(*master.prefix, "nft", "flush ruleset")
    trial.expect_healing(lambda: serves(master))


def firewall_drops_forwarded_packets(trial: Trial) -> None:
    master = _one_host_with_web(trial)
    _add_chain(master, "type filter hook forward priority 0; policy drop")
    trial.expect_fault("ForwardingDropped", "Node", master.node, harm=lambda: not serves(master))
    _remove_chain(master)
    trial.expect_end(lambda: serves(master))


def forwarding_is_switched_off(trial: Trial) -> None:
    master = _one_host_with_web(trial)
    check(*master.prefix, "sysctl", "net.ipv4.ip_forward=0")
    trial.expect_healing(lambda: serves(master))


def packets_of_pods_are_lost(trial: Trial) -> None:
    master, node = _two_hosts_with_web(trial)
    _add_chain(node, f"type filter hook prerouting priority raw; iif eth0 ip daddr {PODS} drop")
    trial.expect_fault("PodsUnreachable", "Node", master.node, node.node, harm=lambda: not serves(master))
    _remove_chain(node)
    trial.expect_end(lambda: serves(master))


def large_packets_are_lost(trial: Trial) -> None:
    master, node = _two_hosts_with_web(trial)
    _add_chain(master, f"type filter hook prerouting priority raw; iif eth0 ip saddr {PODS} meta length > 1400 drop")

    def only_small_pages_arrive() -> bool:
        return serves(master) and not serves(master, "large")

    trial.expect_fault("PodsUnreachable", "Node", master.node, node.node, harm=only_small_pages_arrive)
    _remove_chain(master)
    trial.expect_end(lambda: serves(master, "large"))


def upstream_dns_is_dead(trial: Trial) -> None:
    master = trial.site.add_host()
    master.apply(deployment(container(LOOK_UP), name="client"))
    await_rollout(master, "deployment/client")
    assert _resolves(master, "before.example.org.")
    trial.site.observe(master)
    trial.begin()
    trial.site.upstream.is_dead = True
    trial.expect_fault("DnsUpstreamDown", "Node", master.node, harm=lambda: not _resolves(master, "new.example.org."))
    trial.site.upstream.is_dead = False
    trial.expect_end(lambda: _resolves(master, "after.example.org."))


def cluster_domains_differ(trial: Trial) -> None:
    master = trial.site.add_host()
    node = trial.site.add_host(master=False)
    master.apply(deployment(name="client", nodeName=node.node))
    await_rollout(master, "deployment/client")

    def resolves_services() -> bool:
        return _resolves(master, "kubernetes.default.svc.cluster.local.")

    assert resolves_services()
    trial.site.observe(master)
    trial.begin()
    node.restart("--cluster-domain=other.local")
    trial.expect_fault("SettingDiffers", "Node", node.node, harm=lambda: not resolves_services())
    node.restart("--cluster-domain=cluster.local")
    trial.expect_end(resolves_services)


def firewall_blocks_the_api_for_pods(trial: Trial) -> None:
    master = trial.site.add_host()
    master.apply(item("v1", "ServiceAccount", "operator"), deployment(name="client", serviceAccountName="operator"))
    await_rollout(master, "deployment/client")
    trial.site.observe(master)
    trial.begin()

    def connects() -> bool:
        return runs(master, "deployment/client", "nc -w 3 $KUBERNETES_SERVICE_HOST 443 -e true")

    _add_chain(master, f"type filter hook input priority 0; ip saddr {PODS} tcp dport {master.port} drop")
    trial.expect_fault("ApiUnreachableFromPods", "Node", master.node, harm=lambda: not connects())
    _remove_chain(master)
    trial.expect_end(connects)


def default_route_is_lost(trial: Trial) -> None:
    master = _one_host_with_web(trial)
    trial.pause(2 * route_probe.PERIOD_SECONDS)  # The node must have seen the route.
    check(*master.prefix, "ip", "route", "del", "default")
    trial.expect_fault("DefaultRouteLost", "Node", master.node)
    check(*master.prefix, "ip", "route", "add", "default", "via", trial.site.gateway)
    trial.expect_end()


def search_domain_has_a_wildcard(trial: Trial) -> None:
    (trial.site.folder / "resolv.conf").write_text(f"nameserver {trial.site.gateway}\nsearch home.test\n")
    master = trial.site.add_host()
    master.apply(deployment(container(LOOK_UP), name="client"))
    await_rollout(master, "deployment/client")
    trial.site.observe(master)
    trial.begin()

    def is_captured() -> bool:
        return runs(master, "deployment/client", "timeout 5 nslookup -type=a absent.example.net.home.test.")

    trial.site.upstream.zones.append(b"\x04home\x04test\0")
    trial.expect_fault("WildcardSearchDomain", "Node", master.node, harm=is_captured)
    trial.site.upstream.zones.pop()
    trial.expect_end()
