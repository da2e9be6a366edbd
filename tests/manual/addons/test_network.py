"""Goal: CoreDNS, kube-proxy and flannel replace the built-in parts, and work with those that stay on.

Method: two hosts with real containers. CoreDNS is a pod. kube-proxy and flannel's daemon are processes in each host's
network namespace. The test itself configures the plugin bridge, to which flannel's CNI plugin would delegate.
"""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.support.clusters import eventually
from tests.support.hosts import HostCluster
from tests.support.programs import program
from tests.support.web_pods import IMAGE, await_response, await_status, disable, isolate, nodes, shell, start_pod

pytestmark = pytest.mark.manual

PODS = "10.244.0.0/16"
COREFILE = ". {\n hosts {\n  ADDRESS only.coredns\n  fallthrough\n }\n kubernetes cluster.local\n}\n"


@contextmanager
def daemon(host: HostCluster, name: str, *flags: str) -> Iterator[None]:
    with (host.data_dir.parent / f"{host.node}-{name}.log").open("ab") as log:
        command, environment = [*host.prefix, str(program(name)), *flags], os.environ | {"NODE_NAME": host.node}
        with subprocess.Popen(command, stdout=log, stderr=log, env=environment) as process:
            try:
                yield
            finally:
                process.kill()


@contextmanager
def kube_proxy(hosts: list[HostCluster], mode: str) -> Iterator[None]:
    flags = [f"--kubeconfig={hosts[0].kubeconfig}", f"--cluster-cidr={PODS}", f"--proxy-mode={mode}"]
    flags += ["--conntrack-max-per-core=0", "--oom-score-adj=0"]
    with ExitStack() as stack:
        for host in hosts:
            stack.enter_context(daemon(host, "kube-proxy", f"--hostname-override={host.node}", *flags))
        yield
    for host in hosts:
        shell(host, f"{program('kube-proxy')} --cleanup")


@contextmanager
def flannel(hosts: list[HostCluster]) -> Iterator[None]:
    folder = hosts[0].data_dir.parent
    (folder / "net.json").write_text(json.dumps({"Network": PODS, "Backend": {"Type": "vxlan"}}))
    flags = [
        "--kube-subnet-mgr",
        "--ip-masq",
        f"--kubeconfig-file={hosts[0].kubeconfig}",
        f"--net-config-path={folder}/net.json",
    ]
    with ExitStack() as stack:
        for host in hosts:
            # As with flannel's DaemonSet, the file comes before the daemon.
            subnet = hosts[0].json("get", "node", host.node)["spec"]["podCIDR"]
            ipam = {"type": "host-local", "subnet": subnet, "dataDir": str(folder / f"{host.node}-ipam")}
            bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "mtu": 1450, "ipam": ipam}
            path = host.data_dir / "agent/cni/net.d/10-flannel.conflist"
            path.write_text(json.dumps({"cniVersion": "1.0.0", "name": "cbr0", "plugins": [bridge]}))
            stack.enter_context(daemon(host, "flannel", f"--subnet-file={folder}/{host.node}.env", *flags))
        yield


def install_coredns(master: HostCluster, address: str) -> None:
    """Run CoreDNS behind kube-dns. It resolves only.coredns to the address."""
    script = 'echo "$0" >/Corefile; exec /host/coredns -conf /Corefile'
    container = {"name": "c", "image": IMAGE, "command": ["sh", "-c", script, COREFILE.replace("ADDRESS", address)]}
    pod = {
        "containers": [container | {"volumeMounts": [{"name": "host", "mountPath": "/host", "readOnly": True}]}],
        "volumes": [{"name": "host", "hostPath": {"path": str(program("coredns").parent)}}],
        "terminationGracePeriodSeconds": 1,
    }
    labels = {"k8s-app": "kube-dns"}
    ports = [{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53}]
    master.ok("create", "clusterrolebinding", "coredns", "--clusterrole=view", "--serviceaccount=kube-system:default")
    for kind, spec in (("Pod", pod), ("Service", {"clusterIP": "10.96.0.10", "selector": labels, "ports": ports})):
        item = {"apiVersion": "v1", "kind": kind, "metadata": {"name": "kube-dns", "labels": labels}, "spec": spec}
        master.ok("apply", "-n", "kube-system", "-f", "-", stdin=json.dumps(item))


def start_pods(master: HostCluster) -> str:
    """Start a server with a load balancer, and clients on the other node. Returns the server's address."""
    address = start_pod(master, "web", "n0")
    start_pod(master, "client", "n1")
    idle = [{"name": "c", "image": IMAGE, "command": ["sleep", "3600"]}]
    start_pod(master, "host", "n1", hostNetwork=True, dnsPolicy="ClusterFirstWithHostNet", containers=idle)
    master.ok("expose", "pod", "web", "--type=LoadBalancer")
    return address


def check_traffic(hosts: list[HostCluster], name: str = "web.default") -> None:
    for client in ("client", "host", "web"):
        await_response(hosts[0], client, name, "web")
    eventually(lambda: shell(hosts[0], f"curl -sm 3 {hosts[1].address}:8080") == "web\n", step=1)


def test_the_parts_of_a_running_cluster_are_replaced_one_by_one_and_restored(tmp_path: Path, images: Path) -> None:
    with nodes(tmp_path, images, 2) as hosts:
        master, worker = hosts
        address = start_pods(master)
        with kube_proxy(hosts, "nftables"):
            await_status(master, "the nftables table kube-proxy")
            check_traffic(hosts)
            disable(master, "service-proxy")
            eventually(lambda: all("table ip knarr\n" not in shell(each, "nft list tables") for each in hosts), step=1)
            check_traffic(hosts)
            eventually(lambda: "kube-proxy" in shell(worker, "ss -ltnp sport 10256"), step=1)
        disable(master, "none")
        check_traffic(hosts)

        install_coredns(master, address)
        await_status(master, "the Service kube-system/kube-dns answer")
        check_traffic(hosts, "only.coredns.")
        disable(master, "dns")
        await_status(master, "kube-dns", present=False)
        check_traffic(hosts, "only.coredns.")
        master.ok("delete", "-n", "kube-system", "pod,service", "kube-dns")
        await_status(master, "pods cannot resolve names")
        disable(master, "none")
        check_traffic(hosts)

        with flannel(hosts):
            await_status(master, "10-flannel.conflist")
            eventually(lambda: "flannel.1" in shell(worker, f"ip route get {address}"), step=1)
            check_traffic(hosts)
            master.ok("delete", "pods,services", "-l", "app")
            address = start_pods(master)
            check_traffic(hosts)
            assert "flannel.1" in shell(worker, f"ip route get {address}")
            disable(master, "pod-network")
            eventually(lambda: "knarr0" not in shell(worker, "ip link; nft list tables"), step=1)
            check_traffic(hosts)
            isolate(master, "web")
            await_response(master, "client", address, "")
            master.ok("delete", "pods,services", "-l", "app")
            master.ok("delete", "networkpolicy", "web")
        for host in hosts:
            (host.data_dir / "agent/cni/net.d/10-flannel.conflist").unlink()
            shell(host, "ip link delete flannel.1")
        assert "ip link delete cni0" in master.knarr("check", "--disable", "none").out
        shell(master, "ip link delete cni0")
        disable(master, "none")
        await_status(worker, "ip link delete cni0")
        shell(worker, "ip link delete cni0")
        start_pods(master)
        check_traffic(hosts)


def test_a_cluster_starts_without_the_parts_and_works_with_all_replacements(tmp_path: Path, images: Path) -> None:
    with nodes(tmp_path, images, 2, "--disable", "pod-network,network-policy,service-proxy,dns") as hosts:
        master, worker = hosts
        await_status(master, "there is no CNI configuration")
        with kube_proxy(hosts, "iptables"), flannel(hosts):
            master.ok("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=120s")
            install_coredns(master, start_pods(master))
            check_traffic(hosts)
            eventually(lambda: not master.json("get", "nodes", "-l", "knarr.dev/conflicts")["items"], step=1)
            assert shell(worker, "nft list tables | grep knarr") == "table inet knarr-connections\n"

            master.ok("delete", "-n", "kube-system", "pod,service", "kube-dns")
            disable(master, "pod-network,network-policy,service-proxy")
            check_traffic(hosts)
