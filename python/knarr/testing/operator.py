"""An operator in a `Cluster`. It has exactly its generated roles, and its first mistake fails the test."""

import asyncio
import re
import threading
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import Any, Final

from knarr.client.errors import ApiError, Conflict, NotFound
from knarr.client.impersonation import with_impersonation
from knarr.client.kubeconfig import Connection
from knarr.controllers.runtime.declare import Controller
from knarr.controllers.runtime.plan import Write
from knarr.operators.arguments import UsageError
from knarr.operators.rbac import roles
from knarr.operators.rewrites import EndlessWritesError
from knarr.operators.running import Operator
from knarr.operators.settling import settle
from knarr.sdk.sync import SyncClient

_POLL_SECONDS: Final = 0.005
_SETTLE_SECONDS_MAX: Final = 5.0  # The wait is limited, because some operators never become idle.
# The limit is generous, because detecting an endless loop of status writes takes 10 s even on an idle machine.
_FINISH_SECONDS_MAX: Final = 120.0
_BUGS: Final = (TypeError, AttributeError, NameError, SystemExit)
# These errors are recognized by their messages. They have no distinct `reason` in the Status, and quotas and webhooks
# respond with the same codes.
_DENIED: Final = re.compile(r'User "[^"]*" cannot |attempting to grant RBAC permissions')
_MALFORMED: Final = re.compile(
    r"strict decoding.*|failed to create typed patch.*|cannot unmarshal.*|field not declared in schema", re.DOTALL
)


class OperatorError(Exception):
    """An operator in a `Cluster` has made a mistake, such as an undeclared write or an unknown field, and has stopped.

    It is raised once: by `add_operator`, by a current or later call of the cluster's clients, or at the test's end.
    """


class StrictOperator(Operator):
    """An operator that stops at its first mistake, and saves the error to be raised in the test's thread."""

    is_strict = True

    def __init__(self, controllers: Sequence[Controller], admin: Connection, namespace: str, account: str) -> None:
        user = f"system:serviceaccount:{namespace or 'default'}:{account}"
        super().__init__(controllers, replace(admin, headers=with_impersonation((), user, "", ())), namespace)
        self.account = account
        self.names = {each.name for each in controllers}
        self.last_failure = ""
        self.has_test_failed = False
        self._is_finishing = False
        self._admin = admin
        self._mistake: OperatorError | None = None
        self._test_threads = (threading.current_thread(), threading.main_thread())
        self._stop = asyncio.Event()
        self._ended: Future[None] = Future()
        self._cleanup = ExitStack()

    def report(self, problem: str) -> None:
        raise UsageError(problem)

    def check_write(self, write: Write) -> None:
        super().check_write(write)
        if self.namespace and write.resource.namespaced and write.namespace != self.namespace:
            self.report(f"it writes in the namespace {write.namespace}, but its roles are for {self.namespace}")

    def on_failure(self, controller: str, key: str, error: BaseException) -> None:
        if isinstance(error, Conflict):
            return
        self.rewrites[controller].on_failure(key)
        if self._is_finishing and not isinstance(error, EndlessWritesError):
            return  # The test may have removed what the operator needs, such as the namespace with its roles.
        where = f"operator {controller}, key {key}" if key else f"operator {controller}"
        cause = _describe_mistake(error)
        self.last_failure = f"{where}: {cause or _describe(error)}"
        if cause and not self._stop.is_set():
            mistake = OperatorError(self.last_failure)
            mistake.__cause__ = error
            self._mistake = mistake
            self._stop.set()

    def start(self, loop: asyncio.AbstractEventLoop, settings: Mapping[str, Any]) -> None:
        """Start the operator. Returns once it has reconciled the existing objects, or is waiting for something else."""
        client = self._cleanup.enter_context(SyncClient(self._admin))
        first = replace(self.controllers[0], account=self.account)
        for item in roles(first, *self.controllers[1:], watch_namespace=self.namespace, lease="")[1:]:
            for named in (item["metadata"], item.get("roleRef")):
                if named:  # Add a prefix, because the test may apply the operator's roles itself.
                    named["name"] = f"knarr:test:{named['name']}"
            self._cleanup.callback(_delete, client, client.apply(item))
        self._ended = asyncio.run_coroutine_threadsafe(self.serve(self._stop, settings=settings), loop)
        self._cleanup.callback(self._ended.result)
        self._cleanup.callback(loop.call_soon_threadsafe, self._stop.set)
        while not self._ended.done() and not self.compared.is_set():
            time.sleep(_POLL_SECONDS)
        self._cleanup.callback(self._finish, loop)
        self._wait_until(loop, self._has_settled)
        self.raise_mistake()

    def _wait_until(self, loop: asyncio.AbstractEventLoop, check: Callable[[], Coroutine[Any, Any, bool]]) -> None:
        end = time.monotonic() + _SETTLE_SECONDS_MAX
        with suppress(TimeoutError):
            while (left := end - time.monotonic()) > 0 and not self._ended.done():
                if asyncio.run_coroutine_threadsafe(check(), loop).result(left):
                    break
                time.sleep(_POLL_SECONDS)

    def _finish(self, loop: asyncio.AbstractEventLoop) -> None:
        """Wait at the end of a test until the operator is idle.

        A short test would otherwise end before an endless loop of writes is detected.
        """
        if self.has_test_failed or self._ended.done():
            return
        self._is_finishing = True
        with suppress(TimeoutError):
            asyncio.run_coroutine_threadsafe(settle(self, self._stop), loop).result(_FINISH_SECONDS_MAX)

    async def _has_settled(self) -> bool:
        watched = {watch.resource for each in self.controllers for watch in each.watches}
        # Do not wait if a watched kind is not served, or if a reconcile is `async`. The operator may then need
        # something that the test has yet to provide.
        if watched - self.served.keys() or self.has_effects:
            return True
        return bool(self.queues) and all(queue.idle() for queue in self.queues.values())

    @property
    def is_running(self) -> bool:
        return not self._stop.is_set()

    def why_waiting(self) -> str:
        """Names the kinds without which the operator cannot start."""
        missing = () if self.queues else self.required - self.served.keys()
        return "; ".join(f"operator {self.controllers[0].name}: the server has no {each}" for each in missing)

    def raise_mistake(self) -> None:
        """Raise the operator's mistake, but only in the test's thread.

        The operator's own code may use the cluster's client too.
        """
        __tracebackhide__ = True
        if self._mistake is not None and threading.current_thread() in self._test_threads:
            mistake, self._mistake, self.last_failure = self._mistake, None, ""
            raise mistake

    def stop(self) -> None:
        self._cleanup.close()
        self.raise_mistake()

    def annotate(self, error: BaseException) -> None:
        """Add the operator's last failure to the exception of a failed test."""
        note = self.last_failure or self.why_waiting()
        if note and self.is_running and note not in getattr(error, "__notes__", ()):
            error.add_note(note)


def _delete(client: SyncClient, item: Any) -> None:
    with suppress(NotFound):  # The test may have deleted the object's namespace.
        client.delete(item)


def _describe(error: BaseException) -> str:
    """An error as text. Most errors get their class's name, because a KeyError, for example, says little without it."""
    return str(error) if isinstance(error, (ApiError, UsageError)) else f"{type(error).__name__}: {error}"


def _describe_mistake(error: BaseException) -> str:
    """Describe the operator's mistake. Returns "" if a correct operator can get this error too."""
    if not isinstance(error, ApiError):
        return _describe(error) if isinstance(error, _BUGS) else ""
    if error.code == 403 and _DENIED.search(error.message):
        return f"{error.message}; declare it in the controller's `writes`"
    if malformed := _MALFORMED.search(error.message):
        return malformed[0]  # The text before the match may quote the whole object.
    return error.message if error.code == 415 else ""


class RunningOperator:
    """The result of `Cluster.add_operator`. Use it in a `with` block to stop the operator at the end of a test."""

    def __init__(self, operator: StrictOperator) -> None:
        self._operator = operator

    def __enter__(self) -> RunningOperator:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None:
            self._operator.annotate(error)
            self._operator.has_test_failed = True
        self.stop()

    def stop(self) -> None:
        """Cancel the operator's reconciles, wait for their end, and remove its roles. Raises OperatorError for a
        mistake that has not been reported yet. Later calls do nothing."""
        self._operator.stop()
