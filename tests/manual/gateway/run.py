"""The built-in ingress passes the core HTTP tests of the Gateway API's conformance suite.
`tests/manual.sh gateway` runs this.

usage: python -m tests.manual.gateway.run [FLAG OF THE SUITE ...]

Method: one host with real containers, `knarr ingress enable` without options, and the unchanged suite.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from knarr.agent.daemons.containerd import import_images, pause_archive
from knarr.files.documents import documents

from deploy.images.build import busybox_files, find_busybox
from tests.support.host_clusters import cluster_of
from tests.support.ingress import module_proxy, program_image, traefik_image
from tests.support.processes import exit_on_sigterm
from tests.support.programs import program

BACKEND = "gcr.io/k8s-staging-gateway-api/echo-basic:v20260204-monthly-2026.01-60-g28382302"
UDP_BACKEND = "registry.k8s.io/coredns/coredns:v1.12.2"
CORE_TESTS = 33
FLAGS = (
    "-test.v", "-test.timeout=40m", "--gateway-class=traefik", "--conformance-profiles=GATEWAY-HTTP",
    "--supported-features=Gateway,HTTPRoute,ReferenceGrant", "--cleanup-base-resources=false",
    "--organization=knarr", "--project=knarr", "--url=https://knarr.dev", "--version=test", "--contact=none",
)  # fmt: skip


def write_idle_backend(out: Path) -> None:
    """The suite waits for the backend of UDP routes, which no HTTP test uses. A sleeping process stands in for it."""
    archive, busybox = pause_archive("pause:1"), find_busybox()
    assert busybox is not None
    archive.image(UDP_BACKEND, [archive.layer(busybox_files(Path(busybox)))], Entrypoint=["sh", "-c", "sleep 1d", "sh"])
    archive.write(out)


def main(scratch: Path, flags: list[str]) -> None:
    os.environ["GOPROXY"] = module_proxy()
    write_idle_backend(idle := scratch / "idle.tar")
    with cluster_of(scratch, idle, masters=1, nodes=0) as (host,):
        for image in (traefik_image(), program_image(program("echo-basic"), BACKEND)):
            import_images(f"unix://{host.socket}", image)
        done = host.knarr("ingress", "enable", "--timeout=120")
        assert done.code == 0, done.err + host.kubectl("logs", "-n", "knarr-ingress", "daemonset/traefik").out
        print(done.out, flush=True)
        command = [program("gateway.test"), *FLAGS, f"--report-output={scratch}/report.yaml", *flags]
        subprocess.run(command, env={"KUBECONFIG": str(host.kubeconfig)}, check=True)
    (report,) = documents((scratch / "report.yaml").read_bytes())
    counts = report["profiles"][0]["core"]["statistics"]
    print(f"core HTTP tests: {counts}")
    assert flags or counts == {"Passed": CORE_TESTS, "Failed": 0, "Skipped": 0}


if __name__ == "__main__":
    exit_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="knarr-gateway-") as folder:
        main(Path(folder), sys.argv[1:])
