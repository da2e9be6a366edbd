"""Decides by restart policies and rules whether a container, or the whole pod, runs again. Pure.

A rule with the action RestartAllContainers restarts the pod in its sandbox:

    exit matches --> all runs are recorded as superseded --> those that run are killed --> init containers start

Superseded runs count as if they had never happened, except for restart counts, back-offs and logs. The record is on
disk before the first kill, so an agent that restarts at any point finds either the exit or the record.

Source: Kubernetes, pkg/api/v1/pod/util.go (ContainerShouldRestart), pkg/kubelet/container/helpers.go.
"""

from typing import TYPE_CHECKING

from knarr.kits.objects import is_terminating

from ..runtime import Container, ContainerState
from .observed import ObservedState
from .resources import init_and_main_containers, is_sidecar

if TYPE_CHECKING:
    from . import v1

OOM_KILLED = "OOMKilled"
RESTART_ALL = "RestartAllContainers"


def restart_policy(pod: v1.Pod, container: v1.Container) -> str:
    return str(container.get("restartPolicy") or pod["spec"].get("restartPolicy", "Always"))


def _rule_action(container: v1.Container, exit_code: int) -> str:
    """Return the action of the first rule that matches, or ""."""
    for rule in container.get("restartPolicyRules") or ():
        codes = rule.get("exitCodes") or {}
        if codes.get("operator") == ("In" if exit_code in (codes.get("values") or ()) else "NotIn"):
            return str(rule["action"])
    return ""


def restarts_after(pod: v1.Pod, container: v1.Container, exit_code: int, failed: bool = False) -> bool:
    """Whether the container runs again after this exit. With `failed`, even the code 0 counts as a failure."""
    policy = restart_policy(pod, container)
    by_policy = policy == "Always" or (policy == "OnFailure" and (failed or exit_code != 0))
    return by_policy or bool(_rule_action(container, exit_code))


def should_restart(pod: v1.Pod, container: v1.Container, current: Container | None) -> bool:
    """Whether a stopped container should be started (again)."""
    if is_terminating(pod):
        return False
    if current is None or current.state in (ContainerState.CREATED, ContainerState.UNKNOWN):
        return True
    return current.state is ContainerState.EXITED and restarts_after(pod, container, current.exit_code)


def runs_once(pod: v1.Pod) -> bool:
    """Whether the spec lets each main container run at most once."""
    return (
        pod["spec"].get("restartPolicy") == "Never"
        and all(
            restart_policy(pod, c) == "Never" and not c.get("restartPolicyRules") for c in pod["spec"]["containers"]
        )
        and not can_restart_all(pod)
    )


def has_init_failed(pod: v1.Pod, name: str, observed: ObservedState) -> bool:
    """Whether an exited init container has failed. An OOM kill is a failure even with exit code 0, unless the runtime
    reported it only after the next container had started."""
    current = observed.current(name)
    if current is None or current.reason != OOM_KILLED or current.exit_code != 0:
        return current is not None and current.exit_code != 0
    names = [each["name"] for each in init_and_main_containers(pod)]
    later = (observed.current(each) for each in names[names.index(name) + 1 :])
    return not any(each is not None and each.sandbox_id == current.sandbox_id for each in later)


def init_failed_permanently(pod: v1.Pod, observed: ObservedState) -> bool:
    return any(
        _has_exited_for_good(pod, container, observed, failed=True)
        and has_init_failed(pod, container["name"], observed)
        for container in pod["spec"].get("initContainers") or ()
        if not is_sidecar(container)
    )


def _has_exited_for_good(pod: v1.Pod, container: v1.Container, observed: ObservedState, failed: bool = False) -> bool:
    code = _own_exit_code(container["name"], observed)
    return code is not None and not restarts_after(pod, container, code, failed)


def _own_exit_code(name: str, observed: ObservedState) -> int | None:
    """The container's exit code. None if it has not exited, or if the node killed it in order to restart it."""
    current = observed.current(name)
    if current is None or current.state is not ContainerState.EXITED or name in observed.restarting:
        return None
    return current.exit_code


def can_restart_all(pod: v1.Pod) -> bool:
    rules = (rule for each in init_and_main_containers(pod) for rule in each.get("restartPolicyRules") or ())
    return any(rule["action"] == RESTART_ALL for rule in rules)


def must_restart_all(pod: v1.Pod, observed: ObservedState) -> bool:
    """Whether a container's exit requires a restart of the whole pod, and that restart has not begun yet."""
    with_rules = (each for each in init_and_main_containers(pod) if each.get("restartPolicyRules"))
    exits = ((each, _own_exit_code(each["name"], observed)) for each in with_rules)
    if not any(code is not None and _rule_action(each, code) == RESTART_ALL for each, code in exits):
        return False
    # The node stops the sidecars of a finished pod. Their exit codes must not revive it.
    is_done = all(_has_exited_for_good(pod, each, observed) for each in pod["spec"]["containers"])
    return not is_done and not init_failed_permanently(pod, observed)
