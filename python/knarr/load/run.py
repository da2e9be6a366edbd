"""One run: checks the cluster, creates namespaces and nodes, runs the steps, judges the result, and removes
everything."""

import asyncio
import json
import signal
import time
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Any, Final, NamedTuple
from uuid import uuid4

from knarr import _core
from knarr.client.errors import AlreadyExists, ApiError, ConnectionFailed, NotFound
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import Connection
from knarr.client.pages import list_objects
from knarr.client.protocol import Object
from knarr.client.resources import NAMESPACES
from knarr.cluster.refusal import Refusal
from knarr.conventions.load_runs import CLEAN_COMMAND, LABEL, node_prefix, seconds_until_expiry
from knarr.kits import clock
from knarr.kits.deadline import Deadline
from knarr.kits.objects import is_terminating, name_of
from knarr.kits.polling import Polls
from knarr.kits.text.timestamps import format_time
from knarr.load import placement, run_lease, server_metrics
from knarr.load.agents import AgentOptions, has_feed
from knarr.load.certificates import Issuer, SigningRequests
from knarr.load.fleet import Agent, Fleet
from knarr.load.host import ConnectionBudget, CpuUsage, agent_budget, connection_budget
from knarr.load.masters import with_all_masters
from knarr.load.nodes import Addresses
from knarr.load.progress import Progress, Reporter
from knarr.load.remove import Removal
from knarr.load.report import INTERRUPTED, Result
from knarr.load.scenario import Churn, Create, List, Scenario, Watch
from knarr.load.script import Load
from knarr.load.service_age import ServiceAge
from knarr.load.steps import StepRunner, WaitTimeout
from knarr.load.survey import Survey, survey_cluster
from knarr.load.verdict import judge
from knarr.load.watcher import ServerMonitor
from knarr.sdk.client import Client
from knarr.sdk.kinds import Kinds
from knarr.sdk.objects import InputError
from knarr.values import merged

_NODE: Final = {"status": {"capacity": {"cpu": "256", "memory": "2Ti", "pods": "1000"}}}
_READY_MAX: Final = 60.0  # maximum seconds without progress while waiting for nodes or default ServiceAccounts
_POLL_SECONDS: Final = 0.1
_PROGRESS_SECONDS: Final = 2.0
_ADMINISTRATOR_HINT: Final = "load needs an administrator's kubeconfig"


async def run(
    scenario: Scenario,
    connection: Connection,
    say: Reporter,
    show: Callable[[Result], None],
    beside_workloads: bool = False,
) -> None:
    """Run a scenario. `show` gets the result before the run's objects are removed, even if a later step has failed.
    Without `beside_workloads`, a cluster that has workloads is refused. SIGINT, SIGTERM and SIGHUP end the run early.
    Raises Refusal after everything is removed."""

    def say_if_possible(text: str) -> None:
        with suppress(OSError):  # The terminal may be gone, but the run's objects must still be removed.
            say(text)

    async with HttpClient(connection, user_agent="knarr-load") as client:
        version = await _fetch_version(client)
        await _check_kinds(client, scenario)
        survey = await _check_cluster(client, scenario, beside_workloads, say_if_possible)
        async with _new_run(scenario, survey, client, say_if_possible) as one_run:
            await one_run.execute(lambda result: show(result | {"version": version}))


class KeptRun(NamedTuple):
    """A run whose objects may exist already, and are never removed. It is for benchmarks, which own their cluster."""

    id: str
    issue: Issuer  # replaces the signing requests
    is_resuming: bool = False  # see AgentOptions


@asynccontextmanager
async def kept_run(
    scenario: Scenario, connection: Connection, say: Reporter, kept: KeptRun
) -> AsyncIterator[tuple[StepRunner, Fleet]]:
    """Start the scenario's nodes. The caller runs the steps, and judges their samples. Raises Refusal, ApiError."""
    async with (
        HttpClient(connection, user_agent="knarr-load") as client,
        _new_run(scenario, Survey(), client, say, kept) as one_run,
        one_run.started() as parts,
    ):
        yield parts


@asynccontextmanager
async def _new_run(
    scenario: Scenario, survey: Survey, client: HttpClient, say: Reporter, kept: KeptRun | None = None
) -> AsyncIterator[_Run]:
    masters = await with_all_masters(client, client.connection) if scenario.nodes else client.connection
    if masters is not client.connection:
        say(f"the nodes use {len(masters.servers)} masters")
    async with HttpClient(masters, user_agent="knarr-load") as node_client:
        agent = None
        if scenario.nodes and scenario.profile == "agent":
            agent = AgentOptions(await has_feed(node_client), is_resuming=kept is not None and kept.is_resuming)
        budget = await _allot_connections(client, scenario, len(masters.servers), agent)
        yield _Run(scenario, survey, client, node_client, budget, say, agent, kept)


async def _allot_connections(
    client: HttpClient, scenario: Scenario, servers: int, agent: AgentOptions | None
) -> ConnectionBudget:
    metrics = await server_metrics.scrape(client) if scenario.nodes else None
    files = metrics.files_max if metrics is not None else None
    others = sum(step.count for step in scenario.all_steps() if isinstance(step, Watch))
    if agent is not None:
        return agent_budget(scenario.nodes, agent.has_feed, others, servers, files)
    return connection_budget(scenario.nodes, scenario.watches, others, servers=servers, server_files=files)


async def _fetch_version(client: HttpClient) -> str:
    server = client.connection.servers[0]
    try:
        response: Object = json.loads(await client.request("GET", "/version", timeout_seconds=10))
        return str(response["gitVersion"])
    except ConnectionFailed as error:
        hint = "start the server, or name another kubeconfig with --kubeconfig"
        raise Refusal(f"no server responds at {server}: {error.message}", hint) from None
    except (ApiError, ValueError, KeyError) as error:
        raise Refusal(f"{server} is not a Kubernetes API server: {error}", "check 'server' in the kubeconfig") from None


async def _check_kinds(client: HttpClient, scenario: Scenario) -> None:
    """Raise Refusal unless the server has every kind that the scenario refers to."""
    kinds = Kinds(client, "")
    for step in scenario.all_steps():
        if isinstance(step, Create | Churn):
            word = f"{step.object['apiVersion']}/{step.object['kind']}"
        elif isinstance(step, List | Watch):
            word = step.kind
        else:
            continue
        try:
            resource = (await kinds.find(word)).resource
            if isinstance(step, Create | Churn) and word != (exact := f"{resource.api_version}/{resource.kind}"):
                raise InputError(f"the server has no kind {word!r}; did you mean {exact!r}?")
        except (InputError, ApiError) as error:
            raise Refusal(f"{scenario.name}: {error}", "see `knarr api-resources`") from None


async def _check_cluster(client: HttpClient, scenario: Scenario, beside_workloads: bool, say: Reporter) -> Survey:
    """Warn about other runs. Unless `beside_workloads` is set, raise Refusal if the cluster has its own workloads."""
    try:
        for other, lease in (await run_lease.find_runs(client)).items():
            if seconds_until_expiry(lease, clock.now().timestamp()):
                say(f"warning: the load test {other} is running too; if it was just killed, run `{CLEAN_COMMAND}`")
            else:
                say(f"warning: the load test {other} has left objects behind; `{CLEAN_COMMAND}` removes them")
        survey = await survey_cluster(client) if scenario.nodes or not beside_workloads else Survey()
    except ApiError as error:
        raise Refusal(f"cannot see what the cluster holds: {error.message}", _ADMINISTRATOR_HINT) from None
    if not beside_workloads:
        survey.refuse_workloads(has_hollow_nodes=scenario.nodes > 0)
    return survey


@contextmanager
def _handling_signals(handler: Callable[[], None]) -> Iterator[None]:
    numbers = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # nohup ignores SIGHUP; keep it ignored then
        numbers.append(signal.SIGHUP)
    loop = asyncio.get_running_loop()
    for number in numbers:
        loop.add_signal_handler(number, handler)
    try:
        yield
    finally:
        for number in numbers:
            loop.remove_signal_handler(number)


def _has_progressed(pods: _core.Track, listed_before: int) -> bool:
    return pods.revision is not None or pods.there > listed_before


class _Run:
    def __init__(
        self,
        scenario: Scenario,
        survey: Survey,
        client: HttpClient,
        node_client: HttpClient,
        budget: ConnectionBudget,
        say: Reporter,
        agent: AgentOptions | None,
        kept: KeptRun | None,
    ) -> None:
        self._agent = agent
        self._kept = kept
        self._scenario = scenario
        self._survey = survey
        self._client = client
        self._say = say
        self._id = kept.id if kept else uuid4().hex[:8]
        given = scenario.namespace if isinstance(scenario.namespace, dict) else {"name": scenario.namespace}
        base = given.get("name") or f"load-{self._id}"
        several = scenario.namespaces > 1
        self._namespaces = [f"{base}-{n}" if several else base for n in range(scenario.namespaces)]
        self._labels = {LABEL: self._id}
        self._metadata = merged(given, {"labels": self._labels})
        self._budget = budget
        self._nodes: Fleet | None = None
        if scenario.nodes:
            self._nodes = Fleet(
                node_client,
                scenario.nodes,
                budget,
                Addresses.within(survey.free_block()),
                prefix=node_prefix(self._id),
                pod_start=scenario.pod_start,
                renewal=scenario.renewal,
                watches=scenario.watches,
                labels=self._labels,
                own_pods=(self._id, self._namespaces),
            )
        self._steps = StepRunner(client, scenario, self._id, self._namespaces, self._nodes, say)
        self._monitor = ServerMonitor(client, self._steps.recorder)
        self._usage = CpuUsage()
        self._work: asyncio.Task[None] | None = None
        self._is_interrupted = False
        self._has_policy = False

    async def execute(self, show: Callable[[Result], None]) -> None:
        await self._refuse_existing_namespaces()
        with _handling_signals(self._interrupt):
            try:
                await run_lease.create_lease(self._client, self._id)
            except ApiError as error:
                raise Refusal(f"cannot create the run's Lease: {error.message}", _ADMINISTRATOR_HINT) from None
            renewals = asyncio.create_task(run_lease.keep_renewing(self._client, self._id))
            failure = None
            try:
                failure = await self._measure(show)
            finally:
                await self._remove(failure)
                renewals.cancel()
        if self._is_interrupted:
            raise Refusal("interrupted", "all objects of this run are removed")
        if failure is not None and not isinstance(failure, WaitTimeout):
            raise failure

    @asynccontextmanager
    async def started(self) -> AsyncIterator[tuple[StepRunner, Fleet]]:
        """Prepare the run, and collect its measurements until the block ends."""
        assert self._nodes is not None
        try:
            async with asyncio.TaskGroup() as tasks:
                background = [
                    tasks.create_task(each) for each in (self._steps.collect_periodically(), self._report_progress())
                ]
                await self._prepare()
                yield self._steps, self._nodes
                for task in background:
                    task.cancel()
        finally:
            self._steps.stop()
            self._steps.observer.close()
            await self._nodes.stop()

    def _interrupt(self) -> None:
        self._say("stopping: removing all objects of this run")
        self._is_interrupted = True
        if self._work is not None:
            self._work.cancel()

    async def _measure(self, show: Callable[[Result], None]) -> BaseException | None:
        """Run the scenario and show its result. Returns the error that ended the run, or None."""
        steps, began = self._steps, clock.now()
        self._work = work = asyncio.create_task(self._run_scenario())
        collector = asyncio.create_task(steps.collect_periodically())
        reporter = asyncio.create_task(self._report_progress())
        if not self._is_interrupted:
            await asyncio.wait([work, collector], return_when=asyncio.FIRST_COMPLETED)
        for task in (work, collector, reporter):
            task.cancel()
        outcomes = await asyncio.gather(collector, work, reporter, return_exceptions=True)
        failure = next((each for each in [*outcomes, *steps.errors] if isinstance(each, Exception)), None)
        seconds = time.monotonic() - steps.recorder.began
        figures = {"harness": self._usage.summarize(), "began": format_time(began), "seconds": round(seconds, 2)}
        figures |= self._node_statistics()
        steps.stop()
        await self._monitor.stop()
        has_timed_out = isinstance(failure, WaitTimeout)
        if self._monitor.started and (failure is None or has_timed_out or steps.finished_steps):
            stopped = INTERRUPTED if work.cancelled() and failure is None else str(failure or "")
            show(judge(self._result(stopped) | figures, steps.gaps, has_timed_out))
        return failure

    async def _remove(self, failure: BaseException | None) -> None:
        """Remove the run's objects. If that fails, first print `failure`, the error that ended the run."""
        removal = Removal(self._client, self._id, self._say, lambda: self._steps.observer.pods.there)
        try:
            await removal.remove_all(self._nodes, may_have_nodes=self._nodes is not None)
        except Refusal:
            if failure is not None:
                self._say(f"the run has failed: {str(failure) or repr(failure)}")
            raise
        finally:
            self._steps.observer.close()
            if self._nodes is not None:
                await self._nodes.stop()

    def _node_statistics(self) -> dict[str, Any]:
        """The state of the nodes at the end of the run."""
        nodes = self._nodes
        if nodes is None or not nodes.started:
            return {"nodes": 0, "ready": 0, "connections": 0, "watching": 0}
        track = self._steps.observer.nodes
        track.want([(f"/{nodes.prefix}{number}", 0) for number in range(1, nodes.count + 1)])
        ready = nodes.count - track.missing("ready")
        return {
            "nodes": nodes.count,
            "ready": ready,
            "connections": self._budget.connections,
            "connections_per_node": self._budget.per_node,
            "sharing_nodes": self._budget.sharing_nodes,
            "watching": nodes.watching,
            **({"has_feed": self._agent.has_feed, "uncertified_nodes": nodes.uncertified} if self._agent else {}),
        }

    def _result(self, stopped: str) -> Result:
        steps = self._steps
        return {
            "scenario": self._scenario.name,
            "run": self._id,
            "server": self._client.connection.servers[0],
            "stopped": stopped,
            "has_policy": self._has_policy,
            "latency_limits": steps.recorder.own_limits,
            "calls": steps.recorder.rows(),
            "served": self._monitor.served(),
            "processes": self._monitor.processes(),
            "steps": steps.finished_steps,
            "faults": [each | {"gap": steps.recorder.gap(each["at"])} for each in steps.faults],
            "changes": steps.changes,
            "pods": dict(steps.starts.counts),
            "unstarted": steps.unstarted,
            "errors": dict(steps.recorder.errors),
            "last_error": steps.board.last_error(),
        }

    async def _refuse_existing_namespaces(self) -> None:
        for name in self._namespaces:
            try:
                await self._client.get(NAMESPACES, name)
            except NotFound:
                continue
            except ApiError as error:
                raise Refusal(f"namespace {name}: {error.message}", _ADMINISTRATOR_HINT) from None
            raise Refusal(
                f"namespace {name} already exists, and a run deletes its namespaces at the end",
                "set another 'namespace' in the scenario",
            )

    # ---- the run ----

    async def _run_scenario(self) -> None:
        try:
            await self._prepare()
        except ApiError as error:
            raise Refusal(f"cannot create namespaces and nodes: {error.message}", "check the server's log") from None
        children = self._nodes.children if self._nodes is not None else []
        await self._monitor.start([child.pid for child in children])
        self._usage = CpuUsage(children)
        for step in self._scenario.steps:
            await self._steps.run_step(step)
        if self._scenario.script is not None:
            await self._run_script(self._scenario.script)
        await self._steps.settle()
        await self._check_namespaces_exist()
        if self._nodes is not None:
            self._nodes.refuse_if_incomplete()

    async def _check_namespaces_exist(self) -> None:
        try:
            found = list_objects(self._client._patient(), NAMESPACES, label_selector=f"{LABEL}={self._id}")
            present = {name_of(each) async for each in found if not is_terminating(each)}
        except ApiError as error:
            self._steps.gaps.append(f"cannot check that the run's namespaces still exist: {error.message}")
            return
        if lost := {*self._namespaces} - present:
            self._steps.gaps.append(f"{len(lost)} of the run's namespaces were deleted before its end")

    async def _run_script(self, script: Callable[[Load], Awaitable[None]]) -> None:
        async with Client(self._client.connection, namespace=self._namespaces[0]) as client:
            try:
                await script(Load(self._steps, self._scenario.reader, client))
            except Exception as raised:  # noqa: BLE001 - whatever somebody's program raises
                error = raised
                while isinstance(error, ExceptionGroup):  # from a TaskGroup
                    error = error.exceptions[0]
                if isinstance(error, Refusal | WaitTimeout):
                    raise error from None
                frames = traceback.walk_tb(error.__traceback__)
                line = next((number for frame, number in frames if frame.f_code.co_filename != __file__), 0)
                message = f"{self._scenario.name}, line {line}: {type(error).__name__}: {error}"
                raise Refusal(message, "all objects of this run are removed") from None

    async def _report_progress(self) -> None:
        while True:
            await asyncio.sleep(_PROGRESS_SECONDS)
            for line in self._steps.board.report():
                self._say(line)

    async def _prepare(self) -> None:
        places_all = self._nodes is not None and self._scenario.place_all_pods
        self._has_policy = places_all and await placement.create_policy(self._client, self._id)
        for name in self._namespaces:
            meta = self._metadata | {"name": name}
            with suppress(*([AlreadyExists] if self._kept else [])):
                await self._client.create(NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": meta})
        if self._nodes is not None:
            if self._kept is None:
                await placement.create_claim_guard(self._client, self._id)
                self._steps.foreign_pods = placement.ForeignPods(self._client, self._id, self._namespaces)
            # Without the policy, an operator's pods lack the toleration. In that case, omit the taint if the cluster is
            # empty, because there are no other pods to keep off the nodes.
            is_untainted = places_all and not self._has_policy and self._survey.is_empty
            await self._add_nodes(self._nodes, is_tainted=not is_untainted)
        await self._wait_for_accounts()
        if self._has_policy:
            await placement.wait_for_policy(self._client, self._namespaces[-1])
        await self._warn_of_ignored_fields()
        pods = self._steps.observer.pods
        while pods.revision is None:  # A long list counts as progress.
            await self._wait_until("list the pods", 1, partial(_has_progressed, pods, pods.there))
        if self._nodes is not None and self._agent is not None:
            self._steps.service_age = ages = ServiceAge(self._client, self._nodes, self._steps.recorder)
            self._steps.board.error_sources += ages.watches
            await self._wait_until("list the Services", 1, lambda: ages.is_watching)

    async def _warn_of_ignored_fields(self) -> None:
        """Warn about unknown fields in templates. A server drops them, so the run would test something else."""
        for template in (step.object for step in self._scenario.all_steps() if isinstance(step, Create | Churn)):
            resource = await self._steps.resource(f"{template['apiVersion']}/{template['kind']}")
            path = resource.path(self._namespaces[0] if resource.namespaced else "")
            item = json.loads(json.dumps(template).replace("$N", "0"))
            try:
                await self._client.call("POST", path, {"dryRun": "All", "fieldValidation": "Strict"}, item)
            except ApiError as error:  # The step reports any other error.
                if "unknown field" in error.message:
                    fields = error.message[error.message.index("unknown field") :]
                    self._say(f"warning: the server ignores a part of {template['metadata']['name']!r}: {fields}")

    async def _wait_for_accounts(self) -> None:
        """Wait for the default ServiceAccounts, without which pods are rejected."""
        end = time.monotonic() + _READY_MAX
        for name in self._namespaces:
            async for _ in Polls(end - time.monotonic(), _POLL_SECONDS):
                with suppress(NotFound):
                    await self._client.request("GET", f"/api/v1/namespaces/{name}/serviceaccounts/default")
                    break
            else:
                message = f"namespace {name} got no ServiceAccount 'default'"
                raise Refusal(message, "check that the cluster's controllers are running")

    async def _certify(self, nodes: Fleet) -> Agent:
        if self._agent is None:
            return lambda _: None
        issue = self._kept.issue if self._kept else SigningRequests(self._client, self._id, self._steps.board).issue
        return await nodes.agent_options(self._agent, issue)

    async def _add_nodes(self, nodes: Fleet, is_tainted: bool) -> None:
        count, watches = self._scenario.nodes, self._scenario.watches
        taints = [{"key": LABEL, "value": self._id, "effect": "NoSchedule"}] if is_tainted else []
        spec = {"spec": {"taints": [*taints, *((self._scenario.node.get("spec") or {}).get("taints") or [])]}}
        self._steps.board.error_sources.append(nodes)
        node = merged(merged(_NODE, self._scenario.node), spec)
        adding = asyncio.create_task(nodes.add_all(node, self._scenario.node_devices, await self._certify(nodes)))
        track = self._steps.observer.nodes
        try:
            await self._wait_until("register nodes", count, lambda: nodes.registered, adding)
            await adding
            track.want([(f"/{nodes.prefix}{number}", 0) for number in range(1, count + 1)])
            await self._wait_until("wait until the nodes are Ready", count, lambda: count - track.missing("ready"))
            if self._agent is None:
                await self._wait_until("open the nodes' watches", count * watches, lambda: nodes.watching)
            else:
                await self._wait_until("load the nodes' Services", count, lambda: nodes.nodes_by_server.total())
        finally:
            adding.cancel()

    async def _wait_until(
        self, what: str, total: int, done: Callable[[], int], work: asyncio.Task[Any] | None = None
    ) -> None:
        """Return when `done` reaches the total, or `work` has ended. Raises Refusal if there is no more progress."""
        board, deadline = self._steps.board, Deadline(_READY_MAX)
        with board.showing(Progress(what, total)) as progress:
            async for _ in Polls(deadline, _POLL_SECONDS):
                if (now := int(done())) >= total or (work is not None and work.done()):
                    return
                progress.done = max(progress.done, now)
                deadline.progress(progress.done)
            message = f"{what}: {now} of {total}, without progress for {_READY_MAX:g} s"
            suspect = "the server's log" if board.last_error() else "that the cluster's controllers are running"
            raise Refusal(board.with_last_error(message), f"check {suspect}")
