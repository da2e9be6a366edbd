"""Runs `knarr load` against a control plane in this process."""

import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from knarr import Cluster

KNARR = Path(sys.executable).with_name("knarr")
_KINDS = (
    "namespaces", "nodes", "clusterroles", "leases", "resourceslices", "deviceclasses", "customresourcedefinitions",
    "mutatingadmissionpolicies", "mutatingadmissionpolicybindings", "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
)  # fmt: skip


def pod(name: str, **spec: Any) -> dict[str, Any]:
    spec = {"containers": [{"name": "c", "image": "i"}]} | spec
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def workload(kind: str, name: str, **pod_spec: Any) -> dict[str, Any]:
    template = {"metadata": {"labels": {"app": name}}, "spec": pod(name, **pod_spec)["spec"]}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def write_scenario(folder: Path, *steps: dict[str, Any], **fields: Any) -> Path:
    file = folder / "scenario.yaml"
    file.write_text(json.dumps({"nodes": 1, "watches": 1, "pod_start": 0.01, "steps": steps} | fields))
    return file


def left(cluster: Cluster) -> list[str]:
    """The names of the objects that runs have in the cluster."""
    lists = (cluster.client.list(kind, namespace="*", labels="knarr.dev/load") for kind in _KINDS)
    return [item.metadata.name for items in lists for item in items]


def knarr(cluster: Cluster, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = [KNARR, *arguments, "--kubeconfig", cluster.kubeconfig]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


def load(cluster: Cluster, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return knarr(cluster, "load", *arguments)


@contextmanager
def loading(
    cluster: Cluster, *arguments: str | Path, until: str, wrapper: Sequence[str] = ()
) -> Iterator[subprocess.Popen[str]]:
    """A run that has printed a line that starts with `until`. It is killed unless it ends within the block."""
    with_signals = ["env", "--default-signal=INT,HUP"]  # A suite that runs in the background may ignore them.
    command = [*with_signals, *wrapper, KNARR, "load", *arguments, "--kubeconfig", cluster.kubeconfig]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
        try:
            assert run.stderr is not None
            assert any(line.startswith(until) for line in run.stderr)
            yield run
        finally:
            run.kill()
