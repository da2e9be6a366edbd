"""Runs the command lines in lines/ with kubectl and with knarr, and compares their output, exit code and CPU time.

`python -m bench.kubectl.compare [NAME ...]` runs only the named files of lines/. Differences go to standard error.

Each line is for `sh`, and runs in a copy of files/, in a namespace with the name of its file. The `kubectl` on the PATH
is one program or the other. A line that begins with `!` prepares the clusters, and is not counted.

Each program changes a cluster of its own, and the objects of both are compared after each file. A line that only reads
asks kubectl's cluster with both programs, so that addresses and Events are the same.
"""

import difflib
import json
import os
import re
import resource
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import fmean
from typing import Any

from bench.harness import report
from bench.harness.isolation import isolated
from bench.harness.results import KNARR, KUBECTL, Figure
from tests.support.processes import exit_on_sigterm
from tests.support.programs import program
from tests.support.sides import Knarr, Side, require_containers

HERE = Path(__file__).parent
CONTAINERS = "containers"
LINE_SECONDS_MAX = 180
# A reading line is repeated only while kubectl's own output changes from one run to the next.
ATTEMPTS_MAX = 5

READS = re.compile(
    r"kubectl (-\S+ \S+ )?(get|describe|events|top|wait|diff|explain|version|cluster-info|api-\w+"
    r"|auth (can-i|whoami)|rollout (status|history))\b"
)
WRITES = re.compile(r"kubectl (apply|replace)\b")
GENERATED = "[bcdfghjklmnpqrstvwxz2456789]"
#: Ages, times, and the names that a program or a server generates.
VARYING = [
    (re.compile(pattern, re.MULTILINE), replacement)
    for pattern, replacement in (
        (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z| ?[+-]\d\d:?\d\d)", "TIME"),
        (r"^([IWE])\d{4} \d\d:\d\d:\d\d\.\d+ +\d+", r"\1TIME"),
        (r"(?<![\w=./:-])((\dm)?\d+s|[2-9]m)(?![\w/-]) *", "AGE "),  # no cluster here gets ten minutes old
        (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "UID"),
        (r'(resourceVersion\\?"?: ?\\?")\d+', r"\1VERSION"),
        (rf"(?<=\w-){GENERATED}{{5}}\b", "SUFFIX"),
        (r"\b(LIVE|MERGED|kubectl-edit)-\w+", r"\1-SUFFIX"),
    )
]
COMPARED_KINDS = (
    "ns,no,po,deploy,sts,ds,job,cj,svc,ing,netpol,pdb,hpa,pvc,cm,secret,sa,quota,role,rolebinding,priorityclass"
)
#: What servers and controllers write, at their own pace.
NOT_COMPARED = {
    *("status", "managedFields", "generation", "finalizers", "nodeName", "clusterIP", "clusterIPs", "nodePort"),
    *("deployment.kubernetes.io/revision", "knarr.dev/volumes", "ca.crt"),
}


@dataclass(frozen=True)
class Result:
    out: str
    err: str
    code: int
    cpu_seconds: float = field(compare=False)

    def __str__(self) -> str:
        return f"{self.out}\n[standard error]\n{self.err}\n[exit {self.code}]"


class Shell:
    """A home and a working directory for one of the programs, which is called `kubectl` there."""

    def __init__(self, directory: Path, kubectl: Path, cluster: Side, namespace: str) -> None:
        self.directory, self.kubeconfig = directory, directory / "kubeconfig"
        shutil.copytree(HERE / "files", directory / "work")
        (directory / "bin").mkdir()
        (directory / "bin" / "kubectl").symlink_to(kubectl)
        (directory / "bin" / "kustomize").symlink_to(program("kustomize"))
        shutil.copy(cluster.kubeconfig, self.kubeconfig)
        self.prepare(f"kubectl config set-context --current --namespace={namespace}")

    def run(self, line: str, kubeconfig: Path | None = None) -> Result:
        environment = {
            "PATH": f"{self.directory / 'bin'}:{os.defpath}",
            "HOME": str(self.directory),
            "KUBECONFIG": str(kubeconfig or self.kubeconfig),
        }
        before = _cpu_seconds_of_children()
        done = subprocess.run(
            ["sh", "-c", line],
            cwd=self.directory / "work",
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LINE_SECONDS_MAX,
            check=False,
        )
        out, err = (normalize(text.replace(str(self.directory), "HOME")) for text in (done.stdout, done.stderr))
        return Result(out, err, done.returncode, _cpu_seconds_of_children() - before)

    def prepare(self, line: str, kubeconfig: Path | None = None) -> str:
        result = self.run(line, kubeconfig)
        if result.code:
            raise RuntimeError(f"{line}\n{result}")
        return result.out


def _cpu_seconds_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def normalize(text: str) -> str:
    for pattern, replacement in VARYING:
        text = pattern.sub(replacement, text)
    return text


@dataclass
class Tally:
    """results: kubectl's and knarr's, by line. Of a line that runs twice, a run that differs is kept. objects: whether
    each stored object is equal."""

    results: dict[str, tuple[Result, Result]] = field(default_factory=dict)
    objects: list[bool] = field(default_factory=list)

    def add_line(self, line: str, expected: Result, actual: Result) -> None:
        if expected != actual:
            _print_difference(line, str(expected), str(actual))
        if expected != actual or line not in self.results:
            self.results[line] = expected, actual

    def add_objects(self, expected: dict[str, str], actual: dict[str, str]) -> None:
        for name in sorted({*expected, *actual}):
            self.objects.append(expected.get(name) == actual.get(name))
            if not self.objects[-1]:
                _print_difference(f"the stored {name}", expected.get(name, ""), actual.get(name, ""))

    def figures(self) -> list[Figure]:
        pairs = list(self.results.values())
        same_out = sum((one.out, one.code) == (other.out, other.code) for one, other in pairs)
        same = sum(one == other for one, other in pairs)
        cpu_ms = [1000 * sum(pair[side].cpu_seconds for pair in pairs) / len(pairs) for side in (0, 1)]
        objects = (
            [Figure("same stored objects afterwards", "%", {KNARR: 100 * fmean(self.objects)})] if self.objects else []
        )
        return [
            Figure("distinct command lines", "", {KNARR: len(pairs)}),
            Figure("same standard output, standard error and exit code", "%", {KNARR: 100 * same / len(pairs)}),
            Figure("same standard output and exit code", "%", {KNARR: 100 * same_out / len(pairs)}),
            *objects,
            Figure("CPU time, mean", "ms/line", {KUBECTL: cpu_ms[0], KNARR: cpu_ms[1]}),
        ]


def _print_difference(title: str, expected: str, actual: str) -> None:
    lines = difflib.unified_diff(expected.split("\n"), actual.split("\n"), KUBECTL, KNARR, n=1, lineterm="")
    print(f"differs: {title}", *lines, "", sep="\n", file=sys.stderr, flush=True)


def _read_with_both(line: str, real: Shell, own: Shell) -> tuple[Result, Result]:
    expected = real.run(line)
    for _ in range(ATTEMPTS_MAX):
        actual = own.run(line, real.kubeconfig)
        if actual == expected or (again := real.run(line)) == expected:
            break
        expected = again
    return expected, actual


def _stored_objects(shell: Shell, kubeconfig: Path) -> dict[str, str]:
    """The objects that no controller owns, as text."""

    def compared(fields: dict[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if name not in NOT_COMPARED}

    items = json.loads(shell.prepare(f"kubectl get {COMPARED_KINDS} -o json", kubeconfig), object_hook=compared)
    return {
        f"{item['kind']} {item['metadata']['name']}": json.dumps(item, indent=1)
        for item in items["items"]
        if "ownerReferences" not in item["metadata"]
    }


def _lines(name: str) -> Iterator[str]:
    return (line for line in (HERE / "lines" / f"{name}.txt").read_text().splitlines() if not line.startswith("#"))


def _play(name: str, directory: Path, clusters: Sequence[Side], tally: Tally) -> None:
    """clusters: kubectl's and knarr's, or one for both."""
    real = Shell(directory / name / KUBECTL, program("kubectl"), clusters[0], name)
    own = Shell(directory / name / KNARR, Path(sys.executable).with_name("knarr"), clusters[-1], name)
    kubeconfigs = [real.kubeconfig, own.kubeconfig][: len(clusters)]
    for line in (f"! kubectl create namespace {name} && kubectl wait --for=create sa/default", *_lines(name)):
        if line.startswith("!"):
            for kubeconfig in kubeconfigs:
                real.prepare(line[1:], kubeconfig)
        elif READS.search(line) and not WRITES.search(line):
            tally.add_line(line, *_read_with_both(line, real, own))
        else:
            tally.add_line(line, real.run(line), own.run(line))
    if name not in (CONTAINERS, "config"):
        tally.add_objects(_stored_objects(real, real.kubeconfig), _stored_objects(real, own.kubeconfig))


def measure(directory: Path) -> list[Figure]:
    for name in ("kubectl", "kustomize"):
        program(name)
    return isolated(measure_here, directory)


def measure_here(directory: Path, names: Sequence[str] = ()) -> list[Figure]:
    names = names or [CONTAINERS, *sorted({path.stem for path in (HERE / "lines").iterdir()} - {CONTAINERS})]
    if CONTAINERS in names:
        require_containers()
    tally = Tally()
    for name in names:
        with ExitStack() as stack:
            clusters = [Knarr(directory / f"{name}-{number}") for number in range(1 if name == CONTAINERS else 2)]
            for number, cluster in enumerate(clusters):
                cluster.address = f"127.0.28.{number + 1}"
                stack.enter_context(cluster.running(node=name == CONTAINERS))
            _play(name, directory, clusters, tally)
    return tally.figures()


if __name__ == "__main__":
    exit_on_sigterm()
    with tempfile.TemporaryDirectory(prefix="knarr-bench-") as temporary:
        print(report.table(measure_here(Path(temporary), sys.argv[1:])))
