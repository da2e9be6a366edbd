"""`Cluster`: API server, store, scheduler and controllers in this process, without root.

    with Cluster() as c:
        c.add_nodes(3)
        c.client.create(pod)

The server runs in the core's threads. Controllers and hollow nodes share one event loop in another thread.
Everything ends with the process. Its files (the store, certificates, a kubeconfig for other programs) are in memory
(/dev/shm) unless a folder is given, and are removed when the cluster ends. If the process is killed, a shell that
waits for its end removes them.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Coroutine
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

from knarr.apiserver import ApiServer, Options
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.cluster.config import Config
from knarr.cluster.pki import host_certificates, kubeconfig
from knarr.controllers import load
from knarr.controllers.runtime import RunConfig
from knarr.controllers.runtime.declare import Controller
from knarr.controllers.runtime.main import serve
from knarr.kits import clock
from knarr.kits.crypto.certificates import CertificateSpec
from knarr.sdk.client import Client
from knarr.sdk.sync import SyncClient

if TYPE_CHECKING:
    from knarr.load.nodes import HollowNodes

T = TypeVar("T")
_HOST: Final = "127.0.0.1"
_TMPFS: Final = "/dev/shm"
_NEVER: Final = 100 * 365 * 86400  # seconds
_JUMPS_MAX: Final = 50
_NOT_READY: Final = "node.kubernetes.io/not-ready"
_UNTAINT_SECONDS_MAX: Final = 60
_POLL_SECONDS: Final = 0.002
_QUIET_POLLS: Final = 3  # the cluster is idle after this many checks in a row without a write
_IDLE_WAIT_SECONDS_MAX: Final = 1.0
_PENDING_TIMER_SECONDS: Final = 0.2  # Controllers delay a status write by half of this.
_NAMES: Final = ("localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc", _HOST, "10.96.0.1")
_CERTIFICATE_SPECS: Final = (
    CertificateSpec("apiserver", "kube-apiserver", names=_NAMES),
    CertificateSpec("kubelet-client", "kube-apiserver-kubelet-client", "system:masters"),
    CertificateSpec("admin", "kubernetes-admin", "system:masters"),
)
_cluster_pids: list[int] = []  # the process of each running Cluster


class Cluster:
    """A control plane in this process. Use it in a `with` block, or call start() and stop(). With `folder`, the data is
    kept there for a later Cluster. `controllers` names those to run; the default is all."""

    def __init__(
        self, folder: str | os.PathLike[str] | None = None, *, controllers: tuple[str | Controller, ...] | None = None
    ) -> None:
        self._folder = Path(folder) if folder is not None else None
        self._controllers = None if controllers is None else tuple(controllers)
        self._server: ApiServer | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._stop = asyncio.Event()
        self._nodes: HollowNodes | None = None
        self._clients: list[SyncClient] = []
        self._cleanup = contextlib.ExitStack()
        self.kubeconfig = Path()

    def __enter__(self) -> Cluster:
        return self.start()

    def __exit__(self, *exc: object) -> None:
        self.stop()

    def start(self) -> Cluster:
        """Returns when a Pod can be created. Raises OpenError, OSError, RuntimeError."""
        if set(_cluster_pids) - {os.getpid()}:  # The parent's threads may have held locks, such as an import's.
            raise RuntimeError("a Cluster cannot start in a fork of a process in which one runs: use `spawn` instead")
        with contextlib.ExitStack() as cleanup:
            _cluster_pids.append(os.getpid())
            cleanup.callback(_cluster_pids.remove, os.getpid())
            folder = self._folder or cleanup.enter_context(temporary_folder())
            config = self._create_certificates(folder)
            options = Options(
                str(config.paths.store),
                str(config.paths.pki),
                _HOST,
                0,
                config.service_cidr,
                fsync=False,
                controllers_in_process=self._controllers != (),
            )
            self._server = server = ApiServer.open(options)
            cleanup.callback(server.stop)
            server.start(options)
            ensure_account(server)
            self.kubeconfig = config.paths.admin_kubeconfig
            config = Config(str(folder), "none", _HOST, server.port)
            kubeconfig.write_standalone_kubeconfig(config, self.kubeconfig, f"server: {config.server_url}")
            self._start_loop(config)
            cleanup.callback(self._stop_loop)
            self._cleanup = cleanup.pop_all()
        return self

    def stop(self) -> None:
        """Stop the cluster. Data in memory is lost."""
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
        return self._clients[0]

    def connect(self) -> Client:
        """An asynchronous client, which the caller must close."""
        self._running()
        return Client(self.kubeconfig)

    def add_nodes(self, count: int, *, cpu: int | str = 8, memory: str = "32Gi", pods: int = 110) -> list[str]:
        """Add nodes on which pods become Ready without running anything. Returns their names once they accept pods,
        or at once if the controller node_lifecycle does not run. Raises ApiError, TimeoutError."""
        from knarr.load.nodes import HollowNodes

        if self._nodes is None:
            self._nodes = HollowNodes(HttpClient(load_kubeconfig(self.kubeconfig), user_agent="knarr-hollow"))
            self.run(self._nodes.start())
        capacity = {"cpu": str(cpu), "memory": memory, "pods": str(pods)}
        names = self.run(self._nodes.add(count, {"status": {"capacity": capacity}}))
        if any(each.name == "node-lifecycle" for each in load(self._controllers)):
            for name in names:
                _await_untainted(self._running()[0], name)
        return names

    def add_operator(self, *controllers: Controller) -> None:
        """Run your own controllers beside the built-in ones, until the cluster stops."""
        loop, stop = self._running()[1], asyncio.Event()
        config = RunConfig(kubeconfig=self.kubeconfig, controllers=controllers, own_accounts=False)
        operator = asyncio.run_coroutine_threadsafe(serve(config, stop), loop)
        self._cleanup.callback(operator.result)
        self._cleanup.callback(loop.call_soon_threadsafe, stop.set)

    def advance(self, *, days: float = 0, hours: float = 0, minutes: float = 0, seconds: float = 0) -> None:
        """Skip a period of time within a moment: Events expire, back-offs and deadlines end, nodes stay Ready.

        The clock jumps from one timer of the controllers to the next, but at most some fifty times. Over a day, a timer
        may therefore be half an hour late. All clusters of one process share their clock.
        """
        left = timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds).total_seconds()
        server, loop = self._running()
        self._wait_until_idle(server)
        for jumps in range(_JUMPS_MAX, 0, -1):
            if left <= 0:
                break
            due = self.run(_until_next_timer())
            step = min(left, max(due, left / jumps))
            left -= step
            server.advance(step)
            clock.advance(step)
            if self._nodes is not None:
                self.run(self._nodes.advance(step))
            loop.call_soon_threadsafe(lambda: None)  # Wake the loop, whose timers are now overdue.
            self._wait_until_idle(server)

    def _wait_until_idle(self, server: ApiServer) -> None:
        """Wait until nothing has been written for a moment and no write is pending."""
        end, quiet, last = time.monotonic() + _IDLE_WAIT_SECONDS_MAX, 0, -1
        while quiet < _QUIET_POLLS and time.monotonic() < end:
            time.sleep(_POLL_SECONDS)
            revision = server.store.revision()
            is_idle = revision == last and self.run(_until_next_timer()) > _PENDING_TIMER_SECONDS
            quiet, last = (quiet + 1 if is_idle else 0), revision

    def _running(self) -> tuple[ApiServer, asyncio.AbstractEventLoop]:
        if self._server is None or self._loop is None:
            raise RuntimeError("the cluster is not running: use it inside `with Cluster() as c:`")
        return self._server, self._loop

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the controllers' loop and wait for it."""
        return asyncio.run_coroutine_threadsafe(work, self._running()[1]).result()

    def _create_certificates(self, folder: Path) -> Config:
        config = Config(str(folder), "none", _HOST, 0)
        config.paths.pki.mkdir(mode=0o700, parents=True, exist_ok=True)
        authority, key = host_certificates.ensure_authority(config.paths.pki)
        host_certificates.ensure_token_key(config.paths.pki)
        for spec in _CERTIFICATE_SPECS:
            host_certificates.ensure_certificate(config.paths.pki, spec, authority, key)
        host_certificates.ensure_front_proxy(config.paths.pki, authority, key)
        return config

    def _start_loop(self, config: Config) -> None:
        """Start the loop of controllers and nodes. The controllers catch up on their own."""
        self._stop = asyncio.Event()
        self._loop = loop = _Loop()
        run = RunConfig(
            kubeconfig=self.kubeconfig,
            root_ca=config.paths.pki / "ca.crt",
            # Imported in this thread: pytest's import hook fails on Python 3.11 if two threads use it at once.
            controllers=tuple(load(self._controllers)),
            own_accounts=False,
            settings={
                "node_grace_seconds": _NEVER,  # hollow nodes stay alive, however far the clock jumps
                "signing_key": (config.paths.pki / "ca.key").read_text(),
            },
        )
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


class _Loop(asyncio.SelectorEventLoop):
    """A loop whose timers follow a clock that can jump."""

    def time(self) -> float:
        return super().time() + clock.offset_seconds()


async def _until_next_timer() -> float:
    """The seconds until the loop's next timer; infinite if there is none."""
    loop = asyncio.get_running_loop()
    timers: list[asyncio.TimerHandle] = getattr(loop, "_scheduled", [])
    return min((timer.when() for timer in timers if not timer.cancelled()), default=float("inf")) - loop.time()


def _await_untainted(server: ApiServer, name: str) -> None:
    """Wait until the controller has removed a new Node's not-ready taint."""
    end = time.monotonic() + _UNTAINT_SECONDS_MAX
    while node := server.local.get({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}):
        if all(taint["key"] != _NOT_READY for taint in node["spec"].get("taints", ())):
            return
        if time.monotonic() > end:
            raise TimeoutError(f"node {name} still has the taint {_NOT_READY} after {_UNTAINT_SECONDS_MAX} s")
        time.sleep(_POLL_SECONDS)


def ensure_account(server: ApiServer) -> None:
    """Create the default namespace's ServiceAccount, so that tests need not wait for its controller."""
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": "default"}}
    if server.local.get(account) is None:
        server.local.create(account)


@contextlib.contextmanager
def temporary_folder() -> Any:
    """A folder that is deleted at the end, even if this process is killed."""
    parent = _TMPFS if os.access(_TMPFS, os.W_OK) else None
    folder = tempfile.mkdtemp(prefix="knarr-", dir=parent)
    # The shell waits until the pipe is closed, which the kernel does however this process ends.
    watcher = subprocess.Popen(
        ["/bin/sh", "-c", 'read -r _; rm -rf "$1"', "sh", folder], stdin=subprocess.PIPE, start_new_session=True
    )
    try:
        yield Path(folder)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        watcher.communicate(b"\n")  # a forked child may keep the pipe open
