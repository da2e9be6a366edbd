"""The shared steps that set up a control plane in one process, for `Cluster`, `knarr envtest` and `knarr plan`."""

import asyncio
import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from ipaddress import IPv6Network
from pathlib import Path
from typing import Any, Final

from knarr.apiserver import ApiServer
from knarr.cluster.config import Config
from knarr.cluster.pki import host_certificates, kubeconfig
from knarr.conventions.ipv6 import Ipv6Ranges
from knarr.kits import clock
from knarr.kits.crypto.certificates import CertificateSpec
from knarr.kits.polling import Polls
from knarr.settings.declarations import Settings

IPV6_RANGES: Final = Ipv6Ranges(services=(IPv6Network("fd00:10:96::/112"),))
_HOST: Final = "127.0.0.1"
_TMPFS: Final = "/dev/shm"
_NEVER: Final = 100 * 365 * 86400  # seconds
_NOT_READY: Final = "node.kubernetes.io/not-ready"
_UNTAINT_SECONDS_MAX: Final = 60
_POLL_SECONDS: Final = 0.002
_NAMES: Final = ("localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc", _HOST, "10.96.0.1")
_CERTIFICATE_SPECS: Final = (
    CertificateSpec("apiserver", "kube-apiserver", names=_NAMES),
    CertificateSpec("kubelet-client", "kube-apiserver-kubelet-client", "system:masters"),
    CertificateSpec("admin", "kubernetes-admin", "system:masters"),
)


class JumpingLoop(asyncio.SelectorEventLoop):
    """A loop whose timers follow a clock that can jump."""

    def time(self) -> float:
        return super().time() + clock.offset_seconds()


def create_certificates(folder: Path) -> Config:
    config = Config(str(folder), "none", _HOST, 0)
    config.paths.pki.mkdir(mode=0o700, parents=True, exist_ok=True)
    authority, key = host_certificates.ensure_authority(config.paths.pki)
    host_certificates.ensure_token_key(config.paths.pki)
    for spec in _CERTIFICATE_SPECS:
        host_certificates.ensure_certificate(config.paths.pki, spec, authority, key)
    host_certificates.ensure_front_proxy(config.paths.pki, authority, key)
    return config


def write_kubeconfig(folder: Path, port: int, path: Path) -> None:
    config = Config(str(folder), "none", _HOST, port)
    kubeconfig.write_standalone_kubeconfig(config, path, f"server: {config.server_url}")


def controller_settings(pki: Path) -> dict[str, Any]:
    """The controllers' settings. Nodes stay alive, however far the clock jumps."""
    return {"host": Settings(node_monitor_grace_period=_NEVER), "signing_key": (pki / "ca.key").read_text()}


def await_untainted(server: ApiServer, name: str) -> None:
    """Wait until the controller has removed a new Node's not-ready taint."""
    for _ in Polls(_UNTAINT_SECONDS_MAX, _POLL_SECONDS):
        node = server.local.get({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}})
        if not node or all(taint["key"] != _NOT_READY for taint in node["spec"].get("taints", ())):
            return
    raise TimeoutError(f"node {name} still has the taint {_NOT_READY} after {_UNTAINT_SECONDS_MAX} s")


def ensure_account(server: ApiServer) -> None:
    """Create the default namespace's ServiceAccount, so that tests need not wait for its controller."""
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": "default"}}
    if server.local.get(account) is None:
        server.local.create(account)


@contextlib.contextmanager
def temporary_folder() -> Iterator[Path]:
    """A folder that is deleted at the end, even if this process is killed."""
    parent = _TMPFS if os.access(_TMPFS, os.W_OK) else None
    folder = tempfile.mkdtemp(prefix="knarr-", dir=parent)
    # The shell deletes the folder once the pipe is closed. The kernel closes the pipe however this process ends.
    watcher = subprocess.Popen(
        ["/bin/sh", "-c", 'read -r _; rm -rf "$1"', "sh", folder], stdin=subprocess.PIPE, start_new_session=True
    )
    try:
        yield Path(folder)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        watcher.communicate(b"\n")  # Send a line, because a forked child may keep the pipe open.
