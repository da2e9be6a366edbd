"""Runs other projects' test suites against knarr. A suite with failures then runs against Kubernetes: every test that
passes there must pass here. The output of each suite is kept in .cache/suites/logs."""

import argparse
import json
import subprocess
import sys
from pathlib import Path

from tests.peers.suites.clusters import environment_for
from tests.peers.suites.go_suites import CACHE, CONTROLLER_RUNTIME, GoSuite
from tests.peers.suites.python_suites import PythonSuite
from tests.support.peer import CONTROL_PLANE, KUBELET, PROXY
from tests.support.processes import exit_on_sigterm
from tests.support.programs import KNARR, KUBERNETES, program

# All of controller-runtime's Ginkgo suites that start etcd or an API server.
PACKAGES = (
    "builder cache client cluster controller controller/controllerutil envtest handler internal/controller "
    "internal/recorder internal/testing/controlplane manager manager/internal/integration metrics/filters reconcile "
    "source webhook"
)
FLUX = "github.com/fluxcd/pkg/ssa@v0.78.0"
SUITES: dict[str, GoSuite | PythonSuite] = {
    **{
        f"controller-runtime-{name.replace('/', '-')}": GoSuite(CONTROLLER_RUNTIME, f"pkg/{name}")
        for name in PACKAGES.split()
    },
    # The skipped tests download an old kube-apiserver, whatever KUBEBUILDER_ASSETS says.
    "controller-runtime-client-apiutil": GoSuite(
        CONTROLLER_RUNTIME, "pkg/client/apiutil", uses_ginkgo=False, skipped="/aggregatedDiscovery=false"
    ),
    "metallb": GoSuite("go.universe.tf/metallb@v0.16.2", "internal/k8s/controllers", is_operator=True),
    "frr-k8s": GoSuite("github.com/metallb/frr-k8s@v0.0.27", "internal/controller", is_operator=True),
    # In the skipped test, a poll and the timeout fall due together. It fails if the poll runs first, on any server.
    "flux-ssa": GoSuite(FLUX, ".", uses_ginkgo=False, skipped="TestWaitForSet_JobWithTTL/NotFound_Job_without_TTL"),
    "flux-jsondiff": GoSuite(FLUX, "jsondiff", uses_ginkgo=False),
    "python-client": PythonSuite("kubernetes", ("kubernetes/dynamic", "kubernetes/aio/dynamic")),
    "kr8s": PythonSuite("kr8s", ("kr8s/tests",)),
}
# These reproduce a bug of Kubernetes, and require that a valid apply fails. See docs/reference/differences.md.
KEPT_DIFFERENCES = (
    "TestApply_MigrateAPIVersion",
    "TestApplyAll_MigrateAPIVersion",
    "TestApply_MigrateAPIVersion_RealWorldExternalSecrets",
)


def _log(name: str, side: str) -> Path:
    return CACHE / "logs" / f"{name}-{side}.log"


def _run_here(name: str, side: str) -> None:
    suite, log = SUITES[name], _log(name, side)
    with environment_for(side, isinstance(suite, GoSuite)) as environment:
        log.with_suffix(".results").write_text(json.dumps(suite.run(environment, log)))


def _run_offline(name: str, side: str) -> dict[str, bool]:
    subprocess.run(["unshare", "--net", sys.executable, "-m", __spec__.name, name, "--inside", side], check=True)
    return json.loads(_log(name, side).with_suffix(".results").read_bytes())


def check(name: str, always_compare: bool) -> bool:
    SUITES[name].prepare()
    ours = _run_offline(name, KNARR)
    print(f"{name}: {sum(ours.values())} of {len(ours)} pass", flush=True)
    if all(ours.values()) and not always_compare:
        return bool(ours)
    for each in (*CONTROL_PLANE, KUBELET, PROXY, "kubectl"):
        program(each)  # while there is a network
    theirs = _run_offline(name, KUBERNETES)
    faults = [test for test in ours | theirs if not ours.get(test) and theirs.get(test, True)]
    print(f"  on Kubernetes: {sum(theirs.values())} of {len(theirs)}", flush=True)
    for test in faults:
        print(f"  {'a documented difference' if test in KEPT_DIFFERENCES else 'fails only on knarr'}: {test}")
    return any(ours.values()) and set(faults) <= set(KEPT_DIFFERENCES)


def main() -> int:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh suites", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=f"of {', '.join(SUITES)}; the default is all")
    parser.add_argument("--compare", action="store_true", help="run on Kubernetes even if all tests pass on knarr")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.suites) - set(SUITES):
        parser.error(f"unknown suite {min(unknown)}")
    exit_on_sigterm()
    (CACHE / "logs").mkdir(parents=True, exist_ok=True)
    if options.inside:
        _run_here(options.suites[0], options.inside)
        return 0
    failed = [name for name in options.suites or SUITES if not check(name, options.compare)]
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
