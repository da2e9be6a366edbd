"""Plays one case at a time on a control plane: builds the cluster, makes the change, and removes everything."""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from copy import deepcopy
from datetime import UTC, datetime
from pathlib import Path

from knarr.client.errors import Forbidden, NotFound
from knarr.kits.text.timestamps import format_time

from tests.manual.plan.changes import Case
from tests.manual.plan.clusters import WORKLOAD_KINDS, Object, name_of
from tests.manual.plan.control_plane import ControlPlane, control_plane
from tests.manual.plan.observer import Observer, Outcome
from tests.manual.plan.stand_ins import LEASES, StandIns
from tests.manual.plan.view import RESOURCES, View, condition, is_active, is_deleted, is_true, lacks_pods, workload_of
from tests.support.polling import DEADLINE_SECONDS, until
from tests.support.programs import program

TICK_SECONDS = 0.05
STEP_SECONDS = 0.25
"""Pods start and stop only after such a pause, because containers are slower than controllers."""
REST_SECONDS = 2.5
"""The Job controller, the binder's resync, the node monitor and the scheduler's back-off each wait up to a second."""
QUOTA_REST_SECONDS = 4.5  # a terminating pod counts for its grace period, and until the quota's next resync
DRAIN_REST_SECONDS = 7.0  # kubectl repeats a refused eviction after five seconds
JOB_REST_SECONDS = 13.0  # a Job replaces a failed pod after ten
POD_OWNERS = ("ReplicaSet", "StatefulSet", "DaemonSet", "Job")
# The OpenAPI documents would cost more than all else, and a deletion may never end.
KUBECTL_FLAGS = {"apply": ("--validate=false", "--openapi-patch=false"), "delete": ("--wait=false",)}
UNREACHABLE = "node.kubernetes.io/unreachable"


class Stage:
    def __init__(self, plane: ControlPlane) -> None:
        self.plane = plane
        self.view = View()
        self.stand_ins = StandIns(plane.http, self.view)
        self._http = plane.http
        self._command: asyncio.subprocess.Process | None = None

    async def build(self, case: Case) -> None:
        """Workloads come one after another, so that most runs of a case place their pods alike."""
        namespace = case.cluster.namespace
        await self._http.create(RESOURCES["Namespace"], {"metadata": {"name": namespace}})
        await until(lambda: self.view.get("ServiceAccount", "default"))
        for item in deepcopy(case.cluster.objects):
            item["metadata"]["annotations"] = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps(item)}
            if item["kind"] in WORKLOAD_KINDS:
                await until(lambda: "not-ready" not in str([node["spec"] for node in self.view.all("Node")]))
            body = _with_heartbeat(item) if item["kind"] == "Node" else item
            await self._http.create(RESOURCES[item["kind"]], body, namespace)
            if item["kind"] in WORKLOAD_KINDS:
                await self._settle(STEP_SECONDS)
        await self._settle(REST_SECONDS)

    async def plan(self, case: Case) -> tuple[Outcome, str]:
        """Also returns what the command printed."""
        knarr = Path(sys.executable).with_name("knarr")
        flags = (f"--kubeconfig={self.plane.planner_kubeconfig}", "-o", "json")
        process = await _spawn(knarr, "plan", *self._arguments(case), *flags)
        output, errors = await process.communicate()
        assert not self.plane.planner_writes(), f"the plan wrote: {self.plane.planner_writes()}"
        assert b"Traceback" not in errors, errors.decode()
        if process.returncode == 1:
            return Outcome(is_refused=True), errors.decode()
        report = json.loads(output)
        code = 2 if report["harms"] else 3 if report["unknowns"] else 0
        assert process.returncode == code, f"the plan's exit code is {process.returncode}"
        return Outcome.of_plan(report), output.decode()

    async def change(self, case: Case) -> Outcome:
        observer = Observer(self.view, case.change)
        self.view.on_change = observer.notice
        self.stand_ins.jobs_finish = False
        if case.change.verb == "lose":
            self.stand_ins.lost = case.change.nodes
        else:
            flags = [f"--kubeconfig={self.plane.peer.kubeconfig}", f"--cache-dir={self.plane.folder / 'cache'}"]
            flags += KUBECTL_FLAGS.get(case.change.verb, ())
            self._command = await _spawn(program("kubectl"), *self._arguments(case), *flags)
            if case.change.verb == "drain":
                await until(lambda: any(node["spec"].get("unschedulable") for node in self.view.all("Node")))
            else:
                await self._command.wait()
        await self._settle(REST_SECONDS)
        while await self._retry_refused_pods():
            await self._settle(REST_SECONDS)
        if self.stand_ins.lost and (daemon_sets := self.view.all("DaemonSet")):
            # A DaemonSet goes on counting a lost node if the node is tainted after its pod has become unready.
            await self._wake_controllers(daemon_sets)
        if self._command and self._command.returncode:
            errors = (await self._command.communicate())[1].decode()
            assert "is invalid" in errors or "cannot delete" in errors, f"kubectl failed: {errors}"
            return Outcome(is_refused=True)
        return observer.outcome(await self._refusals())

    async def clear(self, case: Case) -> None:
        """Deletes the objects itself, because the namespace controller takes many seconds."""
        self.view.on_change = lambda kind: None
        if self._command and self._command.returncode is None:
            self._command.kill()
            await self._command.wait()
        self._command = None
        name, namespaces = case.cluster.namespace, RESOURCES["Namespace"]
        with suppress(NotFound):
            await self._http.delete(namespaces, name)

        async def is_empty() -> bool:
            kinds = [kind for kind, objects in self.view.objects.items() if objects and kind != "Namespace"]
            for kind in kinds:
                await self._http.request("DELETE", RESOURCES[kind].path(name), params={"gracePeriodSeconds": "0"})
            return not kinds

        await until(is_empty, step=STEP_SECONDS)
        await self._http.request("DELETE", LEASES.path("kube-node-lease"))
        with suppress(NotFound):
            finalized = await self._http.get(namespaces, name) | {"spec": {}}
            del finalized["metadata"]["resourceVersion"]
            await self._http.update(namespaces, name, finalized, subresource="finalize")
        await until(lambda: not self.view.all("Namespace"))
        self.view.last_states.clear()
        self.stand_ins.lost = set()
        self.stand_ins.jobs_finish = True

    def _arguments(self, case: Case) -> list[str]:
        arguments = [*case.change.words, f"--namespace={case.cluster.namespace}"]
        if case.change.objects:
            file = self.plane.folder / "change.json"
            file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": case.change.objects}))
            arguments += ["-f", str(file)]
        return arguments

    async def _settle(self, seconds: float) -> None:
        """Lets the stand-ins work in each pause, until nothing has changed for so long and nothing is expected."""
        deadline = time.monotonic() + DEADLINE_SECONDS
        seen, quiet = self.view.changes, 0.0
        while True:
            await self._pause()
            quiet = quiet + STEP_SECONDS if seen == self.view.changes else STEP_SECONDS
            seen = self.view.changes
            expected = "the stand-ins" if await self.stand_ins.work() else self._expected()
            if expected:
                quiet = 0.0
            elif quiet >= (self._longest_timer() if seconds == REST_SECONDS else seconds):
                return
            assert time.monotonic() < deadline, f"no rest: waiting for {expected or 'a pause'}"

    async def _pause(self) -> None:
        """Counts ticks, so a time in which the machine stood still does not count."""
        ticks = 0
        while ticks * TICK_SECONDS < STEP_SECONDS or self.plane.is_busy():
            before = self.view.changes
            await asyncio.sleep(TICK_SECONDS)
            ticks = ticks + 1 if before == self.view.changes else 0

    def _longest_timer(self) -> float:
        if any(lacks_pods(self.view, job) for job in self.view.all("Job")):
            return JOB_REST_SECONDS
        if self._command and self._command.returncode is None:
            return DRAIN_REST_SECONDS
        if self.stand_ins.lost and self.view.all("ResourceQuota"):
            return QUOTA_REST_SECONDS
        return REST_SECONDS

    def _expected(self) -> str:
        """What Kubernetes has yet to do, or ""."""
        for node in self.view.all("Node"):
            is_lost = name_of(node) in self.stand_ins.lost
            assert is_lost or is_true(node, "Ready"), "the machine is too busy: a node's heartbeats came late"
            if is_lost and is_true(node, "Ready"):
                return f"the loss of {name_of(node)}"
        for pod in filter(is_active, self.view.all("Pod")):
            spec = pod["spec"]
            if "nodeName" not in spec and not condition(pod, "PodScheduled"):
                return f"the scheduling of {name_of(pod)}"
            stays = any(
                each.get("key") == UNREACHABLE and "tolerationSeconds" not in each for each in spec["tolerations"]
            )
            if spec.get("nodeName") in self.stand_ins.lost and not stays:
                return f"the eviction of {name_of(pod)}"
        for item in self.view.all("Deployment", "ReplicaSet", "StatefulSet", "PodDisruptionBudget"):
            if not item["status"].get("observedGeneration") and not self.view.all("ResourceQuota"):
                return f"the controller of {name_of(item)}"
        return "the namespace's deletion" if any(map(is_deleted, self.view.all("Namespace"))) else ""

    async def _retry_refused_pods(self) -> bool:
        """A controller that a quota refused tries again after a back-off of up to minutes, or when its object changes.
        Returns whether that gave a new pod."""
        owners = [each for each in self.view.all(*POD_OWNERS) if lacks_pods(self.view, each)]
        if not owners or not self.view.all("ResourceQuota"):
            return False
        before = set(self.view.last_states)
        await self._wake_controllers(owners)
        return set(self.view.last_states) != before

    async def _wake_controllers(self, owners: Iterable[Object]) -> None:
        for owner in owners:
            patch = {"metadata": {"annotations": {"retry": str(self.view.changes)}}}
            await self._http.patch(RESOURCES[owner["kind"]], name_of(owner), patch, owner["metadata"]["namespace"])
        await self._settle(REST_SECONDS)

    async def _refusals(self) -> dict[str, str]:
        """Asks the server, by a dry run, why a workload that should create a pod has not done so."""
        refusals = {}
        for owner in self.view.all(*POD_OWNERS):
            template = owner["spec"]["template"]
            if self._should_create_pod(owner):
                pod = {"metadata": {"name": "next"}, "spec": {**template["spec"], "volumes": []}}
                path = RESOURCES["Pod"].path(owner["metadata"]["namespace"])
                try:
                    await self._http.call("POST", path, {"dryRun": "All"}, pod)
                except Forbidden as error:
                    refusals[workload_of(template)] = error.message
        return refusals

    def _should_create_pod(self, owner: Object) -> bool:
        name, spec, status = name_of(owner), owner["spec"], owner["status"]
        pods = [pod for pod in self.view.all("Pod") if workload_of(pod) == name]
        all_ready = all(is_true(pod, "Ready") for pod in pods)
        if owner["kind"] == "StatefulSet":
            return len(pods) < spec["replicas"] and (all_ready or spec["podManagementPolicy"] == "Parallel")
        if owner["kind"] == "DaemonSet" and spec["updateStrategy"].get("rollingUpdate", {}).get("maxSurge"):
            generation = owner["metadata"]["annotations"]["deprecated.daemonset.template.generation"]
            is_outdated = any(pod["metadata"]["labels"]["pod-template-generation"] != generation for pod in pods)
            if is_outdated and all_ready and status["desiredNumberScheduled"]:
                return True
        return lacks_pods(self.view, owner)


def _with_heartbeat(node: Object) -> Object:
    """kube-controller-manager remembers deleted nodes by name. Without a new time, a node that was lost in the last run
    of a case would be lost at once in the next."""
    heartbeat = {"lastHeartbeatTime": format_time(datetime.now(UTC))}
    conditions = [each | heartbeat for each in node["status"]["conditions"]]
    return node | {"status": node["status"] | {"conditions": conditions}}


async def _spawn(*command: str | Path) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )


@asynccontextmanager
async def stage(folder: Path) -> AsyncIterator[Stage]:
    async with control_plane(folder) as plane, asyncio.TaskGroup() as group:
        made = Stage(plane)
        tasks = [group.create_task(made.view.watch(plane.http, kind)) for kind in RESOURCES]
        tasks.append(group.create_task(made.stand_ins.send_heartbeats()))
        try:
            yield made
        finally:
            for task in tasks:
                task.cancel()
