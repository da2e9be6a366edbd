"""Runs cases on one side, and writes what it observed. `run.py` starts this in new namespaces.

usage: python -m tests.peers.services.drive SIDE FAMILY DIRECTORY NAME...
"""

import asyncio
import json
import logging
import multiprocessing
import re
import resource
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

from knarr.client import HttpClient, load_kubeconfig
from knarr.conventions import ipv6
from knarr.network.family import FAMILIES, IPV4, Family
from knarr.network.node import NetworkConfig, NodeNetwork
from knarr.sdk.sync import SyncClient
from knarr.settings.declarations import Settings
from knarr.testing.cluster import Cluster

from tests.peers.services import hosts, queries
from tests.peers.services.cases import NAMESPACE, Case, Object, all_cases, endpoint
from tests.peers.services.traffic import DROPPED, REJECTED, Probe, Traffic, open_sockets, probes_of
from tests.support.polling import eventually
from tests.support.programs import program

DNS_SERVERS = {"kubernetes": ("127.0.0.4", 53), "knarr": ("10.96.0.10", 53)}
Observations = dict[str, dict[str, list[str]]]
"""By case, and by what was tried."""


def own_node(family: Family) -> Object:
    addresses = [{"type": "InternalIP", "address": each} for each in hosts.with_ipv4(hosts.NODE_IP, family)]
    metadata = {"name": hosts.NODE, "labels": {"topology.kubernetes.io/zone": hosts.ZONE}}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": {"addresses": addresses}}


def add_ranges(client: SyncClient, family: Family) -> None:
    annotations = {ipv6.POD_RANGES: hosts.in_family(hosts.CLUSTER_CIDR, family)}
    client.patch("namespace/kube-system", {"metadata": {"annotations": annotations}})
    spec = {"cidrs": [f"{hosts.in_family('10.96.1.0', family)}/112"]}
    client.create(
        {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "more"}, "spec": spec}
    )


def start_kubernetes(kubeconfig: Path, log: Path, family: Family) -> None:
    """Both are configured as by kubeadm, except that kube-proxy leaves the machine's settings alone."""
    corefile = Path("/run/Corefile")
    bind = f"bind {DNS_SERVERS['kubernetes'][0]}"
    corefile.write_text(f"""
        . {{
            {bind}
            kubernetes {queries.DOMAIN} in-addr.arpa ip6.arpa {{
                kubeconfig {kubeconfig}
                pods insecure
                fallthrough in-addr.arpa ip6.arpa
            }}
            forward . {queries.UPSTREAM[0]} {{
                prefer_udp
            }}
        }}
        {queries.STUB_DOMAIN} {{
            {bind}
            forward . {queries.STUB[0]}:{queries.STUB[1]}
        }}
    """)
    cluster_cidr = ",".join(hosts.with_ipv4(hosts.CLUSTER_CIDR, family))
    flags = [f"--kubeconfig={kubeconfig}", f"--hostname-override={hosts.NODE}", f"--cluster-cidr={cluster_cidr}"]
    flags += ["--proxy-mode=nftables", "--conntrack-max-per-core=0", "--oom-score-adj=0"]
    with log.open("wb") as output:
        for command in ([program("kube-proxy"), *flags], [program("coredns"), "-conf", corefile]):
            subprocess.Popen(command, stdout=output, stderr=output)


def run_knarr(kubeconfig: Path, log: Path, node: Object) -> None:
    logging.basicConfig(filename=log, filemode="w", level=logging.INFO)
    resolv_conf = Path("/run/resolv.conf")
    resolv_conf.write_text(f"nameserver {queries.UPSTREAM[0]}\n")
    config = NetworkConfig(
        settings=Settings(cluster_cidr=hosts.CLUSTER_CIDR, cluster_domain=queries.DOMAIN),
        node_name=hosts.NODE,
        bridge="pods",
        own_network=False,
        resolv_conf=resolv_conf,
        cni_dir=Path("/run/cni"),
        cni_bin_dirs=(),
        dns_address=DNS_SERVERS["knarr"][0],
        dns_stub_domains={queries.STUB_DOMAIN: [queries.STUB]},
    )

    async def run() -> None:
        async with HttpClient(load_kubeconfig(kubeconfig)) as client:
            await NodeNetwork(
                config,
                client,
                record=logging.info,
                pod_cidrs=lambda: [hosts.POD_CIDR],
                pods=list,
                own_node=lambda: node,
            ).run()

    asyncio.run(run())


class Driver:
    def __init__(self, client: SyncClient, dns_server: tuple[str, int], cases: list[Case]) -> None:
        self.client, self.dns_server, self.cases = client, dns_server, cases
        self.family = cases[0].family
        self.traffic = Traffic(self.family)
        self.found: Observations = {case.name: {} for case in cases}
        self.markers = iter(range(240, 255))

    def create(self, case: Case) -> None:
        service = self.client.create(case.service())
        if balancer := case.load_balancer():
            self.client.update({**service, "status": {"loadBalancer": {"ingress": [balancer]}}}, subresource="status")
        self.client.create(case.slices())

    def update(self, case: Case) -> None:
        for each in case.slices(changed=True):
            self.client.update(each)

    def catch_up(self) -> None:
        """A Service that works shows that all earlier changes have arrived. kube-proxy deletes stale flows after it
        has changed its rules, so it takes a second one."""
        for number in (next(self.markers), next(self.markers)):
            marker = Case(f"marker-{number}", [endpoint("far-1")], number=number, family=self.family)
            self.create(marker)
            probe = next(probes_of(marker))
            eventually(lambda probe=probe: self.traffic.try_once([probe])[probe] not in (DROPPED, REJECTED))
        label = queries.address_label(hosts.in_family(hosts.PODS["far-1"], self.family))
        question = f"{label}.{marker.name}.{NAMESPACE}.svc.{queries.DOMAIN}", queries.address_type(self.family)

        def is_resolved() -> bool:
            with suppress(OSError):
                return any(len(lines) > 1 for lines in queries.ask(self.dns_server, [question]).values())
            return False

        eventually(is_resolved)

    def wait_for_flow_scan(self) -> None:
        """Change an endpoint of a new Service, and wait until an open UDP flow follows it."""
        number = next(self.markers)
        marker = Case(
            f"marker-{number}",
            [endpoint("far-1")],
            protocol="UDP",
            later=[endpoint("far-2")],
            number=number,
            family=self.family,
        )
        self.create(marker)
        probe = next(probes_of(marker))
        eventually(lambda: self.traffic.try_once([probe])[probe].startswith("far-1"))
        flow = open_sockets([probe])
        with flow[probe]:
            assert self.traffic.send(flow)[probe].startswith("far-1")
            self.update(marker)
            eventually(lambda: self.traffic.send(flow)[probe].startswith("far-2"))

    def observe_traffic(self, probes: list[Probe], label: str) -> None:
        for probe, outcomes in self.traffic.outcomes(probes).items():
            is_sticky = all_cases()[probe.case].spec.get("sessionAffinity") == "ClientIP"
            if is_sticky and len(outcomes) == 1 and outcomes[0] not in (DROPPED, REJECTED):
                outcomes = ["always the same endpoint"]
            self.found[probe.case][f"{label} {probe}"] = outcomes

    def run(self) -> Observations:
        for case in self.cases:
            self.create(case)
        self.catch_up()
        self.observe_traffic([probe for case in self.cases for probe in probes_of(case)], "connect")
        for case in self.cases:
            self.found[case.name] |= queries.ask(self.dns_server, queries.questions_of(case))
            if len(case.endpoints) > 10:
                self.found[case.name] |= queries.ask_large(self.dns_server, case)
            if port := case.service()["spec"].get("healthCheckNodePort"):
                self.found[case.name]["health check"] = health(self.family, port, "/")
        paths = ("/healthz", "/livez")
        self.found["whole node"] = {f"health check {path}": health(self.family, 10256, path) for path in paths}
        self.found["whole zone"] = queries.ask(self.dns_server, queries.zone_questions(self.family))
        self.change([case for case in self.cases if case.later is not None])
        return self.found

    def change(self, cases: list[Case]) -> None:
        """Change endpoints, and see where open UDP flows and new ones go."""
        flows = open_sockets([probe for case in cases for probe in probes_of(case)])
        self.traffic.send(flows)
        for case in cases:
            self.update(case)
        # Stale flows are deleted in the background. The first scan may predate the changes; the third begins after
        # the second has ended.
        for _ in range(3):
            self.wait_for_flow_scan()
        for probe, outcome in self.traffic.send(flows).items():
            self.found[probe.case][f"continue {probe}"] = [outcome]
        self.observe_traffic(list(flows), "connect later")


def health(family: Family, port: int, path: str) -> list[str]:
    address = hosts.NODE_IP if family is IPV4 else f"[{hosts.in_family(hosts.NODE_IP, family)}]"
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        response = direct.open(f"http://{address}:{port}{path}", timeout=queries.SECONDS_MAX)
    except urllib.error.HTTPError as error:
        response = error
    except urllib.error.URLError:
        return [REJECTED]
    with response:
        body = re.sub(r"\d{4}-[-0-9]*T[:.0-9]*Z", "TIME", json.dumps(json.load(response), sort_keys=True))
    weight = response.headers["X-Load-Balancing-Endpoint-Weight"]
    return [str(response.status), body, f"weight {weight}"]


def main(side: str, family: Family, directory: Path, names: list[str]) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    hosts.create(family)
    queries.start_upstreams()
    log = directory / f"{side}.log"
    with Cluster(controllers=()) as cluster:
        node = own_node(family)
        if family is not IPV4:
            add_ranges(cluster.client, family)
        cluster.client.create([node, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}])
        if side == "kubernetes":
            start_kubernetes(cluster.kubeconfig, log, family)
        else:
            multiprocessing.get_context("spawn").Process(
                target=run_knarr, args=(cluster.kubeconfig, log, node), daemon=True
            ).start()
        found = Driver(cluster.client, DNS_SERVERS[side], [all_cases(family)[name] for name in names]).run()
    (directory / f"{side}.json").write_text(json.dumps(found))


if __name__ == "__main__":
    main(sys.argv[1], {each.name: each for each in FAMILIES}[sys.argv[2]], Path(sys.argv[3]), sys.argv[4:])
