"""The built-in ingress passes the core HTTP tests of the Gateway API's conformance suite.
`tests/manual.sh gateway` runs this.

usage: python -m tests.manual.gateway.run [FLAG OF THE SUITE ...]

Method: one host with real containers, `knarr ingress enable` without options, and the unchanged suite.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from knarr.agent.daemons.containerd import import_images
from knarr.files.documents import documents

from tests.support.host_clusters import cluster_of
from tests.support.ingress import module_proxy, program_image, traefik_image
from tests.support.processes import exit_on_sigterm
from tests.support.programs import program

BACKENDS = [f"registry.k8s.io/gateway-api/conformance/echo-basic:{tag}" for tag in ("v0.1.0", "v0.2.0")]
CORE_TESTS = 39
SKIPPED = "HTTPRouteMultipleGateways"  # It needs an address for each Gateway, and here they share one Traefik.
FLAGS = (
    "-test.v", "-test.timeout=40m", "--gateway-class=traefik", "--conformance-profiles=GATEWAY-HTTP",
    "--supported-features=Gateway,HTTPRoute,ReferenceGrant", "--cleanup-base-resources=false",
    "--organization=knarr", "--project=knarr", "--url=https://knarr.dev", "--version=test", "--contact=none",
    "-test.run=^TestConformance$",  # The other tests of the program check its own options.
    f"--skip-tests={SKIPPED}",
    "--allow-crds-mismatch",  # The CRDs are a later patch of the suite's release.
)  # fmt: skip


def main(scratch: Path, flags: list[str]) -> None:
    os.environ["GOPROXY"] = module_proxy()
    with cluster_of(scratch, traefik_image(), masters=1, nodes=0) as (host,):
        for name in BACKENDS:
            import_images(f"unix://{host.socket}", program_image(program("echo-basic"), name))
        done = host.knarr("ingress", "enable", "--timeout=120")
        assert done.code == 0, done.err + host.kubectl("logs", "-n", "knarr-ingress", "daemonset/traefik").out
        print(done.out, flush=True)
        command = [program("gateway.test"), *FLAGS, f"--report-output={scratch}/report.yaml", *flags]
        subprocess.run(command, env={"KUBECONFIG": str(host.kubeconfig)}, check=True)
    (report,) = documents((scratch / "report.yaml").read_bytes())
    counts = report["profiles"][0]["core"]["statistics"]
    print(f"core HTTP tests: {counts}")
    assert flags or counts == {"Passed": CORE_TESTS, "Failed": 0, "Skipped": 1}


if __name__ == "__main__":
    exit_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="knarr-gateway-") as folder:
        main(Path(folder), sys.argv[1:])
