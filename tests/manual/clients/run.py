"""Runs the trials against a new cluster, and prints a table of the results. `tests/manual.sh clients` starts this in a
network namespace of its own."""

import argparse
import re
import sys
import tempfile
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.manual.clients.environment import Site, web
from tests.manual.clients.trials import TRIALS
from tests.support.clusters import ROOT, logs
from tests.support.hosts import HostCluster, hosts, ip
from tests.support.processes import exit_on_sigterm

MANUAL = ROOT / "docs" / "reference" / "conformance.md"
TABLE = re.compile(r"(?<=<!-- clients -->\n).*?(?=<!-- /clients -->)", re.S)


@contextmanager
def started() -> Iterator[Site]:
    ip("link", "set", "lo", "up")
    with tempfile.TemporaryDirectory(prefix="knarr-clients-") as scratch, hosts(2) as ((name, address), spare):
        cluster = HostCluster(Path(scratch, "data"), address, 6443, "cri", namespace=name)
        try:
            done = cluster.up()
            assert done.code == 0, done.err + logs(cluster)
            done = cluster.knarr("image", "load", ROOT / ".cache" / "images.tar")
            assert done.code == 0, done.err
            site = Site(cluster, spare, Path(scratch))
            site.apply(*web("web"))
            cluster.ok("rollout", "status", "deployment/web")
            yield site
        finally:
            cluster.down("--purge")


def main() -> int:
    known = [trial.__name__ for trial in TRIALS.values()]
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh clients")
    parser.add_argument("--record", action="store_true")
    parser.add_argument("programs", nargs="*")
    options = parser.parse_args()
    if set(options.programs) - set(known) or (options.programs and options.record):
        parser.error(f"name some of {', '.join(known)}, or --record all")
    exit_on_sigterm()
    rows, failures = ["| program | version | what is tried | result |", "| --- | --- | --- | --- |"], 0
    with started() as site:
        for name, trial in TRIALS.items():
            if trial.__name__ not in (options.programs or known):
                continue
            try:
                version, result = trial(site), "works"
            except Exception:  # noqa: BLE001 (the other programs are still tried)
                traceback.print_exc()
                version, result, failures = "-", "fails", failures + 1
            rows.append(f"| {name} | {version} | {' '.join(str(trial.__doc__).split())} | {result} |")
            print(rows[-1], flush=True)
    if options.record:
        MANUAL.write_text(TABLE.sub("\n".join(rows) + "\n", MANUAL.read_text()))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
