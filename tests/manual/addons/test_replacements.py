"""Goal: MetalLB and a cloud controller work beside the built-in load balancer and in its place, and switching parts off
loses no data. Method: the real programs and containers. Start it with `sh tests/manual.sh addons`."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.agent.daemons.containerd import import_images, pause_archive
from knarr.kits.oci import add_file

from tests.support.clusters import Cluster, cluster, eventually, logs, run
from tests.support.hosts import HostCluster, hosts
from tests.support.programs import go, program

CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""
POD = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
    - name: web
      image: knarr.dev/busybox:1
      command: [sh, -c, "echo start >>/data/index.html; echo run-$(wc -l </data/index.html); httpd -f -h /data"]
      volumeMounts: [{name: data, mountPath: /data}]
"""
POOL = """
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: pool, namespace: metallb-system}
spec: {addresses: [ADDRESS/32]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: all, namespace: metallb-system}
"""


@pytest.fixture
def network() -> Iterator[list[tuple[str, str]]]:
    with hosts(2) as made:
        yield made


@pytest.fixture
def host(tmp_path: Path, images: Path, network: list[tuple[str, str]]) -> Iterator[HostCluster]:
    """A cluster with a web server on a local volume."""
    made = HostCluster(tmp_path / "data", network[0][1], 6443, "cri", namespace=network[0][0])
    try:
        done = made.up()
        assert done.code == 0, done.err + logs(made)
        import_images(f"unix://{made.socket}", images)
        made.ok("create", "-f", "-", stdin=f"{CLAIM}---{POD}")
        eventually(lambda: "run-1" in made.ok("logs", "web"))
        yield made
        print(made.kubectl("get", "pods,events", "-A").out, logs(made, 10))
    finally:
        made.down("--purge")


def install_metallb(host: HostCluster, scratch: Path) -> None:
    module = program("metallb-controller").parent / "go" / "metallb-controller"
    source = json.loads(run(go(), "-C", module, "mod", "download", "-json", "go.universe.tf/metallb").out)["Dir"]
    manifest = Path(source, "config", "manifests", "metallb-native.yaml")
    archive = pause_archive("pause:1")
    for image, name in re.findall(r"image: (\S+/(\w+):\S+)", manifest.read_text()):
        content = program(f"metallb-{name}").read_bytes()
        layer = archive.layer(lambda tar, content=content: add_file(tar, "program", content))
        archive.image(image, [layer], Entrypoint=["/program"])
    archive.write(scratch / "metallb.tar")
    import_images(f"unix://{host.socket}", scratch / "metallb.tar")
    host.ok("create", "-f", str(manifest))
    for workload in ("deployment/controller", "daemonset/speaker"):
        host.ok("rollout", "status", workload, "-n", "metallb-system", "--timeout=170s")


def address_of_web(host: Cluster) -> str:
    return host.ok("get", "service/web", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}")


def test_metallb_serves_beside_the_built_in_balancer_and_in_its_place(
    host: HostCluster, network: list[tuple[str, str]], tmp_path: Path
) -> None:
    def fetch(address: str) -> str:
        return run("ip", "netns", "exec", network[1][0], "curl", "-sm2", "--noproxy", "*", f"http://{address}").out

    host.ok("create", "service", "loadbalancer", "web", "--tcp=80")
    eventually(lambda: fetch(host.address))
    install_metallb(host, tmp_path)
    eventually(lambda: "keeps removing the addresses of Service default/web" in host.knarr("status").out, step=2)

    address = host.address.rpartition(".")[0] + ".200"
    eventually(lambda: host.ok("apply", "-f", "-", stdin=POOL.replace("ADDRESS", address)), step=2)
    assert eventually(lambda: fetch(address)) == "start\n"
    settled = host.json("get", "service/web")
    assert "sets the address of Service default/web" in host.knarr("status").out

    host.restart("--disable", "load-balancer")
    assert "conflict" not in host.knarr("status").out
    assert host.json("get", "service/web") == settled
    assert eventually(lambda: fetch(address)) and not fetch(host.address)


def test_volumes_and_logs_outlast_their_parts(host: HostCluster) -> None:
    def stored_logs() -> str:
        return host.ok("get", "--raw", "/knarr/v1/logs?namespace=default")

    eventually(lambda: "run-1" in stored_logs())
    running = host.tasks()
    host.restart("--disable", "local-path,log-store")
    assert host.tasks() == running and not host.json("get", "storageclasses")["items"]
    host.ok("replace", "--force", "-f", "-", stdin=POD)
    eventually(lambda: "run-2" in host.ok("logs", "web"))
    host.restart("--disable", "none")
    eventually(lambda: "run-1" in stored_logs() and "run-2" in stored_logs())
    assert "local-path (default)" in host.ok("get", "storageclasses")


def test_a_cloud_controller_initializes_the_node_and_balances_services(tmp_path: Path) -> None:
    with cluster(tmp_path, "127.77.45.9", "hollow", "--cloud-provider=external", "--provider-id=fake://7") as host:
        host.ok("create", "service", "loadbalancer", "web", "--tcp=80")
        eventually(lambda: address_of_web(host) == host.address)
        assert host.status()["parts"]["awaitsCloud"]
        with subprocess.Popen([program("cloud-controller"), host.kubeconfig, host.address]) as controller:
            try:
                eventually(lambda: address_of_web(host) == "203.0.113.80")
                eventually(lambda: "vm-7" in host.ok("get", "node/node-1", "-o", "json"))
                assert "cloud-controller" in host.status()["parts"]["conflicts"]["load-balancer"]
            finally:
                controller.terminate()
        host.restart("--disable", "load-balancer")
        node = host.json("get", "node/node-1")
        assert not host.status()["parts"]["awaitsCloud"] and node["spec"]["providerID"] == "fake://7"
        listed = [each["address"] for each in node["status"]["addresses"]]
        assert listed == [host.address, "203.0.113.7", "vm-7.cloud.example"]
        assert address_of_web(host) == "203.0.113.80"
