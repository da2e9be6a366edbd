"""`python -m tools bench`: runs benchmarks, prints their tables, and records them on request.

Nothing else should run on the machine meanwhile.
"""

from __future__ import annotations

import pkgutil
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bench.harness import report, results
from bench.harness.results import Unavailable
from tests.support.processes import exit_on_sigterm

PARTS = {
    "rates": "bench.rates:measure",
    "node": "bench.node:measure",
    "release": "bench.release:measure",
    "start": "bench.start:measure",
    "wheel": "bench.wheel:measure",
    "memory": "bench.memory:measure",
    "cost": "bench.cost:measure",
    "audit": "bench.audit:measure",
    "etcd": "bench.etcd:measure",
    "masters": "bench.masters:measure",
    "embedded": "bench.embedded:measure",
    "envtest": "bench.envtest.measure:measure",
    "deployment": "bench.deployment:measure",
    "clients": "bench.clients:measure",
    "operators": "bench.operators.measure:measure",
    "kubectl": "bench.kubectl.compare:measure",
    "dashboard": "bench.dashboard:measure",
    "job": "bench.job:measure",
    "why": "bench.why:measure",
    "scheduler": "bench.scheduler:measure",
    "rules": "bench.rules:measure",
    "scaling": "bench.limits.scaling:measure",
    "node-scaling": "bench.limits.scaling:measure_node",
    "isolation": "bench.limits.isolation:measure",
    "tenants": "bench.limits.tenants:measure",
    "logs": "bench.logs.store:measure",
    "logs-idle": "bench.logs.idle:measure",
    "network": "bench.network:measure",
    "virtual-addresses": "bench.virtual_addresses:measure",
    "crowd": "bench.crowd:measure",
    "crowd-large": "bench.crowd:measure_large",
    "restart": "bench.scale.restart:measure",
    "images": "bench.images:measure",
    "install": "bench.install.measure:measure",
}
"""The name of a section to the function that measures it: (empty directory) -> list of figures."""
HEADLINE = ("rates", "node")


def main(parts: Sequence[str], record: bool) -> int:
    """Run the named parts. Returns the exit code: 1 if a part cannot be measured here."""
    exit_on_sigterm()
    origins = {part: results.Origin.now(f"python -m tools bench {part}") for part in parts}
    code = 0
    for part, origin in origins.items():
        print(f"measuring: {part}", file=sys.stderr, flush=True)
        try:
            with tempfile.TemporaryDirectory(prefix="knarr-bench-", ignore_cleanup_errors=True) as directory:
                figures = pkgutil.resolve_name(PARTS[part])(Path(directory))
        except Unavailable as reason:
            print(f"error: {reason}", file=sys.stderr)
            code = 1
            continue
        print(report.section(results.Section(origin, figures)), end="\n\n", flush=True)
        if record:
            results.record(part, figures, origin)
    return code
