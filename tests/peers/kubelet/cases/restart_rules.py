"""Restart policies of single containers, and rules by exit code."""

from collections.abc import Iterator
from typing import Any

from tests.peers.kubelet.cases.base import SERVE, Case, Step, case, container, init, sidecar
from tests.peers.kubelet.cases.lifecycle import FAIL_ONCE, NEVER, ON_FAILURE, PATIENT, note, probe, serving, shell

RESTARTED = "restarts:1 ready"
EXIT_ON_REQUEST = "[ -e /host/go ] || { until [ -e /host/go ]; do sleep 1; done; exit 3; }"


def _rule(action: str, operator: str, *codes: int) -> dict[str, Any]:
    return {"restartPolicyRules": [{"action": action, "exitCodes": {"operator": operator, "values": list(codes)}}]}


def cases() -> Iterator[Case]:
    second_runs, restart = f"{FAIL_ONCE}; {SERVE}", NEVER | _rule("Restart", "In", 3)
    yield case("rule-matches", container(script=second_runs, **restart), **NEVER, until=RESTARTED)
    yield case("rule-misses", container(script="exit 4", **restart), until="ended")
    other_codes = container(script=second_runs, **NEVER, **_rule("Restart", "NotIn", 4))
    yield case("rule-not-in", other_codes, **NEVER, until=RESTARTED)
    yield case("rule-always", container(script=second_runs, restartPolicy="Always"), **NEVER, until=RESTARTED)
    yield case("rule-on-failure", container(script="exit 0", **ON_FAILURE), until="ended")
    yield case("rule-one-never", container("z", "exit 1", **NEVER), container("a"), until="terminated:z running:a")
    yield case("rule-init-never", initContainers=[container("init", "exit 2", **NEVER)], until="ended")
    yield case("rule-init-retried", initContainers=[container("init", FAIL_ONCE, **restart)], **NEVER)
    sick = probe(shell("! rm /host/sick 2>/dev/null"))
    probed = container(script=serving("main"), livenessProbe=sick, restartPolicy="Always")
    yield case("rule-liveness", probed, **NEVER, **PATIENT, then=(Step(RESTARTED, "touch", "sick"),))
    yield case("rule-sandbox-lost", container(**ON_FAILURE), then=(Step(RESTARTED, "kill-sandbox"),))
    yield from _whole_pod()


def _whole_pod() -> Iterator[Case]:
    def go(restarts: int) -> dict[str, Any]:
        return {"then": (Step(f"restarts:{restarts} ready", "touch", "go"),), **NEVER, **PATIENT}

    rule, script = _rule("RestartAllContainers", "In", 3), f"{EXIT_ON_REQUEST}; {SERVE}"
    first = container("init", note("init"))
    hooked = container("b", serving("b"), lifecycle={"preStop": shell(note("hook"))})
    source = container(script=script, **NEVER, **rule)
    yield case("rule-all", source, hooked, initContainers=[first, sidecar()], **go(4))
    yield case("rule-all-by-sidecar", initContainers=[sidecar(script=script, **rule)], **go(2))
    inits = [init(), container("second", EXIT_ON_REQUEST, **NEVER, **rule)]
    yield case("rule-all-by-init", initContainers=inits, until="running:second", **go(2))
    killed = sidecar(**_rule("RestartAllContainers", "NotIn", 0))
    yield case("rule-all-finished", container(script="exit 0"), initContainers=[killed], **NEVER, until="ended")
