"""Goal: running hosts recover by themselves from a new address and from a jump of the clock, also without a default
route. Method: hosts in network namespaces; a preloaded library shifts the clock of knarr's processes."""

from __future__ import annotations

import json
import os
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.cluster.pki import host_certificates
from knarr.network.linux.links import LINK

from tests.support.clusters import KNARR, Done, eventually, run
from tests.support.hosts import hosts, ip

YEAR_SECONDS = 365 * 86400
pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")


class Host:
    def __init__(self, folder: Path, name: str, namespace: str, address: str) -> None:
        self.folder, self.name, self.namespace, self.address = folder, name, namespace, address
        self.data_dir = folder / name

    def run(self, *command: str | Path) -> Done:
        clock = {"LD_PRELOAD": str(self.folder / "clock.so"), "DRILL_CLOCK": str(self.folder / "shift")}
        return run("nsenter", f"--net=/run/netns/{self.namespace}", *command, **clock)

    def knarr(self, *words: str) -> Done:
        return self.run(KNARR, *words, "--data-dir", self.data_dir)

    def move(self, last: int) -> None:
        """Change the address, which also removes the default route."""
        ip("-n", self.namespace, "address", "flush", "dev", "eth0")
        self.address = f"{self.address.rpartition('.')[0]}.{last}"
        ip("-n", self.namespace, "address", "add", f"{self.address}/24", "dev", "eth0")

    def works(self) -> bool:
        done = self.knarr("status", "-o", "json")
        return done.code == 0 and json.loads(done.out)["node"]["address"] == self.address

    def get(self, *words: str) -> str:
        return self.run(KNARR, "get", *words, "-o", "json", "--kubeconfig", self.data_dir / "admin.conf").out


def shift_clock(folder: Path, seconds: int) -> None:
    with (folder / "shift").open("r+b") as file:
        file.write(struct.pack("q", seconds))


@pytest.fixture
def two(tmp_path: Path) -> Iterator[list[Host]]:
    source = Path(__file__).parents[1] / "chaos" / "drill" / "clock.c"
    assert run("cc", "-shared", "-fPIC", "-o", tmp_path / "clock.so", source, "-ldl").code == 0
    (tmp_path / "shift").write_bytes(bytes(8))
    with hosts(2) as places:
        made = [Host(tmp_path, name, *place) for name, place in zip(("master", "node"), places, strict=True)]
        try:
            yield made
        finally:
            for host in made:
                host.knarr("down")


def test_hosts_follow_their_clock_and_address(two: list[Host], tmp_path: Path) -> None:
    master, node = two
    ip("-n", master.namespace, "route", "delete", "default")
    shift_clock(tmp_path, 2 * YEAR_SECONDS)
    done = master.knarr("init", "--node-name", "master", "--runtime", "hollow")
    assert done.code == 0 and f"--server https://{master.address}:" in done.out, done

    shift_clock(tmp_path, 0)  # now even the CA is from the future
    eventually(lambda: master.works() and master.get("nodes"))
    master.move(50)
    eventually(lambda: master.works() and master.address in master.get("endpointslice", "kubernetes"))

    join = master.knarr("token", "create", "--print-join-command").out.split()[1:]
    assert node.knarr(*join, "--node-name", "node", "--runtime", "hollow").code == 0
    node.move(51)
    eventually(lambda: node.works() and node.address in master.get("node", "node"))
    eventually(
        lambda: host_certificates.has_names(
            host_certificates.read_certificate(node.data_dir / "pki" / "kubelet.crt"), (node.address,)
        )
    )


def test_the_host_reaches_services_without_a_default_route(two: list[Host]) -> None:
    master = two[0]
    ip("-n", master.namespace, "route", "delete", "default")
    done = master.knarr("init", "--node-name", "master")
    assert done.code == 0, done.err
    eventually(lambda: master.run("timeout", "3", "bash", "-c", "</dev/tcp/10.96.0.1/443").code == 0)
    assert LINK in ip("-n", master.namespace, "route", "show", "10.96.0.0/16")
