"""The steps of a plan: copy the cluster, let the copy settle, run the command, and let it settle again."""

from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import asdict
from functools import partial
from typing import Final

from knarr.client import resources
from knarr.client.http import HttpClient
from knarr.client.wire import Wire, finish
from knarr.kits.objects import labels_of
from knarr.kits.text.wording import format_names
from knarr.planning.child import Child, resource_fields
from knarr.planning.deadlines import deadline_harms
from knarr.planning.dry_runs import DryRuns
from knarr.planning.errors import CommandStuck, NamespaceNotCopied, PlanError
from knarr.planning.guard import read_only
from knarr.planning.mirror import Mirror
from knarr.planning.pod_data import EndedPod, judge_ended_pods
from knarr.planning.report import Harm, PlanReport, Unknown, WorkloadChange
from knarr.planning.report_text import STANDING_ASSUMPTIONS
from knarr.planning.snapshot import Snapshot
from knarr.planning.sockets import read_sockets
from knarr.planning.unknowns import find_unknowns
from knarr.planning.unknowns.census import Census
from knarr.planning.unknowns.change import Change
from knarr.planning.unknowns.operators import split_budgets
from knarr.volumes.bin_forecast import bin_problems

_MASTER: Final = "node-role.kubernetes.io/control-plane"


class Rehearsal:
    """An idle copy of a cluster, on which a command makes its change. `client` is a blocking client for the copy."""

    def __init__(self, real: HttpClient, namespaces: Iterable[str], child: Child) -> None:
        self.real = real  # a read-only client
        self.harms: list[Harm] = []  # the harms that only the command can see
        self.unknowns: list[Unknown] = []  # the unknowns that only the command can see
        self._child = child
        self._snapshot = snapshot = Snapshot(real, namespaces)
        self._dry_runs = DryRuns(real)
        self.assumptions = list(STANDING_ASSUMPTIONS)
        self._census = Census()
        child.admit = self._dry_runs.admit
        child.read_sockets = partial(read_sockets, real)
        child.call("open", service_range=snapshot.service_range, coverage=asdict(snapshot.coverage))
        for resource, objects in snapshot.batches():
            if objects:
                self._census.note(resource, objects)
                child.call("load", resource=resource_fields(resource), objects=objects)
        child.call(
            "start",
            coverage=asdict(snapshot.coverage),
            owner_kinds=list(map(resource_fields, snapshot.owner_kinds)),
            scheduler_names=sorted(snapshot.scheduler_names),
            is_knarr=snapshot.is_knarr,
        )
        self.mirror = Mirror(real, snapshot, child, self._dry_runs)
        self.client = real.blocking()
        self.client.wire = self.mirror
        if others := snapshot.scheduler_names - {"default-scheduler"}:
            self.assumptions.append(f"the scheduler {format_names(sorted(others))} works like the default one")

    def lose(self, nodes: Iterable[str]) -> None:
        """Make nodes stop responding for good. Raises ApiError, PlanError."""
        if not self._snapshot.coverage.has(resources.NODES):
            raise PlanError("this plan must list the nodes, which you may not do")
        for name in nodes:
            node = finish(self.client.get(resources.NODES, name))
            is_master = self._snapshot.is_knarr and _MASTER in labels_of(node)
            if is_master and not self._snapshot.coverage.has(resources.CONFIG_MAPS, "kube-system"):
                message = "the configmaps of kube-system could not be read, so it is open whether it makes backups"
                self.unknowns.append(Unknown(type="not-read", kind="Node", namespace="", name=name, message=message))
            self._child.call("lose", node=name)
        self.assumptions.append("the control plane keeps working")

    def complete_jobs(self, namespace: str, names: list[str]) -> None:
        """Let the pods of these Jobs succeed. Other pods run for ever."""
        self._child.call("complete_jobs", namespace=namespace, names=names)

    def report(self, change: str, stuck: CommandStuck | None) -> PlanReport:
        problems = finish(bin_problems(self.real, self._child.call("deleted_volumes")))
        found = self._child.call(
            "finish",
            blocked_pods=sorted(self.mirror.blocked_pods) if stuck else [],
            bin_problems={name: str(problem) for name, problem in problems.items()},
        )
        ended = [EndedPod(*each) for each in found["ended_pods"]]
        lost_data, doubts = judge_ended_pods(self.real, ended, is_knarr=self._snapshot.is_knarr)
        self.unknowns += doubts
        harms = self.harms + lost_data + [Harm(**each) for each in found["harms"]]
        harms += deadline_harms(self.mirror.writes)
        if stuck and not any(each.type == "budget" for each in harms):
            message = f"the command does not finish: {str(stuck) or 'what it waits for never happens'}"
            harms.append(Harm(type="stuck", kind="", namespace="", name="", message=message))
        harms, budgets = split_budgets(self._census, harms)
        workloads = [WorkloadChange(**each | {"reasons": tuple(each["reasons"])}) for each in found["workloads"]]
        known = [*self.unknowns, *budgets, *(Unknown(**each) for each in found["unknowns"])]
        unknowns = find_unknowns(self._change(workloads), known)
        assumptions = [*self.assumptions, *found["assumptions"]]
        if unasked := self._dry_runs.unasked:
            assumptions.append(
                f"webhooks and policies accept {format_names(sorted(unasked))} (no dry run was possible)"
            )
        return PlanReport(
            change=change,
            objects=tuple(self.mirror.changes),
            workloads=tuple(sorted(workloads)),
            harms=tuple(sorted(harms)),
            assumptions=tuple(assumptions),
            unknowns=tuple(sorted(unknowns)),
            unread=tuple(self._snapshot.coverage.unread()),
        )

    def _change(self, workloads: list[WorkloadChange]) -> Change:
        return Change(
            real=self.real,
            served=self._snapshot.served,
            coverage=self._snapshot.coverage,
            census=self._census,
            finalizers=self._snapshot.cleaner.dropped_finalizers,
            writes=self.mirror.writes,
            workloads=workloads,
        )


def rehearse(
    client: HttpClient,
    namespace: str,
    change: str,
    command: Callable[[Rehearsal], object],
    *,
    wire: Wire | None = None,
    on_child: Callable[[Child], object] = lambda child: None,
) -> PlanReport:
    """Run `command` on a copy of the client's cluster. Blocks. Raises PlanError, ApiError and the command's errors.

    `change` names the command in the report. `wire` is a blocking wire to the real cluster. If the user may read only
    some namespaces, only `namespace` is copied at first. Whenever the command uses another namespace, the rehearsal
    starts over with that namespace added.
    """
    real = read_only(client, wire)
    namespaces = {namespace}
    while True:
        with closing(Child()) as child:
            on_child(child)
            rehearsal = Rehearsal(real, namespaces, child)
            try:
                command(rehearsal)
            except NamespaceNotCopied as error:
                namespaces.add(error.namespace)
                continue
            except CommandStuck as stuck:
                return rehearsal.report(change, stuck)
            return rehearsal.report(change, None)
