"""A node for the comparison: knarr's API server, a containerd, and either a kubelet or knarr's agent.

It runs in namespaces of its own, where both sides have the same paths, addresses and cgroup names. When the first
process of these namespaces ends, the kernel removes everything but the cgroups.
"""

import asyncio
import json
import multiprocessing
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
lazy import logging

from knarr import agent
from knarr.agent.config import instance_id
from knarr.agent.daemons.containerd import Containerd, load_images
from knarr.agent.host import cni
from knarr.agent.host.cgroups import Cgroups, root_path
from knarr.kits.oci import Archive

from deploy.images.build import busybox_files, find_busybox
from tests.peers.kubelet.cases.base import DATA, HOST, IMAGES, NODE, NODE_IP, POD_CIDR, RESOLV_CONF, SCRATCH

UNSHARE = ("unshare", "--mount", "--net", "--ipc", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc")
KUBECONFIG = SCRATCH / "control" / "admin.conf"
# A kubelet sets these for the whole machine, unless it finds these values.
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
EVICTION = {"memory.available": "100Mi"}
OWN_CONTAINERD = agent.AgentConfig(kubeconfig=KUBECONFIG, node_name=NODE, node_ip=NODE_IP, data_dir=DATA)
INSTANCE = instance_id(OWN_CONTAINERD)
CGROUP_ROOT = root_path(INSTANCE, "cgroupfs")


def prepare_namespaces() -> None:
    """Hide the machine's directories that a node writes to, and give the node an address without a way out."""
    script = f"""
        mount --make-rshared /
        for directory in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 tmpfs $directory; done
        mkdir -p {HOST} {DATA}
        mount -t tmpfs -o size=4g tmpfs {DATA}
        printf '127.0.0.1 localhost\\n{NODE_IP} {NODE}\\n' >{SCRATCH}/hosts
        mount --bind {SCRATCH}/hosts /etc/hosts
        hostname {NODE}
        ip link set lo up
        ip link add eth0 up type veth peer name void
        ip link set void up
        ip address add {NODE_IP}/24 dev eth0
        ip route add default dev eth0
    """
    subprocess.run(["sh", "-ec", script], check=True)
    (SCRATCH / "resolv.conf").write_text(RESOLV_CONF)
    for name, value in KUBELET_SYSCTLS.items():
        copy = SCRATCH / name.replace("/", ".")
        copy.write_text(f"{value}\n")
        subprocess.run(["mount", "--bind", copy, f"/proc/sys/{name}"], check=True)


async def start(side: str, log: Path) -> str:
    """Start the control plane and the node. Returns containerd's endpoint."""
    start_side(side, endpoint := await start_control_plane_and_runtime(), log)
    return endpoint


async def start_control_plane_and_runtime() -> str:
    flags = ["--runtime=hollow", "--node-name=control", "--node-ip=127.0.0.1", "--config=/dev/null"]
    knarr = Path(sys.executable).with_name("knarr")
    control = await asyncio.create_subprocess_exec(
        knarr, "up", "--detach", f"--data-dir={KUBECONFIG.parent}", *flags, stdout=subprocess.DEVNULL
    )
    containerd = Containerd(OWN_CONTAINERD)
    cni.write(containerd.cni_conf_dir, (POD_CIDR,), "pods0", DATA / "ipam")
    await containerd.start()
    await load_images(containerd.endpoint, _images())
    if await control.wait():
        raise SystemExit("error: the control plane did not start")
    return containerd.endpoint


def start_side(side: str, endpoint: str, log: Path) -> Callable[[], None]:
    """Start the kubelet or the agent. Returns a function that kills it."""
    if side == "kubelet":
        return _start_kubelet(endpoint, log).kill
    process = multiprocessing.get_context("spawn").Process(target=_run_agent, args=(endpoint, log))
    process.start()
    return process.kill


def remove_cgroups() -> None:
    Cgroups.detect().remove(CGROUP_ROOT, kill=True)


def _images() -> Path:
    archive = Archive()
    layer = archive.layer(busybox_files(Path(find_busybox() or "busybox")))
    for name, config in IMAGES.items():
        archive.image(name, [layer], **config)
    archive.write(SCRATCH / "images.tar")
    return SCRATCH / "images.tar"


def _run_agent(endpoint: str, log: Path) -> None:
    logging.basicConfig(filename=log, filemode="w", level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    config = agent.AgentConfig(
        kubeconfig=KUBECONFIG,
        node_name=NODE,
        node_ip=NODE_IP,
        data_dir=DATA,
        cri_endpoint=endpoint,
        cluster_dns=("10.96.0.10",),
        resolv_conf=SCRATCH / "resolv.conf",
        eviction_hard=EVICTION,
        port=0,
    )
    agent.run(config)


def _start_kubelet(endpoint: str, log: Path) -> subprocess.Popen[bytes]:
    cgroups = Cgroups.detect()
    for hierarchy in [cgroups.root] if cgroups.unified else cgroups.root.iterdir():
        group = hierarchy / CGROUP_ROOT.lstrip("/")
        group.mkdir(exist_ok=True)
        if hierarchy.name == "cpuset":
            for name in ("cpuset.cpus", "cpuset.mems"):
                (group / name).write_text((hierarchy / name).read_text())
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": endpoint,
        "podLogsDir": str(OWN_CONTAINERD.logs_dir),
        "volumePluginDir": str(SCRATCH / "plugins"),
        "cgroupRoot": CGROUP_ROOT,
        "clusterDNS": ["10.96.0.10"],
        "clusterDomain": "cluster.local",
        "resolvConf": str(SCRATCH / "resolv.conf"),
        "evictionHard": EVICTION,
        "enableServer": False,
        "healthzPort": 0,
        "failCgroupV1": False,
        "failSwapOn": False,
        "makeIPTablesUtilChains": False,
        # These only make it faster.
        "syncFrequency": "4s",
        "eventRecordQPS": 500,
        "eventBurst": 1000,
    }
    (SCRATCH / "kubelet.json").write_text(json.dumps(config))
    flags = [f"--config={SCRATCH}/kubelet.json", f"--kubeconfig={KUBECONFIG}", f"--root-dir={DATA}/agent"]
    with log.open("wb") as output:
        command = [os.environ["KUBELET"], *flags, f"--hostname-override={NODE}", f"--node-ip={NODE_IP}"]
        return subprocess.Popen(command, stdout=output, stderr=output)
