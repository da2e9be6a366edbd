"""Runs the cases on a kubelet and on knarr's agent, and prints their differences. See tests/manual.sh kubelet."""

import argparse
import json
import lzma
import subprocess
import sys
from collections import defaultdict
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

from tests.peers.kubelet import node
from tests.peers.kubelet.cases import all_cases
from tests.peers.kubelet.compare import RECORDING, compare_case, digest, recorded
from tests.peers.kubelet.kept import unused_reasons

RESULTS = Path(__file__).parents[3] / ".cache" / "kubelet"
SIDES = ("kubelet", "knarr")


def run_side(side: str, names: list[str]) -> dict[str, Any]:
    (RESULTS / side).mkdir(parents=True, exist_ok=True)
    try:
        done = subprocess.run([*node.UNSHARE, sys.executable, "-m", "tests.peers.kubelet.drive", side, RESULTS, *names])
    finally:
        node.remove_cgroups()
    if done.returncode:
        raise SystemExit(f"error: the run on {side} failed\nhint: see {RESULTS / side}.log")
    return {name: json.loads((RESULTS / side / f"{name}.json").read_text()) for name in names}


def record(results: dict[str, Any]) -> None:
    for name, result in results.items():
        result["digest"] = digest(all_cases()[name])
        result["node"]["instance"] = node.INSTANCE
        for observation in result["steps"]:
            del observation["pod"]["metadata"]["managedFields"]
    cases = (recorded() if RECORDING.exists() else {}) | results
    text = json.dumps({name: cases[name] for name in all_cases() if name in cases}, sort_keys=True)
    RECORDING.write_bytes(lzma.compress(text.encode()))


def report(kubelet: dict[str, Any], knarr: dict[str, Any]) -> int:
    """Print each difference once, with the cases that have it. Returns the number of such cases."""
    cases = defaultdict(list)
    for name in knarr:
        for difference in compare_case(name, kubelet[name], knarr[name]):
            cases[str(difference)].append(name)
    for text, names in sorted(cases.items()):
        print(f"{text}\n  in {len(names)}: {' '.join(names[:4])}")
    different = len({name for names in cases.values() for name in names})
    print(
        f"{len(knarr)} pods, {sum(len(case['steps']) for case in knarr.values())} observations, {different} pods differ"
    )
    return different


def main() -> int:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh kubelet")
    parser.add_argument("--only", choices=SIDES, help="knarr alone is compared with this machine's recording")
    parser.add_argument("--record", action="store_true", help="save kubelet's side for the suite")
    parser.add_argument("patterns", nargs="*", default=["*"], help="names of cases, such as 'resize-*'")
    options = parser.parse_args()
    names = [name for name in all_cases() if any(fnmatch(name, pattern) for pattern in options.patterns)]
    if not names:
        parser.error("no case has such a name")
    kubelet = recorded() if options.only == "knarr" else run_side("kubelet", names)
    if options.record:
        record(kubelet)
    if options.only == "kubelet":
        return 0
    different = report(kubelet, run_side("knarr", names))
    outdated = unused_reasons() if len(names) == len(all_cases()) else []
    for reason in outdated:
        print(f"no case has this difference any more: {reason}")
    return int(bool(different or outdated))


if __name__ == "__main__":
    raise SystemExit(main())
