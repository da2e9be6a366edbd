"""What the suites expect: the programs that envtest starts, or a whole cluster with a few images."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from knarr.agent import AgentConfig
from knarr.agent.daemons.containerd import Containerd, import_images, pause_archive
from knarr.testing.envtest import assets

from deploy.images.build import busybox_files, find_busybox
from tests.peers.conformance.images import HTDOCS, files
from tests.support.hosts import ip
from tests.support.peer import APISERVER, ETCD, Peer
from tests.support.polling import eventually
from tests.support.programs import KNARR, program
from tests.support.sides import NODE, Knarr, Side

# The tests name images without a tag, which would be pulled.
USE_LOCAL_IMAGES = b"""
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: local-images}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: '[JSONPatch{op: "add", path: "/spec/containers/0/imagePullPolicy", value: "Never"}]'
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: local-images}
spec: {policyName: local-images}
"""


@contextmanager
def environment_for(side: str, uses_envtest: bool) -> Iterator[dict[str, str]]:
    """Yields the variables that lead a suite to envtest's programs or to a new cluster. Call it in a new network
    namespace."""
    _create_network()
    with tempfile.TemporaryDirectory(prefix="knarr-suite-") as scratch:
        directory, kubeconfig = Path(scratch, "cluster"), Path(scratch, "config")
        environment = {key: os.environ[key] for key in ("PATH", "KUBECTL")} | {"HOME": scratch, "TMPDIR": scratch}
        if uses_envtest:
            yield environment | envtest_variables(side, directory)
            return
        with _whole_cluster(side, directory) as original:
            # Some tests expect embedded certificates, and change the file.
            kubeconfig.write_bytes(_kubectl(original, "config", "view", "--flatten"))
            yield environment | {"KUBECONFIG": str(kubeconfig)}


def envtest_variables(side: str, directory: Path) -> dict[str, str]:
    """Put knarr's stand-ins or the real programs into a new directory."""
    if side == KNARR:
        assets.write(directory)
    else:
        directory.mkdir()
        for name in (ETCD, APISERVER, "kubectl"):
            (directory / name).symlink_to(program(name))
    timeouts = {f"KUBEBUILDER_CONTROLPLANE_{step}_TIMEOUT": "3m" for step in ("START", "STOP")}  # for slow machines
    return {"KUBEBUILDER_ASSETS": str(directory), **timeouts}


def _create_network() -> None:
    ip("link", "add", "eth0", "type", "veth", "peer", "name", "unused")
    for link in ("lo", "eth0", "unused"):
        ip("link", "set", link, "up")
    ip("address", "add", "10.201.0.2/24", "dev", "eth0")
    ip("route", "add", "default", "via", "10.201.0.1")


def _kubectl(kubeconfig: Path, *arguments: str, stdin: bytes = b"") -> bytes:
    return subprocess.check_output([os.environ["KUBECTL"], "--kubeconfig", kubeconfig, *arguments], input=stdin)


@contextmanager
def _whole_cluster(side: str, directory: Path) -> Iterator[Path]:
    # The peer has no metrics-server, and a test expects only one resource named pods.
    cluster = Knarr(directory, ["--disable=metrics"]) if side == KNARR else Peer(directory)
    with cluster.running(node=True):
        _load_images(cluster, directory if side == KNARR else directory / "node")
        _kubectl(cluster.kubeconfig, "create", "-f", "-", stdin=USE_LOCAL_IMAGES)
        probe = ("run", "probe", "--image=nginx", "--dry-run=server", "-o=jsonpath={..imagePullPolicy}")
        eventually(lambda: _kubectl(cluster.kubeconfig, *probe) == b"Never")
        # Some tests expect pods here, as in a cluster made by kubeadm.
        _kubectl(cluster.kubeconfig, "create", "deployment", "system", "-n", "kube-system", "--image=nginx")
        _kubectl(cluster.kubeconfig, "rollout", "status", "deployment/system", "-n", "kube-system", "--timeout=5m")
        yield cluster.kubeconfig


def _load_images(cluster: Side, data_dir: Path) -> None:
    """busybox stands in for nginx and Ubuntu."""
    archive = pause_archive("gcr.io/google_containers/pause:latest")
    layers = [archive.layer(busybox_files(Path(find_busybox()))), archive.layer(files({f"{HTDOCS}/index.html": b"ok"}))]
    serve = f"trap exit TERM; httpd -f -h /{HTDOCS} & wait"
    for name in ("nginx", "ubuntu"):
        archive.image(f"docker.io/library/{name}:latest", layers, Cmd=["sh", "-c", serve])
    archive.write(path := cluster.folder.with_name("images.tar"))
    config = AgentConfig(kubeconfig=cluster.kubeconfig, node_name=NODE, node_ip=cluster.address, data_dir=data_dir)
    import_images(Containerd(config).endpoint, path)
