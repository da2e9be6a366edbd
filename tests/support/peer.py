"""A throwaway Kubernetes on this machine: etcd, the control plane and optionally a node, as plain processes.

Its keys are of the same type as knarr's, and its kubelet gets a containerd like knarr's own.
"""

import asyncio
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from knarr.cluster.address import default_node_ip
from knarr.cluster.pki.host_certificates import ensure_authority, ensure_token_key
from knarr.kits.crypto.certificates import PEM, CertificateSpec, make_key, pem_of_key, sign
lazy from knarr.agent import AgentConfig, remove_node
lazy from knarr.agent.daemons.containerd import Containerd
lazy from knarr.agent.host import cni
lazy from knarr.agent.runtime import RuntimeCallError
lazy from knarr.agent.runtime.cri import CriRuntime

from tests.support.polling import until
from tests.support.processes import exit_on_sigterm
from tests.support.programs import KUBERNETES, Unavailable, program
from tests.support.servers import free_port, is_listening
from tests.support.sides import DEFAULT_ACCOUNT, NODE, READY_SECONDS_MAX, Side, load_images, require_containers

ETCD, APISERVER, CONTROLLERS, SCHEDULER = "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"
CONTROL_PLANE = (ETCD, APISERVER, CONTROLLERS, SCHEDULER)
KUBELET, PROXY = "kubelet", "kube-proxy"
SERVICE_CIDR, POD_CIDR = "10.96.0.0/16", "10.245.0.0/24"
SERVER_NAMES = ("localhost", "127.0.0.1", "10.96.0.1", "kubernetes", "kubernetes.default", "kubernetes.default.svc")
# A kubelet changes these for the whole machine.
KUBELET_SYSCTLS = (
    "vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
)  # fmt: skip


class Peer(Side):
    """controllers: whether kube-controller-manager and kube-scheduler run. flags: more for each program, by its name.
    With `--etcd-servers` among them, no etcd is started."""

    name = KUBERNETES

    def __init__(
        self, folder: Path, controllers: bool = True, flags: Mapping[str, Sequence[str]] | None = None
    ) -> None:
        super().__init__(folder)
        self.controllers, self.flags = controllers, flags or {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.sysctls: dict[Path, str] = {}

    @property
    def pki(self) -> Path:
        return self.folder / "pki"

    @property
    def kubeconfig(self) -> Path:
        return self.pki / "admin.conf"

    def log(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def spawn(self, name: str, *flags: str) -> None:
        self._run(name, [program(name), *flags, *self.flags.get(name, ())])

    def respawn(self, name: str) -> None:
        """Start a program again once it has ended, as a kubelet does with a static pod."""
        self.processes[name].wait()
        self._run(name, self.processes[name].args)

    def start(self, node: bool) -> None:
        if node:
            require_containers()
            self.address = default_node_ip()
        self.port = free_port(self.address)
        for name in CONTROL_PLANE:
            program(name)
        self._write_credentials()  # not a part of the start time, unlike knarr's
        self.started_at = time.monotonic()
        external = any(flag.startswith("--etcd-servers") for flag in self.flags.get(APISERVER, ()))
        self._start_apiserver([] if external else [f"--etcd-servers={self._start_etcd()}"])
        self.ready_s = self.seconds_until("/readyz")
        if self.controllers:
            self._start_controllers()
            self.working_s = self.seconds_until(DEFAULT_ACCOUNT)
        if node:
            self._start_node()

    def stop(self) -> None:
        for process in reversed(self.processes.values()):
            process.kill()
            process.wait()
        for path, value in self.sysctls.items():
            path.write_text(value)
        if (self.folder / "node").exists():
            try:
                asyncio.run(self._remove_sandboxes())
            finally:
                remove_node(str(self.folder / "node"), None, NODE)
                mounts = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
                for mount in reversed(mounts):
                    if Path(mount).is_relative_to(self.folder):
                        subprocess.run(["umount", mount], check=True)
        shutil.rmtree(self.folder, ignore_errors=True)

    def serving(self) -> list[int]:
        return self._pids(ETCD, APISERVER)

    def control(self) -> list[int]:
        return self._pids(*CONTROL_PLANE)

    def node(self) -> list[int]:
        return self._pids(KUBELET, PROXY)

    def diagnosis(self) -> str:
        ends = {name: self.log(name).read_text(errors="replace").splitlines()[-3:] for name in self.processes}
        return "".join(f"\n{name}: {line[:300]}" for name, lines in ends.items() for line in lines)

    def _pids(self, *names: str) -> list[int]:
        return [self.processes[name].pid for name in names if name in self.processes]

    def _run(self, name: str, command: Any) -> None:
        with self.log(name).open("ab") as log:
            self.processes[name] = subprocess.Popen(command, cwd=self.pki, stdout=log, stderr=log)

    def _wait(self, what: str, is_done: Callable[[], bool], step: float) -> None:
        end = time.monotonic() + READY_SECONDS_MAX
        while not is_done():
            if time.monotonic() > end:
                raise Unavailable(f"{what} did not start within {READY_SECONDS_MAX:.0f} s{self.diagnosis()}")
            time.sleep(step)

    def _write_credentials(self) -> None:
        """A certificate, a key and a kubeconfig for each identity."""
        self.pki.mkdir(parents=True)
        authority = ensure_authority(self.pki)
        ensure_token_key(self.pki)
        leaves = (
            CertificateSpec(APISERVER, APISERVER, names=(*SERVER_NAMES, self.address)),
            CertificateSpec("admin", "admin", "system:masters"),
            CertificateSpec("front-proxy", "front-proxy-client"),
            CertificateSpec(CONTROLLERS, f"system:{CONTROLLERS}"),
            CertificateSpec(SCHEDULER, f"system:{SCHEDULER}"),
            CertificateSpec(PROXY, f"system:{PROXY}"),
            CertificateSpec(KUBELET, f"system:node:{NODE}", "system:nodes", (NODE, self.address), both=True),
        )
        cluster = {"server": self.url, "certificate-authority": str(self.pki / "ca.crt")}
        for leaf in leaves:
            key = make_key()
            certificate_file, key_file = self.pki / f"{leaf.file}.crt", self.pki / f"{leaf.file}.key"
            certificate_file.write_bytes(sign(leaf, key.public_key(), *authority).public_bytes(PEM))
            key_file.write_bytes(pem_of_key(key))
            user = {"client-certificate": str(certificate_file), "client-key": str(key_file)}
            kubeconfig = {
                "apiVersion": "v1",
                "kind": "Config",
                "clusters": [{"name": "peer", "cluster": cluster}],
                "users": [{"name": leaf.file, "user": user}],
                "contexts": [{"name": "peer", "context": {"cluster": "peer", "user": leaf.file}}],
                "current-context": "peer",
            }
            (self.pki / f"{leaf.file}.conf").write_text(json.dumps(kubeconfig))

    def _start_etcd(self) -> str:
        """Returns its URL once it listens: kube-apiserver waits a second after a failed connection."""
        port = free_port("127.0.0.1")
        clients, peers = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{free_port('127.0.0.1')}"
        self.spawn(
            ETCD, f"--data-dir={self.folder / 'etcd'}", "--log-level=warn", f"--quota-backend-bytes={8 << 30}",
            f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}", f"--listen-peer-urls={peers}",
            f"--initial-advertise-peer-urls={peers}", f"--initial-cluster=default={peers}",
        )  # fmt: skip
        self._wait(ETCD, lambda: is_listening("127.0.0.1", port), 0.005)
        return clients

    def _start_apiserver(self, store: Sequence[str]) -> None:
        # The Endpoints of Service kubernetes cannot have a loopback address.
        reconciler = "none" if self.address.startswith("127.") else "lease"
        self.spawn(
            APISERVER, *store, f"--bind-address={self.address}", f"--advertise-address={self.address}",
            f"--secure-port={self.port}", f"--endpoint-reconciler-type={reconciler}",
            f"--tls-cert-file={APISERVER}.crt", f"--tls-private-key-file={APISERVER}.key", "--client-ca-file=ca.crt",
            "--service-account-key-file=sa.pub", "--service-account-signing-key-file=sa.key",
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
            f"--service-cluster-ip-range={SERVICE_CIDR}", "--authorization-mode=Node,RBAC",
            "--enable-admission-plugins=NodeRestriction", "--allow-privileged",
            "--requestheader-client-ca-file=ca.crt", "--requestheader-allowed-names=front-proxy-client",
            "--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group",
            "--requestheader-extra-headers-prefix=X-Remote-Extra-",
            "--proxy-client-cert-file=front-proxy.crt", "--proxy-client-key-file=front-proxy.key",
            "--kubelet-client-certificate=admin.crt", "--kubelet-client-key=admin.key",
            "--kubelet-preferred-address-types=InternalIP",
        )  # fmt: skip

    def _start_controllers(self) -> None:
        alone = ("--leader-elect=false", "--secure-port=0")
        self.spawn(
            CONTROLLERS, f"--kubeconfig={CONTROLLERS}.conf", *alone, "--use-service-account-credentials",
            "--service-account-private-key-file=sa.key", "--root-ca-file=ca.crt", "--cluster-signing-cert-file=ca.crt",
            "--cluster-signing-key-file=ca.key", "--controllers=*,bootstrapsigner,tokencleaner",
            f"--flex-volume-plugin-dir={self.folder / 'plugins'}",
        )  # fmt: skip
        self.spawn(SCHEDULER, f"--kubeconfig={SCHEDULER}.conf", *alone)

    def _start_node(self) -> None:
        config = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"x509": {"clientCAFile": str(self.pki / "ca.crt")}},
            "tlsCertFile": str(self.pki / f"{KUBELET}.crt"),
            "tlsPrivateKeyFile": str(self.pki / f"{KUBELET}.key"),
            "containerRuntimeEndpoint": self._start_containerd(),
            "podLogsDir": str(self.folder / "pods"),
            "volumePluginDir": str(self.folder / "plugins"),
            "clusterDNS": ["10.96.0.10"],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            # With its own cgroup tree, it would remove the pods of any other kubelet on this machine.
            "cgroupsPerQOS": False,
            "enforceNodeAllocatable": [],
            # Whatever the machine is like, the pods must run and their images must stay.
            "failSwapOn": False,
            "failCgroupV1": False,
            "localStorageCapacityIsolation": False,
            "evictionHard": {"memory.available": "100Mi", "nodefs.available": "1%", "imagefs.available": "1%"},
            "imageGCHighThresholdPercent": 100,
        }
        (self.folder / "kubelet.json").write_text(json.dumps(config))
        self.sysctls = {path: path.read_text() for path in (Path("/proc/sys", name) for name in KUBELET_SYSCTLS)}
        self.spawn(
            KUBELET, f"--config={self.folder / 'kubelet.json'}", f"--kubeconfig={KUBELET}.conf",
            f"--hostname-override={NODE}", f"--node-ip={self.address}", f"--root-dir={self.folder / 'kubelet'}",
        )  # fmt: skip
        self.spawn(
            PROXY, f"--kubeconfig={PROXY}.conf", f"--hostname-override={NODE}", "--proxy-mode=nftables",
            f"--cluster-cidr={POD_CIDR}", "--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0",
            "--conntrack-tcp-timeout-close-wait=0",
        )  # fmt: skip
        self._wait("the node", lambda: b'"reason":"KubeletReady"' in (self.get(f"/api/v1/nodes/{NODE}") or b""), 0.2)

    def _containerd(self) -> Containerd:
        data_dir = self.folder / "node"
        return Containerd(
            AgentConfig(kubeconfig=self.kubeconfig, node_name=NODE, node_ip=self.address, data_dir=data_dir)
        )

    def _start_containerd(self) -> str:
        """Returns its endpoint."""
        data_dir, runtime = self.folder / "node", self._containerd()
        asyncio.run(runtime.start())
        cni.write(runtime.cni_conf_dir, (POD_CIDR,), "br-bench", data_dir / "ipam")
        load_images(data_dir, self.kubeconfig, NODE, self.address)
        return runtime.endpoint

    async def _remove_sandboxes(self) -> None:
        """`remove_node` removes only an agent's sandboxes. The kubelet's would leave their network namespaces."""
        containerd = self._containerd()
        await containerd.start()
        runtime = CriRuntime(containerd.endpoint)

        async def remove_all() -> bool:
            try:
                for sandbox in await runtime.sandboxes():
                    await runtime.stop_sandbox(sandbox.id)
                    await runtime.remove_sandbox(sandbox.id)
            except RuntimeCallError as error:
                # containerd may still be starting a container for the killed kubelet. The CRI does not show that.
                if "is in starting state" not in str(error):
                    raise
                return False
            return True

        try:
            await until(remove_all, step=0.2)
        finally:
            await runtime.close()


def run_against(command: Sequence[str], controllers: bool) -> int:
    """Run a command against a new Kubernetes, which KUBECONFIG and TARGET_KUBECONFIG name. {server}, {cert} and {key}
    in the command stand for its URL and the administrator's files. Returns the command's exit code."""
    exit_on_sigterm()
    with (
        tempfile.TemporaryDirectory(prefix="knarr-peer-") as scratch,
        Peer(Path(scratch, "peer"), controllers).running() as peer,
    ):
        words = {"{server}": peer.url, "{cert}": str(peer.pki / "admin.crt"), "{key}": str(peer.pki / "admin.key")}
        environment = os.environ | dict.fromkeys(("KUBECONFIG", "TARGET_KUBECONFIG"), str(peer.kubeconfig))
        return subprocess.run([words.get(word, word) for word in command], env=environment).returncode
