"""A node's one watch of NetworkPolicies. It delivers the policies of the namespaces in which the node has pods.

The node must also know whether the cluster has any policy at all. Once a policy exists anywhere, no pod may forge
addresses. The watch has two states:

    no policy   The watch covers all namespaces. It is silent, and a new pod does not change it.
       |  ^
       |  |     down: an event arrives. up: the node holds no policy, and a list with `limit=1` is empty.
       v  |
    policies    The watch has the parameter `namespaces`. To add a namespace, the informer stops the watch, lists that
                namespace, and resumes at the watch's revision. Events that the list already includes are skipped.

All lists read the newest revision, so a master that lags cannot make a node forget a policy.
"""

import asyncio
import json
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from knarr.client import ApiError, Client, Informer
from knarr.client.informer import VersionSink
from knarr.client.resources import NETWORK_POLICIES
from knarr.kits.objects import Object
from knarr.kits.tasks import Latch
from knarr.network.copy_limits import CopyLimit, deny_all, policy_fields
from knarr.network.pacing import Pacer
from knarr.network.policy.peer_watches import UNUSED_SECONDS_MAX
from knarr.network.policy.policy_state import PolicyState
from knarr.network.services import Key
from knarr.network.watches import RecordEvent, Watch

log = logging.getLogger("knarr.network")

NAMESPACES_MAX = 256
"""The server's limit for the parameter.

A node with more namespaces gets all policies, and discards the others itself.
"""
RECHECK_SECONDS = 300.0
"""After one to two times this long, a node without policies of its own asks whether the cluster still has any."""

Namespaces = Callable[[], set[str]]


class PolicySink(VersionSink):
    """Drops policies outside the listed namespaces. Kubernetes sends every namespace's policies."""

    def __init__(self, handler: Callable[[Key, Object | None], None]) -> None:
        super().__init__(handler)
        self.listed: dict[str, int] = {}  # for each namespace, the revision up to which its events are skipped
        self.before_put: Callable[[], None] = lambda: None
        self.emptied = Latch()

    def add_namespace(self, namespace: str, body: bytes) -> str:
        """Load the complete list of a namespace's policies. Returns the list's revision."""
        self.listed[namespace] = 0
        try:
            revision, _ = self.page(body)
        except BaseException:
            self.remove_namespace(namespace)
            raise
        self._seen.clear()
        self.listed[namespace] = int(revision)
        return revision

    def remove_namespace(self, namespace: str) -> None:
        del self.listed[namespace]
        for key in [key for key in self.versions if key[0] == namespace]:
            self._drop(key, {})

    def _apply(self, event: Object) -> None:
        meta = event["object"]["metadata"]
        if int(meta["resourceVersion"]) > self.listed.get(meta["namespace"], 0):
            super()._apply(event)

    def _put(self, item: Object) -> None:
        self.before_put()
        if item["metadata"]["namespace"] in self.listed:
            super()._put(item)

    def _drop(self, key: Key, last: Object) -> None:
        if key in self.versions and len(self.versions) == 1:
            self.emptied.set()
        super()._drop(key, last)


class PolicyInformer(Informer):
    """Lists and watches as the module describes. needed: returns the namespaces of the node's pods."""

    _sink: PolicySink

    def __init__(self, client: Client, sink: PolicySink, needed: Namespaces, changed: Latch) -> None:
        super().__init__(client, NETWORK_POLICIES, sink, consistent=True, on_error_change=changed.set, paced=True)
        sink.before_put = self._notice_first_policy
        self.cluster_has_policies = False
        self._needed = needed
        self._changed = changed
        self._last_needed: dict[str, float] = {}
        self._progress = asyncio.Event()
        self._interruption: asyncio.Timeout | None = None
        self._is_outdated = False
        self._is_list_due = False

    def update_namespaces(self) -> None:
        """Update the watched namespaces to match the node's pods. Call it regularly.

        A namespace is still watched for a while after its last pod has left the node.
        """
        if not self.cluster_has_policies:
            return
        now = time.monotonic()
        before = self._last_needed
        recent = {name: needed_at for name, needed_at in before.items() if now - needed_at < UNUSED_SECONDS_MAX}
        self._last_needed = recent | dict.fromkeys(self._needed(), now)
        if self._last_needed.keys() != before.keys():
            self._interrupt()

    async def wait_for(self, namespaces: Namespaces) -> None:
        """Wait until the watch covers these namespaces, which must have pods on this node."""
        await self.synced.wait()
        while not self.covers(namespaces()):
            self.update_namespaces()
            self._progress.clear()
            await self._progress.wait()

    def covers(self, namespaces: set[str]) -> bool:
        return self.synced.is_set() and (not self.cluster_has_policies or namespaces <= self._sink.listed.keys())

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._notice_last_deletion())
            await super().run()

    async def list(self) -> None:
        first = await self._list_one()
        self.cluster_has_policies = bool(first.get("items"))
        self._sink.listed = dict.fromkeys(self._sink.listed if self.cluster_has_policies else (), 0)
        if self._sink.listed:
            self._select_listed()
            await super().list()
        else:
            self._sink.clear()
            self._revision = first["metadata"]["resourceVersion"]
            self.synced.set()
        self._changed.set()
        self._progress.set()

    async def follow(self) -> None:
        if self._is_list_due:
            self._is_list_due = False
            self._revision = ""
            return
        self.update_namespaces()
        self._is_outdated = False
        if self.cluster_has_policies:
            await self._list_changed_namespaces()
        if self._is_outdated:
            return
        self._select_listed()
        async with self._until_outdated():
            if self.cluster_has_policies and not self._sink.listed:
                self._clear_error()
                await asyncio.Future()
            await super().follow()

    async def _list_changed_namespaces(self) -> None:
        sink = self._sink
        for namespace in sink.listed.keys() - self._last_needed.keys():
            sink.remove_namespace(namespace)
        for namespace in sorted(self._last_needed.keys() - sink.listed.keys()):
            body = await self._client.request("GET", self.resource.path(namespace), params={})
            revision = sink.add_namespace(namespace, body)
            # The watch was paused while it had no namespaces, and its revision may have expired. Resume from this list.
            if len(sink.listed) == 1:
                self._revision = revision
            self._progress.set()

    def _select_listed(self) -> None:
        listed = self._sink.listed
        self._select["namespaces"] = ",".join(sorted(listed)) if len(listed) <= NAMESPACES_MAX else ""

    async def _list_one(self) -> Object:
        page: Object = json.loads(await self._client.request("GET", self._path, params={"limit": "1"}))
        return page

    def _notice_first_policy(self) -> None:
        """Handle the cluster's first policy. There was no policy before it, so no namespace needs a list."""
        if not self.cluster_has_policies:
            self.cluster_has_policies = True
            self.update_namespaces()
            self._sink.listed = dict.fromkeys(self._last_needed, 0)
            self._interrupt()
            self._changed.set()

    async def _notice_last_deletion(self) -> None:
        while True:
            await self._sink.emptied.wait(RECHECK_SECONDS * (1 + self._random.random()))
            if not self.cluster_has_policies or self._sink.versions:
                continue
            try:
                first = await self._list_one()
            except ApiError as error:
                log.warning("could not check whether any NetworkPolicy is left: error=%s", error)
                continue
            if not first.get("items"):
                self._is_list_due = True
                self._interrupt()

    async def _back_off(self, retry_after: float | None) -> None:
        async with self._until_outdated():  # A new pod should not wait for the retry of a rejected watch.
            await super()._back_off(retry_after)
        self._is_outdated = False

    def _interrupt(self) -> None:
        self._is_outdated = True
        if self._interruption is not None and not self._interruption.expired():
            self._interruption.reschedule(0)

    @asynccontextmanager
    async def _until_outdated(self) -> AsyncIterator[None]:
        interruption = asyncio.timeout(0 if self._is_outdated else None)
        try:
            async with interruption:
                self._interruption = interruption
                yield
        except TimeoutError:
            if not interruption.expired():
                raise
        finally:
            self._interruption = None


class PolicyWatch(Watch):
    """Passes the policies of the needed namespaces to the state."""

    sink: PolicySink
    informer: PolicyInformer

    def __init__(
        self, client: Client, record: RecordEvent, changed: Latch, state: PolicyState, needed: Namespaces
    ) -> None:
        limit = CopyLimit(policy_fields, deny_all)
        super().__init__(
            client, NETWORK_POLICIES, record, changed, state.put_policy, state.remove_policy, pacer=Pacer(), limit=limit
        )
        self.sink = PolicySink(self._dispatch)
        self.informer = PolicyInformer(client, self.sink, needed, changed)
