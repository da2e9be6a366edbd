"""Helm leads a chart with hooks through its life, and waits for what it made.

usage: python -m tests.manual.helm.run

The cluster runs in this process and has hollow nodes: pods become Ready and Jobs end without running anything. Helm is
$HELM, or is built once from its Go module (tests/programs/helm.sh). The build takes some minutes, so the suite does
without. Prints the duration of each step; an assertion fails where Helm or the objects are not as expected.
"""

import json
import os
import re
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from knarr import Cluster

HERE = Path(__file__).parent
NAME = "shop"


class Helm:
    def __init__(self, cluster: Cluster, program: str, home: str) -> None:
        self.cluster = cluster
        self.program = program
        self.environment = os.environ | {"KUBECONFIG": str(cluster.kubeconfig), "HOME": home}

    def __call__(self, *arguments: str, fails: bool = False) -> str:
        began = time.monotonic()
        command = [self.program, *arguments]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)
        assert (done.returncode != 0) == fails, f"helm {' '.join(arguments)}: {done.stdout}{done.stderr}"
        print(f"helm {' '.join(arguments)}: {time.monotonic() - began:.1f} s", flush=True)
        return done.stderr if fails else done.stdout

    def statuses(self) -> list[str]:
        return [each["status"] for each in json.loads(self("history", NAME, "-o", "json"))]


def images(cluster: Cluster) -> set[str]:
    return {pod.spec.containers[0].image for pod in cluster.client.list("pods", labels={"app": NAME})}


def hooks(cluster: Cluster) -> set[str]:
    """Those that have run to their end."""
    return {job.metadata.name for job in cluster.client.list("jobs") if job.status.get("succeeded")}


def ready(cluster: Cluster) -> int:
    status: dict[str, Any] = cluster.client.get("deployment", NAME).status
    return int(status.get("readyReplicas", 0))


def main() -> None:
    program = subprocess.run(
        ["sh", HERE.parents[1] / "programs" / "helm.sh"], stdout=subprocess.PIPE, text=True, check=True
    ).stdout.strip()
    chart, wait = str(HERE / "chart"), ("--wait", "--wait-for-jobs", "--timeout=60s")
    with Cluster() as cluster, tempfile.TemporaryDirectory() as home:
        cluster.add_nodes(2)
        helm = Helm(cluster, program, home)
        helm("install", NAME, chart, *wait)
        assert (ready(cluster), images(cluster)) == (2, {"shop:1"})
        assert hooks(cluster) == {"shop-pre-install", "shop-post-install"}
        helm("upgrade", NAME, chart, "--set=image=shop:2,replicas=3", *wait)
        assert (ready(cluster), images(cluster)) == (3, {"shop:2"})
        helm("rollback", NAME, "1", *wait)
        assert (ready(cluster), images(cluster)) == (2, {"shop:1"})
        assert {"shop-pre-upgrade", "shop-post-upgrade", "shop-pre-rollback", "shop-post-rollback"} <= hooks(cluster)
        told = helm("upgrade", NAME, chart, "--set=nodeSelector.no=where", "--atomic", "--timeout=5s", fails=True)
        assert re.search("rolled back due to (atomic|rollback-on-failure) being set", told), told  # Helm 3, 4
        assert (ready(cluster), helm.statuses()) == (
            2,
            ["superseded", "superseded", "superseded", "failed", "deployed"],
        )
        helm("test", NAME)
        helm("uninstall", NAME, "--wait", "--cascade=foreground")
        assert not cluster.client.list("deployments") and not cluster.client.list("pods", labels={"app": NAME})
    print("all as wanted")


if __name__ == "__main__":
    main()
