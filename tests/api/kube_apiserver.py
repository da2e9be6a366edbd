"""A real kube-apiserver on loopback, without controllers. tests/program.sh installs it."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from clusters import ROOT, free_port
from etcds import etcd
from knarr.cluster import kubeconfig, pki
from knarr.cluster.config import Config
from knarr.kits.certificates import Leaf
from polling import eventually
from targets import Target

HOST = "127.0.0.1"
LEAVES = (Leaf("apiserver", "kube-apiserver", names=(HOST,)), Leaf("admin", "kubernetes-admin", "system:masters"))


@contextmanager
def kube_apiserver(directory: Path) -> Iterator[Target]:
    """It has the authorizers and admission plugins that knarr has."""
    program = subprocess.check_output(["sh", ROOT / "tests/program.sh", "kube-apiserver"], text=True).strip()
    port = free_port(HOST)
    config = Config(str(directory), "none", HOST, port)
    keys = config.paths.pki
    keys.mkdir(mode=0o700, parents=True)
    authority, key = pki.ensure_authority(keys)
    for leaf in LEAVES:
        pki.ensure_leaf(keys, leaf, authority, key)
    kubeconfig.write(config, config.paths.admin_kubeconfig, f"server: {config.server_url}")
    with etcd(directory / "etcd") as store, (directory / "log").open("wb") as log:
        flags = {
            "etcd-servers": f"https://{store.members[0]}",
            "etcd-cafile": store.folder / "ca.crt",
            "etcd-certfile": store.folder / "etcd.crt",
            "etcd-keyfile": store.folder / "etcd.key",
            "bind-address": HOST,
            "advertise-address": HOST,
            "endpoint-reconciler-type": "none",
            "secure-port": port,
            "tls-cert-file": keys / "apiserver.crt",
            "tls-private-key-file": keys / "apiserver.key",
            "client-ca-file": keys / "ca.crt",
            "service-account-key-file": keys / "apiserver.crt",
            "service-account-signing-key-file": keys / "apiserver.key",
            "service-account-issuer": "https://kubernetes.default.svc.cluster.local",
            "service-cluster-ip-range": "10.96.0.0/16",
            "authorization-mode": "Node,RBAC",
            "enable-admission-plugins": "NodeRestriction",
        }
        process = subprocess.Popen([program, *(f"--{name}={value}" for name, value in flags.items())], stderr=log)
        try:
            with closing(Target(config.paths.admin_kubeconfig, directory, foreign=True)) as target:

                def is_ready() -> bool:
                    if process.poll() is not None:
                        raise RuntimeError(f"kube-apiserver ended: {(directory / 'log').read_text()[-2000:]}")
                    with suppress(OSError):
                        return target.http("GET", "/readyz").code == 200
                    return False

                eventually(is_ready)
                yield target
        finally:
            process.kill()
            process.wait()
