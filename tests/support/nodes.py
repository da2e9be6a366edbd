"""Nodes that join a running cluster, each with its own data directory."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

lazy from knarr.kits.crypto.certificates import key_hash

from tests.support.clusters import KNARR, Cluster, logs, run
from tests.support.hosts import HostCluster


@contextmanager
def joined(
    first: Cluster,
    folder: Path,
    name: str,
    address: str,
    namespace: str = "",
    *,
    master: bool = False,
    port: int = 0,
    mounts: str = "",
) -> Iterator[HostCluster]:
    """`knarr join` as a user types it. The node has the same runtime as the first one, and a hostname of its own if
    that has one. namespace: the host's network namespace; empty for a hollow node. mounts: see HostCluster."""
    hostname = name if isinstance(first, HostCluster) and first.hostname else ""
    made = HostCluster(
        folder,
        address,
        port or first.port,
        first.runtime,
        node=name,
        namespace=namespace,
        hostname=hostname,
        mounts=mounts,
    )
    role = ["--master"] if master else []
    token = run(KNARR, "token", "create", *role, "--data-dir", first.data_dir)
    assert token.code == 0, token.err
    try:
        done = run(
            *made.prefix, KNARR, "join", *role, "--data-dir", folder, "--node-name", name, "--node-ip", address,
            *(("--port", str(port)) if port else ()),
            "--runtime", first.runtime, "--server", f"https://{first.address}:{first.port}",
            "--token", token.out.strip(), "--ca-hash", key_hash((first.data_dir / "pki" / "ca.crt").read_bytes()),
        )  # fmt: skip
        assert done.code == 0, done.err + logs(made)
        yield made
    finally:
        if folder.exists():
            done = made.down("--purge")
            assert done.code == 0, done.err
