"""Goal: the package works on an ordinary host, with systemd, cgroup v2, a modular kernel, systemd-resolved and ufw,
and survives what happens to hosts. Method: one guest for each runtime goes through the tests below, in their order.
`sh tests/manual.sh vm` runs this file."""

import json
import os
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from tests.manual.vm.guest import BASE, TIMEOUT_SECONDS, Guest
from tests.support import who_page
from tests.support.clusters import ROOT, Cluster, eventually
from tests.support.local_volumes import stateful_set

HERE = Path(__file__).parent
PAGE = "Hello from knarr"
API_PORT, NODE_PORT, HOST_PORT = 6443, 30080, 8080
SETTINGS = {"own": {}, "cri": {"cri": "unix:///run/containerd/containerd.sock"}, "docker": {"runtime": "docker"}}
COMMON_SETTINGS = {"max-pods": 20, "volume-backup-dir": "/srv/backups", "volume-backup-schedule-cron": "none"}
# dpkg runs this just before the package's postinst, which then finds nothing to compile.
BYTECODE_HOOK = "pre-invoke=test $DPKG_HOOK_ACTION != configure || tar -xf /srv/bytecode.tar -C /\n"
VPN_ADDRESS = "10.8.0.1"
ON_SECOND_HOST = "nsenter --net=/run/netns/second"
WAIT_UNTIL_FROZEN = """
import select, sys
while "frozen 1" not in (events := open(sys.argv[1])).read():
    select.select([], [], [events])
"""


@pytest.fixture(scope="module", params=SETTINGS)
def runtime(request):
    return request.param


@pytest.fixture(scope="module")
def guest(runtime, tmp_path_factory):
    addresses = {API_PORT: VPN_ADDRESS} if runtime == "own" else {}
    guest = Guest(tmp_path_factory.mktemp(runtime), (API_PORT, NODE_PORT, HOST_PORT), addresses)
    try:
        guest.power_on()
        yield guest
        logs = guest.run("journalctl -u knarr --no-pager; tail -n 500 /var/lib/knarr/logs/*.log")
        (guest.directory / "knarr.log").write_text(logs.out)
    finally:
        guest.cut_power()


@pytest.fixture(scope="module")
def cluster(guest, runtime, images):
    """The guest's cluster with its workloads. kubectl runs outside, where it is fast.
    With knarr's own containerd, the master is on a VPN. With the other runtimes, it finds its address itself."""
    guest.ok(f"ufw allow 22,{API_PORT},{NODE_PORT},{HOST_PORT}/tcp; ufw --force enable")
    guest.upload(os.environ["DEB"], "/srv/knarr.deb")
    guest.upload(ROOT / "deploy", "/srv/deploy")
    guest.upload(images, "/srv/images.tar")
    guest.upload(BASE / "bytecode.tar", "/srv/bytecode.tar")
    guest.ok("cat >/etc/dpkg/dpkg.cfg.d/bytecode", BYTECODE_HOOK)
    guest.ok("sh /srv/deploy/install.sh /srv/knarr.deb")
    if runtime == "own":
        guest.ok("sh", (HERE / "wireguard.sh").read_text())
    if runtime == "cri":
        guest.ok("sh", (HERE / "existing-containerd.sh").read_text())
    if runtime == "docker":
        guest.ok("systemctl enable --now docker")
    settings = COMMON_SETTINGS | SETTINGS[runtime]
    guest.ok("mkdir -p /etc/knarr; cat >/etc/knarr/config.yaml", yaml.safe_dump(settings))
    guest.ok(f"knarr init --node-ip {VPN_ADDRESS}" if runtime == "own" else "knarr init")
    guest.ok("knarr image load /srv/images.tar")

    cluster = Cluster(guest.directory, "127.0.0.1", guest.ports[API_PORT], runtime, node="guest")
    kubeconfig = yaml.safe_load(guest.ok("cat /var/lib/knarr/admin.conf"))
    kubeconfig["clusters"][0]["cluster"]["server"] = f"https://127.0.0.1:{cluster.port}"
    cluster.kubeconfig.write_text(yaml.safe_dump(kubeconfig))
    # The example's replicas and frequent probes would keep the emulated processor busy.
    lighten = "s/replicas: 3$/replicas: 1/; s/periodSeconds: 2$/timeoutSeconds: 10/"
    guest.ok(f"sed -i '{lighten}' /srv/deploy/examples/hello/hello.yaml")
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
    """The container ids by pod uid. Fails unless all three pods are ready."""
    pods = cluster.json("get", "pods")["items"]
    statuses = {pod["metadata"]["uid"]: pod["status"].get("containerStatuses", [{}])[0] for pod in pods}
    assert [status.get("ready") for status in statuses.values()] == [True] * 3, statuses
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


def volume_directory(cluster, claim):
    name = cluster.json("get", f"pvc/{claim}")["spec"]["volumeName"]
    return cluster.json("get", f"pv/{name}")["spec"]["local"]["path"]


@pytest.fixture
def writer(cluster):
    """A pod that counts, and appends each number to the files `a` and `b` of its claim."""
    script = "while n=$((n + 1)); do echo $n >>/data/a; echo $n >>/data/b; sleep 1; done"
    manifest = stateful_set("db", script, annotations={"knarr.dev/backup-freeze-limit": f"{TIMEOUT_SECONDS}s"})
    cluster.ok("create", "-f", "-", stdin=manifest)
    try:
        wait(lambda: in_pod(cluster, "db-0", "cat /data/b"))
        yield cluster.json("get", "pod/db-0")
    finally:
        cluster.ok("delete", "statefulset/db", "--cascade=foreground", timeout=TIMEOUT_SECONDS)


def test_a_backup_freezes_its_pod_and_thaws_it_even_if_the_agent_is_killed(guest, cluster, writer):
    uid = writer["metadata"]["uid"].replace("-", "_")
    cgroup = guest.ok(f"find /sys/fs/cgroup -name '*{uid}.slice'").strip()
    state = json.loads(guest.ok("cat /var/lib/knarr/run/state.json"))
    agent, supervisor = state["roles"]["agent"]["pid"], state["supervisor"]["pid"]
    original = volume_directory(cluster, "data-db-0")

    def count():
        return int(guest.ok(f"tail -n1 {original}/b"))

    with ThreadPoolExecutor(1) as threads:
        backup = threads.submit(guest.run, "knarr volume backup default/data-db-0")
        try:
            # A stopped agent cannot end the freeze, and a stopped supervisor starts no new agent that could.
            guest.ok(f"python3 - {cgroup}/cgroup.events; kill -STOP {agent}", WAIT_UNTIL_FROZEN)
            frozen_at = count()
            events = guest.ok(f"systemctl daemon-reload; sleep 5; cat {cgroup}/cgroup.events")
            assert events == "populated 1\nfrozen 1\n"
            assert count() == frozen_at
            guest.ok(f"kill -STOP {supervisor}; kill -KILL {agent}")
            wait(lambda: count() > frozen_at)
        finally:
            guest.run(f"kill -CONT {supervisor} {agent}")
        interrupted = backup.result()
    # The backup waits for the next agent only while the node is ready, and an emulated agent starts slowly.
    assert "(frozen: " in interrupted.out or "is not ready" in interrupted.err, interrupted

    cluster.ok("wait", "node/guest", "--for=condition=Ready", "--timeout=-1s", timeout=TIMEOUT_SECONDS)
    assert "(frozen: " in guest.ok("knarr volume backup default/data-db-0")
    ended_at = count()
    wait(lambda: count() > ended_at)
    assert cluster.json("get", "pod/db-0")["status"]["containerStatuses"][0]["restartCount"] == 0

    guest.ok("knarr volume restore default/data-db-0 --as copy")
    copy = volume_directory(cluster, "copy")
    first, second = (guest.ok(f"cat {copy}/{name}").split() for name in "ab")
    assert first == [str(number + 1) for number in range(len(first))]
    assert second in (first, first[:-1])
    assert frozen_at < len(second) <= ended_at


@pytest.fixture
def second_host(guest, cluster):
    """The node `second`: a network namespace of the guest that joins through the VPN."""
    if cluster.runtime != "own":
        pytest.skip("only the guest with knarr's own containerd is on a VPN")
    guest.ok("sh", (HERE / "second-host.sh").read_text())
    join = guest.ok("knarr token create --print-join-command").strip()
    guest.ok(f"{ON_SECOND_HOST} {join} --config /srv/second.yaml --data-dir /srv/second")
    yield
    guest.ok(f"{ON_SECOND_HOST} knarr leave --data-dir /srv/second; ip netns delete second")


@pytest.fixture
def remote_pod(cluster, second_host):
    """The address of the pod `remote` on the second host. The policy lets it reach the example."""
    container = {"name": "main", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", who_page.SCRIPT]}
    spec = {"nodeName": "second", "containers": [container], "terminationGracePeriodSeconds": 1}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "remote", "labels": {"role": "client"}}}
    cluster.ok("create", "-f", "-", stdin=json.dumps(pod | {"spec": spec}))
    try:
        yield wait(lambda: cluster.json("get", "pod/remote")["status"].get("podIP"))
    finally:
        cluster.ok("delete", "pod/remote", timeout=TIMEOUT_SECONDS)


def test_pods_of_two_hosts_talk_through_the_kernels_wireguard(guest, cluster, remote_pod):
    assert "wg0" in guest.ok("ip link show type wireguard")
    assert cluster.json("get", "node/second")["status"]["addresses"][0]["address"] == "10.8.0.2"
    client = cluster.json("get", "pod/client")["status"]["podIP"]
    request = f"wget -qO- http://{remote_pod}:8080"
    assert wait(lambda: in_pod(cluster, "client", f"timeout 20 {request}/cgi-bin/who")) == f"remote {client}"
    assert int(in_pod(cluster, "client", f"timeout 120 {request}/large | wc -c")) == who_page.PAGE
    assert PAGE in wait(lambda: in_pod(cluster, "remote", "timeout 20 wget -qO- http://hello"))
    assert "counter packets 0 " in guest.ok(f"{ON_SECOND_HOST} nft list chain ip outer unencrypted")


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
