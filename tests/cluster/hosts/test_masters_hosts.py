"""Goal: a node that joined a single master finds masters that joined later, and so does kubectl on the first host.
An address that the masters cannot reach is reported before a host joins. Method: hollow nodes in network namespaces,
whose agents connect to masters like real ones; the Lease of a node shows that its agent is connected."""

import os
import signal
from pathlib import Path

from tests.support.clusters import KNARR, Done, eventually, run
from tests.support.hosts import HostCluster, hosts, ip


def join(master: HostCluster, host: HostCluster, *flags: str) -> Done:
    kind = ("--master",) if "--master" in flags else ()
    make = (KNARR, "token", "create", "--print-join-command", *kind, "--data-dir", master.data_dir)
    done = run(*master.prefix, *make)
    assert done.code == 0, done.err
    words = [word for word in done.out.split()[1:] if word != "--master"]
    own = ("--data-dir", host.data_dir, "--node-name", host.node, "--runtime", "hollow")
    return run(*host.prefix, KNARR, *words, *own, *flags)


def renewed(by: HostCluster, node: str) -> str:
    return str(by.json("get", "lease", node, "-n", "kube-node-lease")["spec"]["renewTime"])


def test_all_find_the_masters_that_are_left(tmp_path: Path) -> None:
    assert os.geteuid() == 0, "network namespaces need root"
    names = ("m1", "n1", "m2", "m3")
    with hosts(len(names)) as places:
        made = {
            node: HostCluster(tmp_path / node, address, 6443, "hollow", node=node, namespace=name)
            for node, (name, address) in zip(names, places, strict=True)
        }
        first, node, second, third = made.values()
        try:
            done = first.up()
            assert done.code == 0, done.err

            # a second address that the host does not announce
            hidden = f"{node.address.rpartition('.')[0]}.99"
            ip("-n", node.namespace, "address", "add", f"{hidden}/32", "dev", "lo")
            run(*node.prefix, "sysctl", "-q", "-w", "net.ipv4.conf.all.arp_ignore=1")
            done = join(first, node, "--node-ip", hidden)
            assert done.code == 1 and f"{hidden} cannot be reached" in done.err.splitlines()[0], done
            assert not node.data_dir.exists()

            for host, flags in ((node, ()), (second, ("--master",)), (third, ("--master",))):
                done = join(first, host, *flags)
                assert done.code == 0, done.err
            # once there are several masters, the first host's kubeconfig leads to living ones
            eventually(lambda: "https://127.0.0.1:6445" in first.kubeconfig.read_text())

            for role in ("supervisor", "server"):
                os.kill(first.pid(role), signal.SIGKILL)
            eventually(lambda: first.kubectl("get", "nodes", timeout=20).code == 0)
            before = renewed(second, "n1")
            eventually(lambda: renewed(second, "n1") > before, step=0.5)

            # it is back, and another one falls silent: its connections stay open
            done = run(*first.prefix, KNARR, "up", "--detach", "--data-dir", first.data_dir)
            assert done.code == 0, done.err
            silent = second.pid("server")
            os.kill(silent, signal.SIGSTOP)
            try:
                before = eventually(lambda: renewed(first, "m2"))
                eventually(lambda: renewed(first, "m2") > before, step=0.5)
            finally:
                os.kill(silent, signal.SIGCONT)
        finally:
            for host in made.values():
                if host.data_dir.exists():
                    host.down("--purge")
