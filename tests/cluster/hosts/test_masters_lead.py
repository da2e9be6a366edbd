"""Goal: after the leader dies, the next leader's scheduler and controllers continue, nothing is done twice, and Service
default/kubernetes contains only the remaining masters. Method: three hosts in network namespaces with hollow nodes.
The leader's whole host is killed while a Deployment is scaled up."""

import json
import os
import signal
from pathlib import Path

from tests.cluster.hosts.test_masters_hosts import join
from tests.support.clusters import eventually
from tests.support.hosts import HostCluster, hosts


def masters(by: HostCluster) -> list[str]:
    """The endpoints of Service default/kubernetes."""
    found = by.json("get", "endpointslice", "kubernetes", "-n", "default")["endpoints"]
    return sorted(address for each in found for address in each["addresses"])


def leads(host: HostCluster) -> bool:
    done = host.kubectl("get", "--raw", "/knarr/v1/members", "--server", f"https://{host.address}:6443")
    return done.code == 0 and json.loads(done.out)["standing"]["leads"]


def test_the_next_leader_continues_the_work(tmp_path: Path) -> None:
    assert os.geteuid() == 0, "network namespaces need root"
    with hosts(3) as places:
        made = [
            HostCluster(tmp_path / f"m{i}", address, 6443, "hollow", node=f"m{i}", namespace=name)
            for i, (name, address) in enumerate(places)
        ]
        try:
            done = made[0].up()
            assert done.code == 0, done.err
            for host in made[1:]:
                done = join(made[0], host, "--master")
                assert done.code == 0, done.err
            eventually(lambda: masters(made[0]) == [host.address for host in made])
            assert made[0].kubectl("create", "deployment", "web", "--image=web", "--replicas=3").code == 0
            assert made[0].kubectl("rollout", "status", "deployment/web", "--timeout=120s").code == 0

            leader = next(host for host in made if leads(host))
            left = [host for host in made if host is not leader]
            for pid in [leader.pid(role) for role in ("supervisor", "server", "controllers", "agent")]:
                os.kill(pid, signal.SIGKILL)
            eventually(lambda: any(leads(host) for host in left), step=0.05)
            assert left[0].kubectl("scale", "deployment/web", "--replicas=6").code == 0

            def bound() -> bool:
                pods = left[0].json("get", "pods", "-l", "app=web")["items"]
                return len(pods) == 6 and all(pod["spec"].get("nodeName") for pod in pods)

            eventually(bound, step=0.05)
            eventually(lambda: masters(left[0]) == sorted(host.address for host in left), step=0.05)
            assert len(left[1].json("get", "pods", "-l", "app=web")["items"]) == 6, "nothing twice"
        finally:
            for host in made:
                if host.data_dir.exists():
                    host.down("--purge")
