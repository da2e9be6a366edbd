"""`python -m tools bench`: runs benchmarks, prints their tables, and records them on request."""

import compileall
import pkgutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

lazy from knarr.kits.api_level import API_LEVEL

from bench.harness import machine, published, report, results
from bench.harness.results import KUBECTL, KUBERNETES, RESTIC, Figure, Unavailable
from tests.support.processes import exit_on_sigterm
from tests.support.programs import ROOT, refuse_quick_builds

PARTS = {
    "rates": "bench.rates:measure",
    "node": "bench.node:measure",
    "idle": "bench.idle:measure",
    "server-cpu": "bench.server_cpu:measure",
    "lone-writes": "bench.lone_writes:measure",
    "wheel": "bench.wheel:measure",
    "memory": "bench.memory:measure",
    "history-writes": "bench.history.writes:measure",
    "history-idle": "bench.history.idle:measure",
    "history-reads": "bench.history.reads:measure",
    "envtest": "bench.envtest.measure:measure",
    "clients": "bench.clients:measure",
    "operators": "bench.operators.measure:measure",
    "kubectl": "bench.kubectl.compare:measure",
    "verdict": "bench.verdict:measure",
    "plan": "bench.plan:measure",
    "undo": "bench.undo:measure",
    "good-release": "bench.good_release:measure",
    "devices": "bench.devices:measure",
    "devices-unused": "bench.devices:measure_unused",
    "tenants": "bench.limits.tenants:measure",
    "logs": "bench.logs.store:measure",
    "virtual-addresses": "bench.virtual_addresses:measure",
    "disk-writes": "bench.disk_writes:measure",
    "volumes": "bench.volumes:measure",
    "crowd": "bench.crowd:measure",
    "crowd-families": "bench.crowd:measure_families",
    "restart": "bench.scale.restart:measure",
    "largest": "bench.scale.largest:measure",
    "daemon-rollout": "bench.scale.daemons:measure",
    "beside-kubernetes": "bench.scale.beside:measure",
    "hosts": "bench.hosts:measure",
    "build": "bench.build:measure",
}
"""The name of a section to the function that measures it: (empty directory) -> list of figures."""
HEADLINE = ("rates", "node")
UNTIMED = ("disk-writes", "history-idle")
"""These can be recorded on a busy machine."""


def main(parts: Sequence[str], record: bool) -> int:
    """Run the named parts. Returns the exit code: 1 if a part cannot be measured here."""
    return max(run(part, f"python -m tools bench {part}", pkgutil.resolve_name(PARTS[part]), record) for part in parts)


def run(name: str, command: str, measure: Callable[[Path], list[Figure]], record: bool) -> int:
    """Measure one section, and print it. Returns the exit code."""
    exit_on_sigterm()
    refuse_quick_builds()
    print(f"measuring: {name}", file=sys.stderr, flush=True)
    origin = results.Origin.now(command)
    try:
        if record:
            compileall.compile_dir(ROOT / "python" / "knarr", quiet=1)  # as in an installed package
        if record and name not in UNTIMED:
            machine.require_idle()
        with tempfile.TemporaryDirectory(prefix="knarr-bench-", ignore_cleanup_errors=True) as directory:
            figures = measure(Path(directory))
    except Unavailable as reason:
        print(f"error: {reason}", file=sys.stderr)
        return 1
    except subprocess.CalledProcessError as failure:
        print(f"error: {name}: {failure}\n{failure.stderr or ''}".rstrip(), file=sys.stderr)
        return 1
    if any(column.endswith((KUBERNETES, KUBECTL)) for figure in figures for column in figure.values):
        origin = replace(origin, peer=f"{KUBERNETES} {API_LEVEL}")
    if any(RESTIC in figure.values for figure in figures):
        version = subprocess.check_output(["restic", "version"], text=True).split()[1]
        origin = replace(origin, peer=f"{RESTIC} {version}")
    print(report.section(results.Section(origin, figures)), end="\n\n", flush=True)
    if record:
        published.record(name, figures, origin)
    return 0
