"""An unmodified metrics-server takes over metrics.k8s.io, and gives it back. `tests/manual.sh metrics_server` runs
this.

usage: python -m tests.manual.metrics_server.run PROGRAM MANIFESTS

Method: three masters with real containers, and metrics-server's own manifests. Each master is asked, because each has
its own certificate for aggregated servers. Prints each step; an assertion fails where the cluster is not as expected.
"""

import functools
import json
import re
import sys
import tempfile
from pathlib import Path

from knarr.agent.daemons.containerd import pause_archive
from knarr.kits.oci import add_file

from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster
from tests.support.polling import eventually
from tests.support.processes import exit_on_sigterm

API_SERVICE = "apiservice/v1beta1.metrics.k8s.io"
NODES = "/apis/metrics.k8s.io/v1beta1/nodes"


def build_image(program: Path, manifests: Path, out: Path) -> None:
    (name,) = re.findall(r"image: (\S+)", (manifests / "deployment.yaml").read_text())
    archive = pause_archive("pause:1")
    layer = archive.layer(lambda tar: add_file(tar, "metrics-server", program.read_bytes()))
    archive.image(name, [layer], Entrypoint=["/metrics-server"])
    archive.write(out)


def kubectl(master: HostCluster, *arguments: str) -> str:
    done = master.kubectl(*arguments, timeout=330)
    assert done.code == 0, f"kubectl {' '.join(arguments)}: {done.err}"
    return done.out


def shows_all_nodes(master: HostCluster) -> bool:
    return len(json.loads(kubectl(master, "get", "--raw", NODES))["items"]) == 3


def check_taken_over(master: HostCluster) -> None:
    eventually(functools.partial(shows_all_nodes, master), step=1)
    # Only metrics-server has this message.
    assert 'node "x" not found' in master.kubectl("get", "--raw", f"{NODES}/x").err
    print(kubectl(master, "top", "nodes"), flush=True)
    assert "metrics-server" in eventually(lambda: kubectl(master, "top", "pods", "-n", "kube-system"), step=1)
    assert "Forbidden" in master.kubectl("get", "--raw", NODES, "--as=nobody").err
    for form in ("plaintext", "plaintext-openapiv2"):
        assert "usage" in kubectl(master, "explain", "nodemetrics", f"--output={form}")


def run(masters: list[HostCluster], manifests: Path) -> None:
    first = masters[0]
    print(kubectl(first, "apply", "-k", str(manifests)), flush=True)
    kubectl(first, "wait", API_SERVICE, "--for=condition=Available", "--timeout=300s")
    for master in masters:
        assert "Unhealthy" not in kubectl(master, "get", "componentstatuses")
        check_taken_over(master)

    print("without its pods, the API is unavailable", flush=True)
    kubectl(first, "scale", "deployment/metrics-server", "-n", "kube-system", "--replicas=0")
    kubectl(first, "wait", API_SERVICE, "--for=condition=Available=false", "--timeout=300s")
    assert "ServiceUnavailable" in masters[-1].kubectl("get", "--raw", NODES).err

    print("without its APIService, the built-in metrics are back", flush=True)
    kubectl(first, "delete", API_SERVICE)
    for master in masters:
        eventually(functools.partial(shows_all_nodes, master), step=1)


def main(program: Path, manifests: Path) -> None:
    exit_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="knarr-metrics-server-") as scratch:
        image = Path(scratch, "image.tar")
        build_image(program, manifests, image)
        with cluster_of(Path(scratch), image, masters=3, nodes=0) as masters:
            try:
                run(masters, manifests)
            except AssertionError:
                print(masters[0].kubectl("describe", API_SERVICE).out)
                print(masters[0].kubectl("logs", "deployment/metrics-server", "-n", "kube-system", "--tail=30").out)
                raise
    print("passed")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
