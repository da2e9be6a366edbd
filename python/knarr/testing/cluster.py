"""`Cluster`: API server, store, scheduler and controllers in this process, without root.

    with Cluster() as c:
        c.add_nodes(3)
        c.client.create(pod)

The server runs in the core's threads. Controllers and hollow nodes share one event loop in another thread.
Everything ends with the process. Its files (the store, certificates, a kubeconfig for other programs) are in memory
(/dev/shm) unless a folder is given, and are removed when the cluster ends. A watchdog shell removes the files if the
process is killed.
"""

import asyncio
import contextlib
import os
import re
import threading
from collections.abc import Callable, Coroutine, Iterable, Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

from knarr._arguments import wrong_shape
from knarr.apiserver import ApiServer, Options
from knarr.apiserver.history.options import HistoryOptions
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.cluster import assembly
from knarr.cluster.config import Config
from knarr.controllers import load
from knarr.controllers.runtime import RunConfig
from knarr.controllers.runtime.declare import Controller, is_knarrs_own
from knarr.controllers.runtime.main import serve
from knarr.kits import clock
from knarr.kits.polling import Polls
from knarr.kits.text.quantity import quantity
from knarr.load.devices import DEVICES_SHAPE, Devices, is_devices
from knarr.sdk.client import Client
from knarr.sdk.sync import SyncClient
from knarr.testing.wires import InterruptibleAsyncio, InterruptibleBlocking, raise_mistakes
lazy from knarr.load.nodes import HollowNodes
lazy from knarr.operators.declarations import check_operator
lazy from knarr.testing.live_copy import LiveCopy
lazy from knarr.testing.operator import RunningOperator, StrictOperator

_HOST: Final = "127.0.0.1"
_JUMPS_MAX: Final = 50
_POLL_SECONDS: Final = 0.002
_EXIT_POLL_SECONDS: Final = 0.25
_QUIET_POLLS: Final = 3  # the cluster is idle after this many checks in a row without a write
_IDLE_WAIT_SECONDS_MAX: Final = 1.0
# A timer that is due this soon counts as a pending write. This is twice the time by which controllers delay a status
# write.
_PENDING_TIMER_SECONDS: Final = 0.2
_cluster_pids: list[int] = []  # the process of each running Cluster
_running_clusters: list[Cluster] = []
_NODE_MEMORY_MIN: Final = 2**20


class Cluster:
    """A control plane in this process. Use it in a `with` block, or call start() and stop(). With `folder`, the data is
    kept there for a later Cluster. `controllers` are those to run: names from `knarr.controllers.NAMES`, and
    operators as for `add_operator`. The default is all built-in ones. With `ipv6`, Services can have both
    families. `kubeconfig` is the administrator's file."""

    def __init__(
        self,
        folder: str | os.PathLike[str] | None = None,
        *,
        controllers: tuple[str | Controller, ...] | None = None,
        ipv6: bool = False,
    ) -> None:
        self._ipv6 = assembly.IPV6_RANGES if ipv6 else None
        self._folder = Path(folder) if folder is not None else None
        self._controllers = None if controllers is None else _checked_controllers(controllers)
        self._operators: list[StrictOperator] = []
        self._operator_settings: dict[str, Any] = {}
        self._server: ApiServer | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._stop = asyncio.Event()
        self._nodes: HollowNodes | None = None
        self._clients: list[SyncClient] = []
        self._cleanup = contextlib.ExitStack()
        self._copy: LiveCopy | None = None
        self.kubeconfig = Path()

    @staticmethod
    def copy_of(kubeconfig: str | os.PathLike[str] | None = None, *, context: str = "") -> Cluster:
        """A cluster that starts with the objects of a real one, like the copy of `knarr plan`. The real cluster is only
        read. The copy has no webhooks and no values of Secrets, and its new pods become Ready without running anything.
        Raises ApiError, ConfigError, PlanError; so does `start`."""
        copy = LiveCopy(kubeconfig, context)
        cluster = Cluster(controllers=copy.controllers)
        cluster._copy = copy
        return cluster

    def __enter__(self) -> Cluster:
        return self.start()

    def __exit__(self, *exc: object) -> None:
        if len(exc) > 1 and isinstance(exc[1], BaseException):
            for operator in self._operators:
                operator.annotate(exc[1])
                operator.has_test_failed = True
        self.stop()

    def start(self) -> Cluster:
        """Returns when a Pod can be created. Raises OpenError, OSError, RuntimeError."""
        if self._loop is not None:
            return self
        # A fork is unsafe, because the parent's threads may have held locks, such as an import lock, when it forked.
        if set(_cluster_pids) - {os.getpid()}:
            raise RuntimeError("a Cluster cannot start in a fork of a process in which one runs: use `spawn` instead")
        with contextlib.ExitStack() as cleanup:
            _cluster_pids.append(os.getpid())
            cleanup.callback(_cluster_pids.remove, os.getpid())
            folder = self._folder or cleanup.enter_context(assembly.temporary_folder())
            config = assembly.create_certificates(folder)
            options = Options(
                str(config.paths.store),
                str(config.paths.pki),
                _HOST,
                0,
                config.service_cidr,
                fsync=False,
                controllers_in_process=self._controllers != (),
                ipv6=self._ipv6,
                history=HistoryOptions(str(config.paths.history)),
            )
            options = self._copy.adapt(options) if self._copy else options
            self._server = server = ApiServer.open(options)
            cleanup.callback(server.stop)
            if self._copy:
                self._copy.load(server)
            server.start(options)
            assembly.ensure_account(server)
            self.kubeconfig = config.paths.admin_kubeconfig
            assembly.write_kubeconfig(folder, server.port, self.kubeconfig)
            self._start_loop(config)
            cleanup.callback(self._stop_loop)
            cleanup.callback(self._stop_operators)
            if self._copy:
                cleanup.enter_context(self._copy.standing_in(server))
            _running_clusters.append(self)
            cleanup.callback(_running_clusters.remove, self)
            if operators := [each for each in load(self._controllers) if not is_knarrs_own(each)]:
                self.add_operator(*operators)
            stopped = threading.Event()
            cleanup.callback(stopped.set)
            self._cleanup = cleanup.pop_all()
        threading.Thread(target=self._stop_at_exit, args=(stopped,), name="knarr-exit", daemon=False).start()
        return self

    def _stop_at_exit(self, stopped: threading.Event) -> None:
        """Stop the cluster once the program's own threads have ended.

        An `atexit` handler would never run, because Python first waits for the server's threads.
        """
        while not stopped.wait(_EXIT_POLL_SECONDS):
            if all(
                each.daemon or each.name.startswith("knarr-") or not each.is_alive() for each in threading.enumerate()
            ):
                self.stop()

    def stop(self) -> None:
        """Stop the cluster. Data in memory is lost. Raises OperatorError if an operator's mistake is unreported."""
        for client in self._clients:
            client.close()
        self._clients.clear()
        self._cleanup.close()

    @property
    def client(self) -> SyncClient:
        """A synchronous client with this cluster's administrator as its user."""
        self._running()
        if not self._clients:
            self._clients.append(SyncClient(self.kubeconfig))
            self._clients[0]._client.http.wire = InterruptibleBlocking(self._operators)
        return self._clients[0]

    def connect(self) -> Client:
        """An asynchronous client, which the caller must close."""
        self._running()
        return Client(self.kubeconfig, wire=InterruptibleAsyncio(self._operators))

    def add_nodes(
        self, count: int, *, cpu: int | str = 8, memory: str = "32Gi", pods: int = 110, devices: Devices | None = None
    ) -> list[str]:
        """Add nodes on which pods become Ready without running anything. Returns their names once they accept pods,
        or at once if the controller node_lifecycle does not run. Raises ApiError, TimeoutError.

        `devices` gives each node devices for ResourceClaims, by driver: a number, as in `{"gpu.example.com": 8}`, or
        the `devices` of a ResourceSlice. Each driver gets a DeviceClass with its name, unless one already exists."""
        self._running()
        if isinstance(count, bool) or not hasattr(count, "__index__") or count < 0:
            raise wrong_shape("count", "a number of nodes", count)
        if 0 < quantity(str(memory)) < _NODE_MEMORY_MIN:
            raise ValueError(f"memory={memory!r} is less than 1Mi; write it with a unit, such as '32Gi' or '512Mi'")
        if devices is not None and not is_devices(devices):
            raise wrong_shape("devices", DEVICES_SHAPE, devices)
        if self._nodes is None:
            self._nodes = HollowNodes(HttpClient(load_kubeconfig(self.kubeconfig), user_agent="knarr-hollow"))
            self.run(self._nodes.start())
        capacity = {"cpu": str(cpu), "memory": memory, "pods": str(pods)}
        names = self.run(self._nodes.add(count, {"status": {"capacity": capacity}}, devices=devices))
        if any(each.name == "node-lifecycle" for each in load(self._controllers)):
            for name in names:
                assembly.await_untainted(self._running()[0], name)
        return names

    def add_operator(self, *controllers: Controller, watch_namespace: str = "") -> RunningOperator:
        """Run your own controllers as an operator that has exactly their generated roles.

        The operator runs until you stop it, or until the cluster stops. The new operator replaces a running operator
        that has a controller of the same name, unless the two operators watch different namespaces.

        Raises OperatorError if the operator makes a mistake while it starts. After that, the cluster's clients raise
        the error.
        """
        loop, loaded = self._running()[1], load(controllers)
        check_operator(loaded, watch_namespace)
        for other in list(self._operators):
            overlaps = not watch_namespace or other.namespace in ("", watch_namespace)
            if not other.is_running or (overlaps and other.names & {each.name for each in loaded}):
                self._operators.remove(other)
                other.stop()
        account = "-".join(re.findall("[a-z0-9]+", loaded[0].account.lower())) or "operator"
        # Two operators with one account would share their permissions.
        while any(other.account == account for other in self._operators):
            account += "-2"
        operator = StrictOperator(loaded, load_kubeconfig(self.kubeconfig), watch_namespace, account)
        with contextlib.ExitStack() as on_error:
            on_error.callback(operator.stop)
            operator.start(loop, self._operator_settings)
            on_error.pop_all()
        self._operators.append(operator)
        return RunningOperator(operator)

    def _stop_operators(self) -> None:
        with contextlib.ExitStack() as stops:
            while self._operators:
                stops.callback(self._operators.pop().stop)

    def advance(self, *, days: float = 0, hours: float = 0, minutes: float = 0, seconds: float = 0) -> None:
        """Fast-forward the clock by this period: Events expire, back-offs and deadlines end, pods reach their
        `exit-after`, nodes stay Ready.

        The clock jumps from one timer to the next, but makes at most about fifty jumps. So if you advance it by a day,
        a timer may fire half an hour late. All clusters of one process share their clock.
        """
        left = timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds).total_seconds()
        if left < 0:
            raise ValueError("the clock cannot go back")
        server, _ = self._running()
        self._wait_until_idle(server)
        for jumps in range(_JUMPS_MAX, 0, -1):
            if left <= 0:
                break
            due = 0.0 if self._nodes is not None else self.run(_until_next_timer())  # The nodes' timers are unknown.
            step = min(left, max(due, left / jumps))
            left -= step
            server.advance(step)
            clock.advance(step)
            for cluster in list(_running_clusters):
                cluster._follow_clock(step)
            self._wait_until_idle(server)
        raise_mistakes(self._operators)

    def _follow_clock(self, seconds: float) -> None:
        if self._nodes is not None:
            self.run(self._nodes.advance(seconds))
        self._running()[1].call_soon_threadsafe(lambda: None)  # Wake the loop, whose timers are now overdue.

    def _wait_until_idle(self, server: ApiServer) -> None:
        """Wait until nothing has been written for a moment and no write is pending."""
        quiet, last = 0, -1
        for _ in Polls(_IDLE_WAIT_SECONDS_MAX, _POLL_SECONDS):
            revision = server.store.revision()
            is_idle = revision == last and self.run(_until_next_timer()) > _PENDING_TIMER_SECONDS
            quiet, last = (quiet + 1 if is_idle else 0), revision
            if quiet >= _QUIET_POLLS:
                return

    def _running(self) -> tuple[ApiServer, asyncio.AbstractEventLoop]:
        if self._server is None or self._loop is None:
            raise RuntimeError("the cluster is not running: use it inside `with Cluster() as c:`")
        return self._server, self._loop

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the controllers' loop and wait for it."""
        return asyncio.run_coroutine_threadsafe(work, self._running()[1]).result()

    def _start_loop(self, config: Config) -> None:
        """Start the loop of controllers and nodes. The controllers catch up on their own."""
        self._stop = asyncio.Event()
        self._loop = loop = assembly.JumpingLoop()
        run = RunConfig(
            kubeconfig=self.kubeconfig,
            root_ca=config.paths.pki / "ca.crt",
            controllers=tuple(each for each in load(self._controllers) if is_knarrs_own(each)),
            own_accounts=False,
            settings=assembly.controller_settings(config.paths.pki),
        )
        self._operator_settings = run.settings | {"root_ca": (config.paths.pki / "ca.crt").read_text()}
        work: Callable[[], Any] = lambda: loop.run_until_complete(serve(run, self._stop))  # noqa: E731
        self._thread = threading.Thread(target=work, name="knarr-cluster", daemon=True)
        self._thread.start()

    def _stop_loop(self) -> None:
        if self._loop is None or self._thread is None:
            return
        if self._nodes is not None:
            self._nodes.stop()
            self._nodes = None
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()
        self._loop.close()
        self._loop = None


def _checked_controllers(controllers: Any) -> tuple[str | Controller, ...]:
    if isinstance(controllers, (str, Mapping)) or not isinstance(controllers, Iterable):
        raise wrong_shape("controllers", "a list or tuple", controllers)
    chosen = tuple(controllers)
    for each in chosen:
        if not isinstance(each, (str, Controller)):
            raise wrong_shape("each item of controllers", "a name or a Controller", each)
    return tuple(each for at, each in enumerate(chosen) if each not in chosen[:at])


def running_operators() -> list[StrictOperator]:
    """The operators of all clusters in this process."""
    return [operator for cluster in _running_clusters for operator in cluster._operators]


async def _until_next_timer() -> float:
    """The seconds until the loop's next timer; infinite if there is none."""
    loop = asyncio.get_running_loop()
    timers: list[asyncio.TimerHandle] = getattr(loop, "_scheduled", [])
    return min((timer.when() for timer in timers if not timer.cancelled()), default=float("inf")) - loop.time()
