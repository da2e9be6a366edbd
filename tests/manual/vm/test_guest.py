"""Goal: the package works on an ordinary host, with systemd, cgroup v2, a modular kernel, systemd-resolved and ufw,
and survives what happens to hosts. Method: one guest for each runtime goes through the tests below, in their order.
`sh tests/manual.sh vm` runs this file."""

import json
import os
import urllib.request
from pathlib import Path

import pytest
import yaml

from tests.manual.vm.guest import TIMEOUT_SECONDS, Guest
from tests.support.clusters import ROOT, Cluster, eventually

HERE = Path(__file__).parent
PAGE = "Hello from knarr"
API_PORT, NODE_PORT, HOST_PORT = 6443, 30080, 8080
SETTINGS = {"own": {}, "cri": {"cri": "unix:///run/containerd/containerd.sock"}, "docker": {"runtime": "docker"}}


@pytest.fixture(scope="module", params=SETTINGS)
def runtime(request):
    return request.param


@pytest.fixture(scope="module")
def guest(runtime, tmp_path_factory):
    guest = Guest(tmp_path_factory.mktemp(runtime), (API_PORT, NODE_PORT, HOST_PORT))
    try:
        guest.power_on()
        yield guest
        logs = guest.run("journalctl -u knarr --no-pager; tail -n 500 /var/lib/knarr/logs/*.log")
        (guest.directory / "knarr.log").write_text(logs.out)
    finally:
        guest.cut_power()


@pytest.fixture(scope="module")
def cluster(guest, runtime, images):
    """The guest's cluster with its workloads. kubectl runs outside, where it is fast."""
    guest.ok(f"ufw allow 22,{API_PORT}/tcp; ufw --force enable")
    guest.upload(os.environ["DEB"], "/srv/knarr.deb")
    guest.upload(ROOT / "deploy", "/srv/deploy")
    guest.upload(images, "/srv/images.tar")
    guest.ok("sh /srv/deploy/install.sh /srv/knarr.deb")
    if runtime == "cri":
        guest.ok("sh", (HERE / "existing-containerd.sh").read_text())
    if runtime == "docker":
        guest.ok("systemctl enable --now docker")
    settings = {"max-pods": 20, **SETTINGS[runtime]}
    guest.ok("mkdir -p /etc/knarr; cat >/etc/knarr/config.yaml", yaml.safe_dump(settings))
    guest.ok("knarr init; knarr image load /srv/images.tar")

    cluster = Cluster(guest.directory, "127.0.0.1", guest.ports[API_PORT], runtime, node="guest")
    kubeconfig = yaml.safe_load(guest.ok("cat /var/lib/knarr/admin.conf"))
    kubeconfig["clusters"][0]["cluster"]["server"] = f"https://127.0.0.1:{cluster.port}"
    cluster.kubeconfig.write_text(yaml.safe_dump(kubeconfig))
    guest.ok("knarr apply -f /srv/deploy/examples/hello/hello.yaml -f -", (HERE / "workloads.yaml").read_text())
    cluster.ok("patch", "service/hello", "-p", json.dumps({"spec": {"ports": [{"port": 80, "nodePort": NODE_PORT}]}}))
    wait(lambda: ready_containers(cluster))
    in_pod(cluster, "client", "echo kept >/data/index.html; sync")
    return cluster


def wait(check):
    return eventually(check, TIMEOUT_SECONDS, 3)


def in_pod(cluster, pod, script):
    return cluster.ok("exec", pod, "--", "sh", "-c", script)


def ready_containers(cluster):
    """The container ids by pod uid. Fails unless all five pods are ready."""
    pods = cluster.json("get", "pods")["items"]
    statuses = {pod["metadata"]["uid"]: pod["status"].get("containerStatuses", [{}])[0] for pod in pods}
    assert [status.get("ready") for status in statuses.values()] == [True] * 5, statuses
    return {uid: status["containerID"] for uid, status in statuses.items()}


def service_address(cluster):
    return cluster.json("get", "service/hello")["spec"]["clusterIP"]


def fetch(guest, port):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://127.0.0.1:{guest.ports[port]}/", timeout=20) as response:
            return response.read().decode()
    except OSError as error:
        raise AssertionError(f"port {port}: {error}") from error


def check_network(guest, cluster, host_port=True):
    """DNS, the Service from a pod and from outside, a host port in front of the claim, and the policy."""
    assert PAGE in in_pod(cluster, "client", "timeout 20 wget -qO- http://hello")
    assert PAGE in fetch(guest, NODE_PORT)
    if host_port:
        assert fetch(guest, HOST_PORT) == "kept\n"
    client = cluster.json("get", "pod/client")["status"]["podIP"]
    assert in_pod(cluster, "stranger", f"timeout 20 wget -qO- http://{client}:8080") == "kept\n"
    request = f"timeout 5 wget -qO- http://{service_address(cluster)} || echo dropped"
    assert in_pod(cluster, "stranger", request) == "dropped\n"
    return True


def check_recovery(guest, cluster, interrupt):
    """After `interrupt` the same pods run in new containers, with their data, and hold one address each."""
    before, address = ready_containers(cluster), service_address(cluster)
    interrupt()
    wait(lambda: not set(ready_containers(cluster).values()) & set(before.values()))
    assert ready_containers(cluster).keys() == before.keys()
    assert service_address(cluster) == address
    wait(lambda: check_network(guest, cluster))
    directory = "/var/lib/cni/networks" if cluster.runtime == "cri" else "/var/lib/knarr/agent/cni"
    reserved = guest.ok(f"find {directory}/ -name '10.244.*' -printf '%f\\n'").split()
    assert sorted(reserved) == sorted(pod["status"]["podIP"] for pod in cluster.json("get", "pods")["items"])
    guest.ok("knarr status")


def test_the_host_passes_the_checks_and_obeys_its_configuration_file(guest, cluster):
    guest.ok("knarr check; systemctl is-active knarr systemd-resolved; ufw status | grep -x 'Status: active'")
    assert cluster.json("get", "node/guest")["status"]["capacity"]["pods"] == "20"


def test_services_dns_and_policies_work_behind_ufw(guest, cluster):
    wait(lambda: check_network(guest, cluster))


def test_pods_get_the_upstream_resolver_instead_of_the_stub(cluster):
    assert in_pod(cluster, "stranger", "grep nameserver /etc/resolv.conf") == "nameserver 10.0.2.3\n"


def test_apparmor_confines_pods_unless_they_opt_out(cluster):
    assert in_pod(cluster, "client", "cat /proc/1/attr/current").endswith(" (enforce)\n")
    assert in_pod(cluster, "stranger", "cat /proc/1/attr/current") in ("unconfined\n", "runc (unconfined)\n")


def test_the_memory_limit_holds_for_the_container_and_for_the_pod(guest, cluster):
    assert in_pod(cluster, "client", "cd /sys/fs/cgroup; cat memory.max memory.swap.max") == f"{64 << 20}\n0\n"
    uid = cluster.json("get", "pod/client")["metadata"]["uid"].replace("-", "_")
    limit = guest.ok(f"systemctl daemon-reload; cat $(find /sys/fs/cgroup -name '*{uid}.slice')/memory.max")
    assert limit == f"{64 << 20}\n"


def test_a_container_above_its_memory_limit_is_killed(cluster):
    container = {
        "name": "main",
        "image": "knarr.dev/busybox:1",
        "command": ["sh", "-c", "sleep 10; exec dd if=/dev/zero of=/dev/null bs=200M count=1"],
        "resources": {"limits": {"memory": "32Mi"}},
    }
    spec = {"restartPolicy": "Never", "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "greedy"}, "spec": spec}
    cluster.ok("create", "-f", "-", stdin=json.dumps(pod))
    reason = "jsonpath={.status.containerStatuses[0].state.terminated.reason}"
    try:
        assert wait(lambda: cluster.ok("get", "pod/greedy", "-o", reason)) == "OOMKilled"
    finally:
        cluster.ok("delete", "pod/greedy")


def test_nfs_volumes_are_shared_and_keep_their_data(guest, cluster):
    guest.ok("mkdir -p /srv/export; systemctl start nfs-server; exportfs -o rw,no_root_squash 127.0.0.1:/srv/export")
    manifest = str(HERE / "nfs.yaml")
    cluster.ok("create", "-f", manifest)
    try:
        wait(lambda: in_pod(cluster, "nfs-writer", "echo shared >/data/file; echo done"))
        assert wait(lambda: in_pod(cluster, "nfs-reader", "cat /data/file")) == "shared\n"
        assert "Read-only" in cluster.fails("exec", "nfs-reader", "--", "touch", "/data/file")
        assert "noexec" in guest.ok("grep 'kubernetes.io~nfs/export ' /proc/mounts")
    finally:
        cluster.ok("delete", "-f", manifest, timeout=TIMEOUT_SECONDS)
    assert "kubernetes.io~nfs" not in guest.ok("cat /proc/mounts")
    assert guest.ok("cat /srv/export/file") == "shared\n"


def test_an_upgrade_restarts_the_unit_and_leaves_pods_running(guest, cluster):
    before = ready_containers(cluster)
    invocation = guest.ok("systemctl show -p InvocationID knarr")
    guest.ok("sh /srv/deploy/install.sh /srv/knarr.deb")
    assert guest.ok("systemctl show -p InvocationID knarr") != invocation
    wait(lambda: check_network(guest, cluster))
    assert ready_containers(cluster) == before


def test_the_network_is_restored_after_a_flush_and_a_firewall_reload(guest, cluster):
    guest.ok("nft flush ruleset; ufw disable; ufw --force enable")
    # With --cri, host ports belong to the runtime's network, and return only with a new sandbox.
    wait(lambda: check_network(guest, cluster, host_port=cluster.runtime != "cri"))


def test_a_reboot_stops_pods_gracefully_and_brings_them_back(guest, cluster):
    check_recovery(guest, cluster, guest.reboot)
    assert in_pod(cluster, "client", "cat /data/shutdown").split() == ["prestop", "term", "done"]


def test_the_cluster_returns_after_a_power_cut(guest, cluster):
    def cut_power():
        cluster.ok("create", "configmap", "last", "--from-literal=write=acknowledged")
        guest.cut_power()
        guest.power_on()

    check_recovery(guest, cluster, cut_power)
    assert cluster.json("get", "configmap/last")["data"] == {"write": "acknowledged"}


def test_uninstalling_stops_the_pods_and_keeps_the_data(guest, cluster):
    guest.ok("sh /srv/deploy/install.sh --uninstall")
    assert guest.run("pgrep -a 'httpd|pause|knarr'").out == ""
    assert "knarr" not in guest.ok("nft list ruleset; ip link; ls /usr/bin /sys/fs/cgroup").lower()
    assert guest.ok("cat /var/lib/knarr/volumes/*/index.html") == "kept\n"
