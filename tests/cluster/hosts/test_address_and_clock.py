"""Goal: running hosts recover by themselves from a new address and from a jump of the clock, also without a default
route. Method: hosts in network namespaces; a preloaded library shifts the clock of knarr's processes."""

import json
import os
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.agent.daemons.containerd import import_images
from knarr.cluster.pki import host_certificates
from knarr.cluster.pki.authorities import AUTHORITY_DAYS
from knarr.network.linux.links import LINK

from tests.support.clusters import KNARR, Done, eventually, run
from tests.support.hosts import HostCluster, hosts, ip

DAY_SECONDS = 86400
YEAR_SECONDS = 365 * DAY_SECONDS
POD_CA = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
ON_NODE = {"spec": {"nodeName": "node", "terminationGracePeriodSeconds": 0}}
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

    def kubectl(self, verb: str, *words: str) -> Done:
        return self.run(KNARR, verb, "--kubeconfig", self.data_dir / "admin.conf", *words)

    def get(self, *words: str) -> str:
        return self.kubectl("get", *words, "-o", "json").out


def shift_clock(folder: Path, seconds: int) -> None:
    with (folder / "shift").open("r+b") as file:
        file.write(struct.pack("q", seconds))


@pytest.fixture
def two(tmp_path: Path) -> Iterator[list[Host]]:
    source = Path(__file__).parents[2] / "chaos" / "drill" / "clock.c"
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


@pytest.mark.parametrize("cure", ["rotation", "extension"])
def test_the_cure_for_an_ending_ca_reaches_nodes_and_pods(
    two: list[Host], tmp_path: Path, images: Path, cure: str
) -> None:
    """The cluster is created almost ten years ago. Its CA is then rotated in time, or extended after its end."""
    master, node = two
    shift_clock(tmp_path, (80 - AUTHORITY_DAYS) * DAY_SECONDS)
    assert master.knarr("init", "--node-name", "master", "--runtime", "hollow").code == 0
    shift_clock(tmp_path, 0)
    # The host's own certificates have expired too, until it has noticed the jump.
    eventually(lambda: master.knarr("status").err.startswith("error: the cluster's CA expires"))
    assert "hint: run `knarr keys rotate ca`, and then `knarr keys retire`" in master.knarr("status").err
    join = master.knarr("token", "create", "--print-join-command").out.split()[1:]
    assert node.knarr(*join, "--node-name", "node").code == 0
    eventually(lambda: "on a master, run `knarr keys rotate ca`" in node.knarr("status").err)
    import_images(f"unix://{HostCluster(node.data_dir, node.address, 6443, 'cri').socket}", images)
    pod = ("run", "p", "--image=knarr.dev/busybox:1", f"--overrides={json.dumps(ON_NODE)}", "--", "sleep", "86400")
    eventually(lambda: master.kubectl(*pod).code == 0)
    old = (master.data_dir / "pki" / "ca.crt").read_text()
    eventually(lambda: master.kubectl("exec", "p", "--", "cat", POD_CA).out == old)

    if cure == "rotation":
        for words in (("rotate", "ca"), ("retire",)):
            assert (done := master.knarr("keys", *words)).code == 0, done.err
    else:
        assert master.knarr("down").code == 0
        shift_clock(tmp_path, 81 * DAY_SECONDS)
        assert "run `knarr certs renew`" in master.knarr("up", "--detach").err
        assert "the CA was extended" in master.knarr("certs", "renew").out
        assert (done := master.knarr("up", "--detach")).code == 0, done.err
        assert master.knarr("keys", "status").out == "no key has been replaced\n"

    new = (master.data_dir / "pki" / "ca.crt").read_text()
    assert new != old
    eventually(lambda: (node.data_dir / "pki" / "ca.crt").read_text() == new)
    eventually(lambda: master.kubectl("exec", "p", "--", "cat", POD_CA).out == new)
    front_proxy = (master.data_dir / "pki" / "front-proxy-ca.crt").read_text()
    published = json.loads(master.get("configmap", "-n", "kube-system", "extension-apiserver-authentication"))["data"]
    assert new in published["client-ca-file"] and front_proxy in published["requestheader-client-ca-file"]
    eventually(lambda: master.works() and node.works())


def test_the_host_reaches_services_without_a_default_route(two: list[Host]) -> None:
    master = two[0]
    ip("-n", master.namespace, "route", "delete", "default")
    done = master.knarr("init", "--node-name", "master")
    assert done.code == 0, done.err
    eventually(lambda: master.run("timeout", "3", "bash", "-c", "</dev/tcp/10.96.0.1/443").code == 0)
    assert LINK in ip("-n", master.namespace, "route", "show", "10.96.0.0/16")
