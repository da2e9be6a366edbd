"""A node with a stock kubelet and a containerd. It runs in namespaces of its own, which end with this process.

usage: python -m tests.manual.clients.stock_node DIRECTORY ADDRESS KUBELET

DIRECTORY has the files bootstrap.conf and ca.crt.
"""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

from knarr.agent import AgentConfig
from knarr.agent.daemons.containerd import Containerd, load_images
from knarr.agent.host import cni

from tests.peers.kubelet.node import KUBELET_SYSCTLS
from tests.support.clusters import ROOT

NAME = "stock"


async def start_containerd(directory: Path, address: str) -> str:
    data = Path("/var/lib/node")
    runtime = Containerd(
        AgentConfig(kubeconfig=directory / "kubelet.conf", node_name=NAME, node_ip=address, data_dir=data)
    )
    cni.write(runtime.cni_conf_dir, ("192.168.77.0/24",), "pods0", data / "ipam")
    await runtime.start()
    await load_images(runtime.endpoint, ROOT / ".cache" / "images.tar")
    return runtime.endpoint


def main(directory: Path, address: str, kubelet: str) -> None:
    subprocess.run(["mount", "--make-rshared", "/"], check=True)
    for hidden in ("/run", "/var/lib", "/var/log"):
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", hidden], check=True)
    for name, value in KUBELET_SYSCTLS.items():
        copy = directory / name.replace("/", ".")
        copy.write_text(f"{value}\n")
        subprocess.run(["mount", "--bind", copy, f"/proc/sys/{name}"], check=True)
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"x509": {"clientCAFile": str(directory / "ca.crt")}},
        "rotateCertificates": True,
        "serverTLSBootstrap": True,
        "containerRuntimeEndpoint": asyncio.run(start_containerd(directory, address)),
        "volumePluginDir": str(directory / "plugins"),
        "resolvConf": "",
        # With its own cgroup tree, it would remove the pods of any other kubelet on this machine.
        "cgroupsPerQOS": False,
        "enforceNodeAllocatable": [],
        "failSwapOn": False,
        "failCgroupV1": False,
        "evictionHard": {"memory.available": "100Mi"},
    }
    (directory / "kubelet.json").write_text(json.dumps(config))
    files = {"config": "kubelet.json", "bootstrap-kubeconfig": "bootstrap.conf", "kubeconfig": "kubelet.conf"}
    flags = [f"--{flag}={directory / name}" for flag, name in files.items()]
    subprocess.run([kubelet, *flags, f"--hostname-override={NAME}", f"--node-ip={address}"], check=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
