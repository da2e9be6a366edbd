"""Runs the cases with kube-proxy and CoreDNS and with knarr, and prints their differences. See tests/manual.sh
services."""

import argparse
import json
import lzma
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from knarr.network.family import FAMILIES, IPV4, IPV6, Family

from tests.peers.services.cases import all_cases
from tests.peers.services.kept import Difference, is_kept
from tests.support.programs import ROOT, program

RESULTS = ROOT / ".cache" / "services"
RECORDINGS = {
    IPV4: Path(__file__).with_name("recorded.json.xz"),
    IPV6: Path(__file__).with_name("recorded-ipv6.json.xz"),
}
UNSHARE = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
Observations = dict[str, dict[str, list[str]]]


def run_side(side: str, family: Family, names: list[str], directory: Path) -> Observations:
    directory.mkdir(parents=True, exist_ok=True)
    command = [*UNSHARE, sys.executable, "-m", "tests.peers.services.drive", side, family.name, directory, *names]
    if subprocess.run(command, cwd=ROOT, check=False).returncode:
        raise SystemExit(f"error: the run on {side} failed\nhint: see {directory / side}.log")
    return json.loads((directory / f"{side}.json").read_text())


def recorded(family: Family) -> Observations:
    return json.loads(lzma.decompress(RECORDINGS[family].read_bytes()))


def differences(kubernetes: Observations, knarr: Observations) -> Iterator[str]:
    """Those in the cases that knarr ran, without the kept ones."""
    for name, observations in knarr.items():
        for what in sorted({*observations, *kubernetes[name]}):
            theirs, ours = kubernetes[name].get(what), observations.get(what)
            if theirs != ours and not (
                theirs and ours and is_kept(Difference(all_cases().get(name), what, theirs, ours))
            ):
                yield f"{name}: {what}\n  Kubernetes: {theirs}\n  knarr:      {ours}"


def compare(family: Family, record: bool) -> bool:
    """Print the differences in one family. Returns whether there are none."""
    names = list(all_cases())
    kubernetes = run_side("kubernetes", family, names, RESULTS / family.name)
    if record:
        RECORDINGS[family].write_bytes(lzma.compress(json.dumps(kubernetes, sort_keys=True).encode()))
    found = list(differences(kubernetes, run_side("knarr", family, names, RESULTS / family.name)))
    observations = sum(map(len, kubernetes.values()))
    print(*found, f"{family.name}: {len(names)} Services, {observations} observations, {len(found)} differ", sep="\n")
    return not found


def main() -> int:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh services")
    parser.add_argument("--record", action="store_true")
    options = parser.parse_args()
    for name in ("kube-proxy", "coredns"):
        program(name)  # while there is a network to install them from
    agreed = [compare(family, options.record) for family in FAMILIES]
    return int(not all(agreed))


if __name__ == "__main__":
    raise SystemExit(main())
