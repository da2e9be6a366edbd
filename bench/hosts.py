"""A cluster of two hosts with real containers, made with the tests' helpers. Needs root."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from knarr.agent.daemons.containerd import import_images

from bench.programs import ROOT

sys.path.insert(0, str(ROOT / "tests"))
from clusters import logs

from tests.cluster.hosts import HostCluster, hosts
from tests.cluster.nodes import joined


@contextmanager
def two_hosts(directory: Path, images: Path) -> Iterator[tuple[HostCluster, HostCluster]]:
    """A master and a node, each in its own network namespace, with the images of this archive."""
    with hosts(2) as [(first_name, first_address), (second_name, second_address)]:
        first = HostCluster(directory / "node-1", first_address, 6443, "cri", namespace=first_name)
        try:
            done = first.up()
            assert done.code == 0, done.err + logs(first)
            with joined(first, directory / "node-2", "node-2", second_address, second_name) as second:
                for host in (first, second):
                    import_images(f"unix://{host.socket}", images)
                yield first, second
        finally:
            first.down("--purge")
