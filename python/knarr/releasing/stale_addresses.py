"""Restarts the programs that still use a pod's old address after a release or a rollback has replaced the pod.

A Compose service's name resolves to its pods' own addresses. A proxy such as nginx looks the name up only at startup.
The stale address shows only when the old pod has stopped, which may be half a minute after the switch.
"""

import time
from collections.abc import Iterable, Sequence
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.conventions.release_gate import DRAIN_SECONDS_MAX, Check, gate_annotation
from knarr.kits.objects import Object, annotations_of, at
from knarr.releasing.change import Change, Options
from knarr.releasing.probes import Probes
from knarr.releasing.rollouts import container_statuses, read_rollout, resource_of
from knarr.releasing.switching import Switching
from knarr.releasing.trials import Trial
from knarr.releasing.writes import RESTARTED_AT, new_restart_time

_SLACK_SECONDS: Final = 15.0
_NO_UPSTREAM: Final = (0, 502, 503, 504)  # 0: the proxy still waits for the old address.


def _status(trial: Trial) -> int:
    return trial.inside.status or trial.outside.status


def without_paths(checks: Iterable[Check]) -> list[Check]:
    """Reduce the checks to plain port checks, for the gate of a client that is only restarted.

    If the gate held the new pod back for a bad HTTP status, the old pod would stay, and keep using the stale address.
    """
    return list(dict.fromkeys(Check(each.port) for each in checks))


class StaleAddresses:
    """Restarts the clients that may have a stale address, each at most once. The methods raise Fault and ApiError."""

    def __init__(
        self, http: HttpClient, change: Change, options: Options, switching: Switching, probes: Probes
    ) -> None:
        self._http = http
        self._change = change
        self._options = options
        self._switching = switching
        self._probes = probes
        self._replaced: list[Object] = []
        self._clients: list[Object] = []
        self._suspects: list[Object] = []
        self._since = 0.0

    def begin(self, replaced: Sequence[Object], restart_time: str, fresh: Iterable[ObjectRef] = ()) -> None:
        """Restart the clients that are known to cache the addresses of the `replaced` workloads.

        Call this once those workloads have their new pods.
        restart_time: an earlier run may have restarted a client with this time. That client keeps its pods.
        fresh: the workloads that need no restart, because they were started after their servers.
        """
        self._clients = self._change.clients() if replaced else []
        left_out = set(fresh)
        stale = [each for each in self._clients if ref_of(each) not in left_out]
        self._suspects = [each for each in stale if self._is_suspect(each, replaced)]
        self._restart_in_order(replaced, stale, restart_time)

    def _is_suspect(self, client: Object, replaced: Sequence[Object]) -> bool:
        """Whether a client may have kept a replaced pod's address.

        Only HTTP servers count, because a trial cannot see the fault in other programs.
        """
        servers = (each for each in replaced if ref_of(each) != ref_of(client) and self._probes.trials_before(each))
        return any(map(_status, self._probes.trials_before(client))) and any(servers)

    def _restart_in_order(self, replaced: Sequence[Object], clients: Sequence[Object], restart_time: str) -> None:
        """Restart clients in order. A restart changes an address too, so a proxy restarts after any proxy behind it."""
        self._since = time.monotonic()
        self._replaced += [each for each in replaced if self._probes.trials_before(each)]
        known = [each for each in clients if self._change.must_follow(each, replaced)]
        if not known:
            return
        first = [each for each in known if not self._change.must_follow(each, known)] or known
        for each in first:
            self._options.say(f"restarting {self._change.title(ref_of(each))}, so that it finds the new containers")
        self._restart(first, restart_time)
        self._restart_in_order([*replaced, *first], [each for each in clients if each not in first], restart_time)

    @property
    def old_pod_may_hide_fault(self) -> bool:
        """Whether an old pod that still runs may be the only reason that an entrance answers."""
        for workload in self._replaced if self._suspects else ():
            rollout = read_rollout(self._http, ref_of(workload))
            for pod in rollout.stopping_pods if rollout else ():
                seconds = DRAIN_SECONDS_MAX + pod["spec"].get("terminationGracePeriodSeconds", 0) + _SLACK_SECONDS
                # Stop waiting for an overdue pod, because its node may be down.
                is_overdue = time.monotonic() - self._since > seconds
                if not is_overdue and any(at(each, "state", "running") for each in container_statuses(pod)):
                    return True
        return False

    def repair(self, trials: Sequence[Trial], *, only_gateways: bool) -> bool:
        """Restart each client behind these failing entrances if it may have a stale address.

        Returns whether any client was restarted.

        only_gateways: skip the entrances that answer with an error of their own, which a new version may have caused.
        """
        trials = [each for each in trials if each.is_open and (_status(each) in _NO_UPSTREAM or not only_gateways)]
        found = [each for each in self._suspects if any(self._probes.reaches(x, each) for x in trials)]
        if not found:
            return False
        for each in found:
            self._options.warn(self._change.restart_warning(each))
        restart_time = new_restart_time()
        self._restart(found, restart_time)
        self._restart_in_order(found, [each for each in self._clients if each not in found], restart_time)
        self._probes.forget_faults()
        return True

    def _restart(self, workloads: Sequence[Object], restart_time: str) -> None:
        self._suspects = [each for each in self._suspects if each not in workloads]
        for workload in workloads:
            ref = ref_of(workload)
            resource = resource_of(ref)
            template = finish(self._http.get(resource, ref.name, ref.namespace))["spec"]["template"]
            template["metadata"]["annotations"] = annotations_of(template) | {RESTARTED_AT: restart_time}
            gate = gate_annotation(template, without_paths(self._probes.gate_for(workload)))
            patch = {"metadata": {"annotations": gate}, "spec": {"template": {"metadata": template["metadata"]}}}
            self._switching.sleep(0)
            finish(self._http.patch(resource, ref.name, patch, ref.namespace))
            self._switching.follow(ref)
        self._switching.wait_for(list(map(ref_of, workloads)))
