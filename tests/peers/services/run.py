"""Runs the cases with kube-proxy and CoreDNS and with knarr, and prints their differences. See tests/manual.sh
services."""

from __future__ import annotations

import argparse
import json
import lzma
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.peers.services.cases import all_cases
from tests.peers.services.kept import Difference, is_kept
from tests.support.programs import ROOT, program

RESULTS = ROOT / ".cache" / "services"
RECORDING = Path(__file__).with_name("recorded.json.xz")
UNSHARE = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
Observations = dict[str, dict[str, list[str]]]


def run_side(side: str, names: list[str], directory: Path) -> Observations:
    directory.mkdir(parents=True, exist_ok=True)
    command = [*UNSHARE, sys.executable, "-m", "tests.peers.services.drive", side, directory, *names]
    if subprocess.run(command, cwd=ROOT, check=False).returncode:
        raise SystemExit(f"error: the run on {side} failed\nhint: see {directory / side}.log")
    return json.loads((directory / f"{side}.json").read_text())


def recorded() -> Observations:
    return json.loads(lzma.decompress(RECORDING.read_bytes()))


def differences(kubernetes: Observations, knarr: Observations) -> Iterator[str]:
    """Those in the cases that knarr ran, without the kept ones."""
    for name, observations in knarr.items():
        for what in sorted({*observations, *kubernetes[name]}):
            theirs, ours = kubernetes[name].get(what), observations.get(what)
            if theirs != ours and not (
                theirs and ours and is_kept(Difference(all_cases().get(name), what, theirs, ours))
            ):
                yield f"{name}: {what}\n  Kubernetes: {theirs}\n  knarr:      {ours}"


def main() -> int:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh services")
    parser.add_argument("--record", action="store_true")
    options = parser.parse_args()
    for name in ("kube-proxy", "coredns"):
        program(name)  # while there is a network to install them from
    kubernetes = run_side("kubernetes", list(all_cases()), RESULTS)
    if options.record:
        RECORDING.write_bytes(lzma.compress(json.dumps(kubernetes, sort_keys=True).encode()))
    found = list(differences(kubernetes, run_side("knarr", list(all_cases()), RESULTS)))
    observations = sum(map(len, kubernetes.values()))
    print(*found, f"{len(all_cases())} Services, {observations} observations, {len(found)} differ", sep="\n")
    return int(bool(found))


if __name__ == "__main__":
    raise SystemExit(main())
