"""Runs tests of Kubernetes' conformance suite on a new knarr cluster. `tests/manual.sh conformance` sets up what it
needs, and describes the options.

Prints each failure with its reason, and exits with 1 if there is one. Serial tests run alone, after the others. The
output directory gets the suite's reports, the cluster's logs, passed.txt and failed.txt.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from knarr.agent.images import registries
from knarr.kits.api_level import API_LEVEL

from bench.harness import results
from tests.support.host_clusters import cluster_of
from tests.support.processes import exit_on_sigterm
from tests.support.programs import ROOT, program
from tests.support.registry import serve_archive
from tests.support.virtual_addresses import RANGES
from tools import gen_results

PASSES = Path(__file__).with_name("passes.txt")
DUAL_STACK = Path(__file__).with_name("dual_stack.txt")
DRA = Path(__file__).with_name("dra.txt")
CACHE = ROOT / ".cache" / "conformance"
SERIAL = "Serial || Disruptive"
TAG = re.compile(r"\[(?!sig-|Provider:|Driver:|Testpattern:)[^]]*\]")
REASON_CHARACTERS_MAX = 300
ZONES = 3
"""Some tests need so many, and one needs two nodes in each."""


class Suite(NamedTuple):
    """prefix: the command that enters the network namespace of a host."""

    prefix: Sequence[str]
    kubeconfig: Path
    nodes: int


def without_tags(name: str) -> str:
    """A test's name without tags such as `[Serial]`, which move from one release to the next. Those that tell
    tests apart stay."""
    return " ".join(TAG.sub(" ", name).split())


def focus_on(names: Iterable[str]) -> list[str]:
    """The patterns that select the named tests."""
    wanted = set(names)
    listing = subprocess.run([program("e2e.test"), "--list-tests"], capture_output=True, text=True, check=True).stdout
    tests = [test for test in re.findall(r"(?m)^ +\S+:\d+: (.+)$", listing) if without_tags(test) in wanted]
    if not tests:
        raise SystemExit("error: the suite has none of the listed tests")
    return [re.escape(test) + "$" for test in tests]


def run(suite: Suite, ginkgo_flags: Sequence[str], out: Path) -> dict[str, str | None]:
    """Run the suite once. Returns the name of each test that ran, with the reason if it failed."""
    out.mkdir(parents=True, exist_ok=True)
    report = out / "report.json"
    report.unlink(missing_ok=True)
    name = os.environ["KUBECTL"]
    kubectl = Path(shutil.which(name) or name).resolve()  # a test copies it into a pod, where a link leads nowhere
    command: list[str | Path] = [
        *suite.prefix, program("ginkgo"), *ginkgo_flags, "--timeout=3h", "--no-color", "--silence-skips",
        "--poll-progress-after=0", f"--json-report={report.name}", f"--output-dir={out}", program("e2e.test"), "--",
        f"--kubeconfig={suite.kubeconfig}", f"--kubectl-path={kubectl}",
        "--provider=skeleton", f"--num-nodes={suite.nodes}", "--disable-log-dump",
    ]  # fmt: skip
    with open(out / "log.txt", "wb") as log:
        subprocess.run(command, stdout=log, stderr=log, check=False)
    if not report.exists():
        raise SystemExit(f"error: the suite wrote no report\nhint: see {out / 'log.txt'}")
    return dict(sorted(verdicts(report), key=lambda verdict: verdict[1] is not None))  # of one name, a failure counts


def verdicts(report: Path) -> Iterator[tuple[str, str | None]]:
    for suite in json.loads(report.read_bytes()):
        for spec in suite["SpecReports"] or ():
            is_test = spec["LeafNodeType"] == "It"
            words = [*spec["ContainerHierarchyTexts"], spec["LeafNodeText"]] if is_test else ["suite setup"]
            name = without_tags(" ".join(words))
            if spec["State"] not in ("passed", "skipped"):
                yield name, " ".join(spec["Failure"]["Message"].split())[:REASON_CHARACTERS_MAX]
            elif is_test and spec["State"] == "passed":
                yield name, None
            elif is_test and "Failure" in spec:  # it was selected, and skipped itself
                yield name, f"skipped: {spec['Failure']['Message']}"


def run_all(suite: Suite, focus: list[str], procs: int, out: Path) -> dict[str, str | None]:
    flags = [f"--focus={each}" for each in focus]
    parallel = run(suite, [*flags, f"--label-filter=!({SERIAL})", f"--procs={procs}"], out / "parallel")
    return parallel | run(suite, [*flags, f"--label-filter={SERIAL}"], out / "serial")


def write_names(path: Path, names: Iterable[str]) -> None:
    path.write_text("".join(f"{name}\n" for name in sorted(set(names))))


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh conformance")
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument("--all", action="store_true")
    selection.add_argument("--list", type=Path)
    selection.add_argument("--focus")
    parser.add_argument("--masters", type=int, choices=(1, 3), default=3)
    parser.add_argument("--nodes", type=int, default=0)
    parser.add_argument("--ipv6", action="store_true")
    parser.add_argument("--dra", action="store_true")
    parser.add_argument("--procs", type=int, default=6)
    parser.add_argument("--record", action="store_true")
    parser.add_argument("--out", type=Path, default=CACHE / "last-run")
    options = parser.parse_args()
    if options.record and not options.all:
        parser.error("--record needs --all")
    if options.record and options.ipv6:
        parser.error("--record counts the tests on IPv4 alone")
    if options.dra:
        options.list = options.list or DRA
    options.list = options.list or (DUAL_STACK if options.ipv6 else PASSES)
    return options


def main() -> int:
    options = parse_options()
    out, origin = options.out.resolve(), results.Origin.now("sh tests/manual.sh conformance --all")
    names = [] if options.all or options.focus else [*map(without_tags, options.list.read_text().splitlines())]
    focus = focus_on(names) if names else [options.focus or r"\[Conformance\]"]
    nodes = options.nodes or int(options.masters == 1)  # masters run pods too, and some tests need a second host
    flags = RANGES if options.ipv6 else ()
    images = CACHE / "images.tar"
    exit_on_sigterm()
    with (
        tempfile.TemporaryDirectory(prefix="knarr-conformance-") as scratch,
        cluster_of(
            Path(scratch),
            images,
            masters=options.masters,
            nodes=nodes,
            flags=flags,
            ipv6=options.ipv6,
            host_paths=options.dra,
        ) as hosts,
        # Some tests always pull their image. The first address of the hosts' network is their bridge's.
        serve_archive(images, host=hosts[0].address.rpartition(".")[0] + ".1") as (mirror, _),
    ):
        try:
            master = hosts[options.masters - 1]  # of several, one that does not lead at first
            workers = hosts[options.masters :] if options.nodes else hosts
            for number, host in enumerate(hosts):
                (host.data_dir / registries.FILE).write_text(f"registry.k8s.io: {{mirrors: ['http://{mirror}']}}\n")
                if host in workers:
                    master.ok("label", "node", host.node, f"topology.kubernetes.io/zone=zone-{number % ZONES}")
                else:
                    master.ok("taint", "node", host.node, "node-role.kubernetes.io/control-plane:NoSchedule")
            suite = Suite(master.prefix, master.kubeconfig, len(workers))
            reasons = run_all(suite, focus, options.procs, out)
        finally:
            for host in hosts:
                shutil.copytree(host.data_dir / "logs", out / host.node, dirs_exist_ok=True)
    reasons |= {name: "it did not run" for name in names if name not in reasons}
    passed = [name for name, reason in reasons.items() if reason is None]
    failed = sorted(name for name, reason in reasons.items() if reason is not None)
    write_names(out / "passed.txt", passed)
    write_names(out / "failed.txt", failed)
    for name in failed:
        print(f"FAIL {name} | {reasons[name]}")
    print(f"{len(passed)} passed, {len(failed)} failed; see {out}")
    if options.record:
        write_names(PASSES, [*PASSES.read_text().splitlines(), *passed])
        counts = {"passed": len(passed), "failed": len(failed)}
        results.record(
            "conformance", [results.Figure(f"Kubernetes {API_LEVEL} conformance suite", "tests", counts)], origin
        )
        gen_results.run(check=False)
    return 1 if failed or not passed else 0


if __name__ == "__main__":
    sys.exit(main())
