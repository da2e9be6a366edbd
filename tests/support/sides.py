"""What the two compared systems have in common, and knarr's side. peer.py has Kubernetes'."""

import json
import os
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Self

lazy from knarr.agent import AgentConfig, preflight
lazy from knarr.agent.daemons.containerd import Containerd, import_images
lazy from knarr.cluster.address import default_node_ip

from tests.support.http2 import Connection
from tests.support.programs import KNARR, ROOT, Unavailable
from tests.support.servers import free_port, is_listening

NODE = "bench"
DEFAULT_ACCOUNT = "/api/v1/namespaces/default/serviceaccounts/default"
IMAGES = ROOT / ".cache" / "images.tar"
READY_SECONDS_MAX = 300.0
# Only where it is needed, because the older versions that are compared lack the flag.
IGNORE_HOST_CONFIG = ["--config=/dev/null"] if os.path.exists("/etc/knarr/config.yaml") else []


class Side(ABC):
    """A cluster: its address, the credentials to use, and its processes."""

    name = ""
    address = "127.0.0.1"
    port = 0

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.started_at = 0.0
        # seconds from the start until /readyz succeeds, and until a controller has done its first work
        self.ready_s = self.working_s = 0.0

    @property
    @abstractmethod
    def pki(self) -> Path:
        """ca.crt, admin.crt, admin.key."""

    @property
    @abstractmethod
    def kubeconfig(self) -> Path:
        """The administrator's."""

    @abstractmethod
    def start(self, node: bool) -> None:
        """Start with an empty folder, with or without a node that runs containers. Raises Unavailable."""

    @abstractmethod
    def stop(self) -> None:
        """Stop everything that was started, and clean up."""

    @abstractmethod
    def serving(self) -> list[int]:
        """Server and store."""

    @abstractmethod
    def control(self) -> list[int]:
        """The processes that run even without a node."""

    @abstractmethod
    def node(self) -> list[int]:
        """The additional processes of a node. The container runtime counts for neither side."""

    @contextmanager
    def running(self, node: bool = False) -> Iterator[Self]:
        try:
            self.start(node)
            yield self
        finally:
            self.stop()

    @property
    def url(self) -> str:
        return f"https://{self.address}:{self.port}"

    def connect(self) -> Connection:
        return Connection(self.address, self.port, self.pki, timeout=READY_SECONDS_MAX)

    def diagnosis(self) -> str:
        """What to add to the message if it does not start."""
        return ""

    def get(self, path: str, accept: str = "application/json") -> bytes | None:
        """The response to a GET as the administrator; None if there is none."""
        try:
            context = ssl.create_default_context(cafile=str(self.pki / "ca.crt"))
            context.load_cert_chain(self.pki / "admin.crt", self.pki / "admin.key")
        except OSError:
            return None  # not made yet
        request = urllib.request.Request(self.url + path, headers={"Accept": accept})
        opener = urllib.request.build_opener(
            urllib.request.HTTPSHandler(context=context), urllib.request.ProxyHandler({})
        )
        try:
            with opener.open(request, timeout=5) as answer:
                return bytes(answer.read())
        except urllib.error.URLError, OSError:
            return None

    def seconds_until(self, path: str) -> float:
        """Seconds from the start until a GET of `path` succeeds, tried every 5 ms. Raises Unavailable if it never
        does."""
        while time.monotonic() - self.started_at < READY_SECONDS_MAX:
            if self.listening() and self.get(path) is not None:
                return time.monotonic() - self.started_at
            time.sleep(0.005)
        raise Unavailable(f"{self.name}: no response to {path} within {READY_SECONDS_MAX:.0f} s{self.diagnosis()}")

    def listening(self) -> bool:
        return is_listening(self.address, self.port)

    def kinds(self) -> int:
        """How many kinds discovery lists."""
        accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
        groups = [group for path in ("/api", "/apis") for group in json.loads(self.get(path, accept) or b"")["items"]]
        kinds = {
            (group.get("metadata", {}).get("name", ""), resource["responseKind"]["kind"])
            for group in groups
            for version in group["versions"]
            for resource in version.get("resources", [])
        }
        return len(kinds)


class Knarr(Side):
    """`knarr up` in its own folder, with these flags."""

    name = KNARR

    def __init__(self, folder: Path, flags: Sequence[str] = ()) -> None:
        super().__init__(folder)
        self.flags = flags
        self.command = Path(sys.executable).with_name("knarr")

    @property
    def pki(self) -> Path:
        return self.folder / "pki"

    @property
    def kubeconfig(self) -> Path:
        return self.folder / "admin.conf"

    def start(self, node: bool) -> None:
        if node:
            require_containers()
            self.address = default_node_ip()
        self.port = free_port(self.address)
        self.started_at = time.monotonic()
        started = subprocess.Popen(
            [self.command, "up", "--detach", "--data-dir", self.folder, "--node-ip", self.address, "--port",
             str(self.port), "--runtime", "cri" if node else "hollow", "--node-name", NODE,
             *IGNORE_HOST_CONFIG, *self.flags],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip
        try:
            self.ready_s = self.seconds_until("/readyz")
            self.working_s = self.seconds_until(DEFAULT_ACCOUNT)
        finally:
            said = started.communicate(timeout=120)[0]
        if started.returncode:
            raise Unavailable(f"knarr: {said}")
        if node:
            load_images(self.folder, self.kubeconfig, NODE, self.address)

    def stop(self) -> None:
        subprocess.run([self.command, "down", "--data-dir", self.folder, "--purge"], capture_output=True, check=False)

    def roles(self) -> Mapping[str, int]:
        state = json.loads((self.folder / "run" / "state.json").read_bytes())
        found = {name: int(role["pid"]) for name, role in state["roles"].items()}
        return found | {"supervisor": int(state["supervisor"]["pid"])}

    def serving(self) -> list[int]:
        return [self.roles()["server"]]

    def control(self) -> list[int]:
        roles = self.roles()
        return [roles[name] for name in ("supervisor", "server", "controllers")]

    def node(self) -> list[int]:
        return [self.roles()["agent"]]


def require_containers() -> None:
    """Raises Unavailable if this machine cannot run containers."""
    problem = preflight(cri=None) if os.geteuid() == 0 else ("containers need root", "")
    if problem:
        raise Unavailable(problem[0])


def local_images() -> Path:
    """The archive of the examples' image, which is built if it is missing."""
    if not IMAGES.exists():
        IMAGES.parent.mkdir(exist_ok=True)
        subprocess.run([sys.executable, ROOT / "deploy" / "images" / "build.py", IMAGES], check=True)
    return IMAGES


def load_images(data_dir: Path, kubeconfig: Path, node: str, address: str, archive: Path | None = None) -> None:
    """Import an archive, by default that of the local images, into the containerd of a data directory."""
    config = AgentConfig(kubeconfig=kubeconfig, node_name=node, node_ip=address, data_dir=data_dir)
    import_images(Containerd(config).endpoint, archive or local_images())
