"""The control plane of a plan's copy. Its methods are the calls that `knarr.planning` makes."""

import asyncio
import json
from collections.abc import Callable
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from knarr.apiserver import ApiServer, Options
from knarr.client import resources
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.protocol import Object, Resource
from knarr.client.wire import Blocking, finish
from knarr.cluster import assembly
from knarr.controllers import load
from knarr.controllers.runtime import RunConfig
from knarr.controllers.runtime.declare import Controller, Identity, Views, Watch
from knarr.controllers.runtime.main import serve
from knarr.controllers.runtime.plan import Plan
from knarr.conventions.rollouts import ROLLBACK_ON_FAILURE
from knarr.kits import clock
from knarr.kits.text.timestamps import format_time
from knarr.kits.text.wording import format_names
from knarr.plan_engine import explanations, harms
from knarr.plan_engine.addresses import taken_ports
from knarr.plan_engine.controllers import PodCreation, controller_names
from knarr.plan_engine.course import Course, top_owner
from knarr.plan_engine.entrance_harms import judge_entrances
from knarr.plan_engine.inventory import Inventory, gateway_kind, load_objects
from knarr.plan_engine.listening import Sockets, judge_probes
from knarr.plan_engine.records import Key, Ref, State
from knarr.plan_engine.steps import Steps
from knarr.plan_engine.workload_checks import WorkloadChecks
from knarr.plan_engine.workloads import Findings, assess_workloads, new_pending_pods
from knarr.planning.kinds import COPIED, Coverage
from knarr.planning.report import Harm, Unknown

#: The admission plugins that refuse a write if an object of this kind is missing, or is only a substitute.
_PLUGINS: Final = {
    "DeviceAdminAccess": resources.NAMESPACES,
    "NodeDeclaredFeatureValidator": resources.NODES,
    "PersistentVolumeClaimResize": resources.STORAGE_CLASSES,
    "PodResizeValidator": resources.NODES,
    "Priority": resources.PRIORITY_CLASSES,
    "RuntimeClass": resources.RUNTIME_CLASSES,
    "ServiceAccount": resources.SERVICE_ACCOUNTS,
}


def disabled_plugins(coverage: Coverage) -> list[str]:
    """The admission plugins to disable. They need objects that were not copied, so they would refuse valid writes."""
    return [
        plugin
        for plugin, resource in _PLUGINS.items()
        if not all(coverage.has(resource, each) for each in coverage.partial.get("pods", [""]))
    ]


def _has_contention(before: State, after: State) -> bool:
    """Whether the scheduler has placed some pods, and found no node for other new pods."""
    placed = {pod.uid for pod in before.pods.values() if pod.node}
    has_placed = any(pod.node and pod.uid not in placed for pod in after.pods.values())
    return has_placed and any(not after.pods[key].node for key in new_pending_pods(before, after))


class ControlPlane:
    """The control plane of a copy. Call `open`, `load` and `start` first, and `finish` last.

    The constructor's two callbacks query the real cluster.
    """

    def __init__(
        self, folder: Path, admit: Callable[[Object], Object], read_sockets: Callable[[str, str], Object]
    ) -> None:
        self._folder = folder
        self._admit = admit
        self._read_sockets = read_sockets
        self._gateway_kinds: list[Resource] = []
        self._config = assembly.create_certificates(folder)
        self._loop = assembly.JumpingLoop()
        self._stall_reasons: dict[Ref, str] = {}

    def open(self, service_range: str, coverage: Object) -> None:
        paths = self._config.paths
        self._options = Options(
            str(paths.store),
            str(paths.pki),
            "127.0.0.1",
            0,
            service_range,
            fsync=False,
            disabled_plugins=disabled_plugins(Coverage(**coverage)),
            schedules=False,
            bare=True,
        )
        self._server = ApiServer.open(self._options)

    def load(self, resource: list[Any], objects: list[Object]) -> None:
        load_objects(self._server, Resource(*resource), objects)
        if Resource(*resource) == resources.CUSTOM_RESOURCE_DEFINITIONS:
            self._gateway_kinds += filter(None, map(gateway_kind, objects))

    def start(self, coverage: Object, owner_kinds: list[list[Any]], scheduler_names: list[str], is_knarr: bool) -> None:
        """Start the controllers, and let them do what they would do without the change."""
        self._server.start(self._options)
        kubeconfig = self._config.paths.admin_kubeconfig
        assembly.write_kubeconfig(self._folder, self._server.port, kubeconfig)
        self._client = HttpClient(load_kubeconfig(kubeconfig), wire=Blocking())
        self._inventory = inventory = Inventory(self._server, self._gateway_kinds)
        inventory.refresh()
        self._creation = PodCreation(self._admit, inventory.state)
        self._start_controllers([*COPIED, *self._gateway_kinds, *(Resource(*each) for each in owner_kinds)], is_knarr)
        self._steps = Steps(inventory, Coverage(**coverage), self._creation, self._loop, scheduler_names)
        self._steps.settle()
        self._earlier_refusals = frozenset(self._creation.refusals)
        self._creation.begin_change()
        self._coverage = Coverage(**coverage)
        self._is_knarr = is_knarr
        self._checks = WorkloadChecks(inventory, self._coverage)
        self._first_revision = self._server.store.revision()
        self._course = Course(inventory.state)
        self._steps.on_moment = lambda: self._course.observe(inventory.state)
        self._steps.on_stall = self._explain_stalled_rollouts

    def _explain_stalled_rollouts(self) -> None:
        """Ask now why the stalled rollouts' pods wait, because a rollback will delete those pods."""
        state = self._inventory.state
        pending = new_pending_pods(self._course.before, state)
        waiting = {top_owner(state, owner): key for key in pending if (owner := state.pods[key].owner)}
        for ref, key in waiting.items():
            item = self._inventory.get(resources.DEPLOYMENTS, (ref.namespace, ref.name))
            if item and ROLLBACK_ON_FAILURE in item["metadata"].get("annotations", ()):
                self._stall_reasons[ref] = self._pending_reasons([key])[key]

    def _pending_reasons(self, pods: list[Key]) -> dict[Key, str]:
        return explanations.pending_reasons(self._inventory, self._client, pods, self._steps.kubelets.obstacles)

    def _start_controllers(self, copied: list[Resource], is_knarr: bool) -> None:
        started = self._loop.create_future()

        def report_start(views: Views, key: str, now: datetime) -> Plan:
            started.set_result(None)
            return Plan()

        # `Steps` can wait only for kinds that have a view, so the controller `witness` watches every copied kind.
        # `witness` starts at the same time as the garbage collector.
        watches = tuple(Watch(each, Identity) for each in copied)
        witness = Controller("witness", "witness", watches, (), report_start, workers=1, catalog=True, initial=("/",))
        controllers = map(self._creation.wrap, load(controller_names(is_knarr=is_knarr)))
        config = RunConfig(
            kubeconfig=self._config.paths.admin_kubeconfig,
            controllers=(*controllers, witness),
            own_accounts=False,
            settings=assembly.controller_settings(self._config.paths.pki),
        )
        self._controllers = self._loop.create_task(serve(config, asyncio.Event(), self._creation))
        self._loop.run_until_complete(asyncio.wait([started, self._controllers], return_when=asyncio.FIRST_COMPLETED))
        if self._controllers.done():
            self._controllers.result()

    def request(self, method: str, path: str, body: Any, content_type: str, accept: str) -> Object:
        self._checks.before_request(method, path)
        data = None if body is None else json.dumps(body).encode()
        try:
            response = finish(self._client.request(method, path, body=data, content_type=content_type, accept=accept))
        except ApiError as error:
            return {"refusal": error.status()}
        return {"response": json.loads(response)}

    def react(self) -> None:
        self._steps.react()

    def step(self) -> bool:
        return self._steps.step()

    def lose(self, node: str) -> None:
        """Set the node's Ready condition to Unknown, as the node lifecycle controller does after the grace period."""
        ready = {"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"}
        patch = {"status": {"conditions": [ready | {"lastTransitionTime": format_time(clock.now())}]}}
        self._inventory.request("patch", resources.NODES, ("", node), patch, "status")

    def complete_jobs(self, namespace: str, names: list[str]) -> None:
        self._steps.kubelets.completing_jobs.update(Ref("Job", namespace, name) for name in names)

    def deleted_volumes(self) -> list[str]:
        """Run the copy until it is idle, and return the deleted volumes that would be moved to a recycle bin."""
        self._steps.settle()
        return list(harms.volumes_going_to_bin(self._course.before, self._inventory.state))

    def finish(self, blocked_pods: list[list[str]], bin_problems: dict[str, str]) -> Object:
        """Return the parts of the report. Call `deleted_volumes` first.

        bin_problems: for each volume that a recycle bin would not keep, a text that says what happens to its data.
        """
        course, after = self._course, self._inventory.state
        pending = new_pending_pods(course.before, after)
        findings = Findings(
            reasons=self._pending_reasons(pending),
            refusals=self._creation.refusals,
            earlier_refusals=self._earlier_refusals,
            rolled_back={ref: self._stall_reasons.get(ref, "") for ref in self._creation.rolled_back},
        )
        workloads, found = assess_workloads(course, after, findings)
        found += harms.storage_harms(course.before, after, bin_problems)
        at_entrances = self._judge_entrances()
        found += (each for each in at_entrances if isinstance(each, Harm))
        found += harms.control_plane_harms(course.before, after)
        found += explanations.budget_harms(self._inventory, [(namespace, name) for namespace, name in blocked_pods])
        checked = self._checks.finish(course, found)
        unknowns = [*checked.unknowns, *(each for each in at_entrances if isinstance(each, Unknown))]
        return {
            "ended_pods": checked.ended_pods,
            "workloads": list(map(asdict, workloads)),
            "harms": list(map(asdict, checked.harms)),
            "unknowns": list(map(asdict, unknowns)),
            "assumptions": self._assumptions(),
        }

    def _judge_entrances(self) -> list[Harm | Unknown]:
        course, inventory, after = self._course, self._inventory, self._inventory.state
        course.observe(after)
        kinds = resources.CONFIG_MAPS, resources.SECRETS
        edited = {ref for each in kinds for ref in inventory.written_since(self._first_revision, each)}
        sockets = Sockets(course.before, self._read_sockets, edited)
        return [
            *judge_entrances(course, after, sockets, self._coverage),
            *judge_probes(course, after, sockets),
            *(taken_ports(course, after) if self._is_knarr else ()),
        ]

    def _assumptions(self) -> list[str]:
        after = self._inventory.state
        assumptions = []
        if _has_contention(self._course.before, after):
            assumptions.append("pods get the last room in this order (in another, other pods may stay Pending)")
        if after.volumes.keys() - self._course.before.volumes.keys():
            assumptions.append("new volumes can be provisioned")
        if after.allocations.items() - self._course.before.allocations.items():
            assumptions.append("drivers can prepare the allocated devices")
        if restless := sorted({top_owner(after, each).name for each in self._creation.restless}):
            assumptions.append(f"{format_names(restless)} stops replacing its pods, which are evicted again and again")
        return assumptions
