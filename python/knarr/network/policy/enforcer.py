"""Watches NetworkPolicies, and updates the tables `knarr-policies` accordingly: `ip`, `ip6` and `bridge`.

While a cluster has no policy, each node watches only for policies, and guards its ports (`port_guard.py`). Once a
policy exists, each node also watches the namespaces, its own pods, and the peers named in the policies of these pods
(`scopes.py`). A node holds only the policies of its pods' namespaces (`policy_watch.py`).
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from functools import partial

from knarr.client import ApiError, Client
from knarr.client.resources import NAMESPACES, NETWORK_POLICIES, PODS
from knarr.kits.objects import Object
from knarr.kits.tasks import Backoff, Latch
from knarr.network import replacements
from knarr.network.attachments import Attachment, LocalPods
from knarr.network.copy_limits import CopyLimit, peer_fields
from knarr.network.elements import DesiredState, Elements
from knarr.network.family import FAMILIES, IPV4, IPV6
from knarr.network.linux import kernel
from knarr.network.nft import HINT, Nft, NftError, Table
from knarr.network.pacing import ResumeTimer, run_cooperatively
from knarr.network.policy.peer_watches import PeerWatches
from knarr.network.policy.policies import Pod, is_in_pod_network, parse_pod_at
from knarr.network.policy.policy_state import PolicyState
from knarr.network.policy.policy_watch import PolicyWatch
from knarr.network.policy.port_guard import UNSUPPORTED, PortGuardTable, may_route, port_elements
from knarr.network.policy.scopes import Scope
from knarr.network.policy.table import PolicyTable
from knarr.network.reconcile import reconcile
from knarr.network.services import Key
from knarr.network.values import Warn
from knarr.network.watches import RecordEvent, Watch

log = logging.getLogger("knarr.network")

POD_FIELDS = ("metadata.labels", "spec.nodeName", "status.phase", "status.podIPs")
"""The mutable fields of a pod that policies depend on."""
SECURE_SECONDS_MAX = 30.0
NOT_LISTED = "the API server has not listed the networkpolicies"
NOT_ACCEPTED = "the kernel has not accepted the rules; see the conditions of the Node"


class NetworkError(Exception):
    """A pod's network policies are not enforced yet, so its containers must not start."""


class UnknownAttachment(NetworkError):
    """The runtime has lost the sandbox's CNI result, so its port cannot be guarded. Only a new sandbox helps."""


class Enforcer:
    """Enforces the policies for one node's pods."""

    def __init__(
        self,
        client: Client,
        record: RecordEvent,
        node: str,
        nft: Nft,
        cluster_cidr: str,
        local: LocalPods,
        own_network: Callable[[], bool] = lambda: True,  # returns whether pods use knarr's bridge
        enabled: bool = True,  # if False, the enforcer only removes its tables and counts the policies
        bridge: str = "",  # the bridge that is guarded even without policies; "" for any
    ) -> None:
        self._tables = {family: PolicyTable(nft, cluster_cidr, family) for family in FAMILIES}
        self._ports = PortGuardTable(nft)
        self._desired_ports = DesiredState()
        self._local = local
        self._state = state = PolicyState(node)
        self._changed = changed = Latch()
        self._needs_pods = asyncio.Event()
        self._waiting: dict[asyncio.Event, str] = {}
        self._resume_timer = ResumeTimer(state.pacer, changed.set)
        self._sandboxes: dict[str, tuple[Object, Pod]] = {}
        self._client = client
        self._own_network = own_network
        self._bridge = bridge
        self._has_applied = False
        self._enabled = enabled
        self._guards_ports = True
        self._watch = watch = partial(Watch, client, record=record, changed=changed)
        self.policies = PolicyWatch(client, record, changed, state, self._needed_namespaces)
        self._bound_pods: set[Key] = set()  # the pods in the pod network, even those without a sandbox yet
        self._labels: dict[Key, tuple[str, dict[str, str]]] = {}
        own = f"spec.nodeName={node}"
        self.pods = watch(
            PODS, put=self._put_pod, remove=self._remove_pod, field_selector=own, changed_fields=POD_FIELDS
        )
        self.peers = PeerWatches(self._watch_peers, changed)
        self.namespaces = watch(
            NAMESPACES, put=lambda item, _: state.put_namespace(item), remove=lambda key: state.remove_namespace(key[1])
        )

    def set_cluster_cidr(self, cluster_cidr: str) -> None:
        for table in self._tables.values():
            table.cluster_cidr = cluster_cidr
        self._changed.set()

    def _put_pod(self, pod: Object, warn: Warn) -> bool:
        meta = pod["metadata"]
        key, labels = (meta["namespace"], meta["name"]), (meta["uid"], meta.get("labels") or {})
        relabeled = self._labels.get(key) != labels
        self._labels[key] = labels
        self._bound_pods.discard(key)
        if is_in_pod_network(pod):
            self._bound_pods.add(key)
        return self._state.put_pod(pod, warn) or relabeled

    def _remove_pod(self, key: Key) -> None:
        self._labels.pop(key, None)
        self._bound_pods.discard(key)
        self._state.remove_pod(key)

    def _needed_namespaces(self) -> set[str]:
        running = {each.pod["metadata"]["namespace"] for each in self._local.pods()}
        return running | {namespace for namespace, _ in self._bound_pods}

    def _watch_peers(self, scope: Scope) -> Watch:
        name = scope.name

        def put(pod: Object, _warn: Warn) -> bool:
            self.peers.widen_if_duplicated(scope, (pod["metadata"]["namespace"], pod["metadata"]["name"]))
            return self._state.put_peer(name, pod)

        return self._watch(
            PODS,
            put=put,
            remove=lambda key: self._state.remove_pod((*key, name)),
            namespace=scope.namespace,
            label_selector=scope.labels,
            field_selector="status.podIP!=",
            limit=CopyLimit(peer_fields),
            changed_fields=POD_FIELDS,
        )

    async def run(self) -> None:
        """Watch the API until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self.policies.informer.run())
                await self.policies.wait_listed()
                tasks.create_task(reconcile(self.step, HINT, self._changed))
                await self._needs_pods.wait()
                tasks.create_task(self.namespaces.informer.run())
                tasks.create_task(self.pods.informer.run())
        finally:
            self.peers.pause()

    async def secure_pod(self, uid: str, new: bool = False) -> None:
        """Wait until the policies and the port guard apply to the pod's running sandbox. Raises NetworkError.

        new: the pod has had no container yet. The API is queried only for a new pod, so that containers can restart
        while the API is down.
        """
        running = [each for each in self._local.pods() if each.pod["metadata"]["uid"] == uid]
        if not running or not self._enabled:  # `running` is empty for a pod in the host's network.
            return
        namespace = running[0].pod["metadata"]["namespace"]
        await self._wait_for_policies(namespace, new)
        sandboxes = {each.sandbox_id for each in running}
        if not self._must_enforce() and sandboxes.isdisjoint(each.sandbox_id for each in self._default_attachments()):
            return
        applied = asyncio.Event()
        self._waiting[applied] = namespace
        self._changed.set()
        try:
            async with asyncio.timeout(SECURE_SECONDS_MAX):
                await applied.wait()
        except TimeoutError:
            raise NetworkError(f"network policies are not in force yet: {self._why_not_enforced()}") from None
        finally:
            del self._waiting[applied]
        unguarded = sandboxes - self._local.results().keys()
        if unguarded and self._own_network() and self.has_policies:
            reason = "the runtime has no CNI result for the sandbox; recreate the pod"
            raise UnknownAttachment(f"network policies cannot be enforced: {reason}")

    async def _wait_for_policies(self, namespace: str, new: bool) -> None:
        """Wait until the policy watch has the namespace's policies. Raises NetworkError.

        The policy watch may lag behind the pod watch, for example during a reconnect.
        """
        backoff = Backoff(0.02, 2.0)
        obstacle = NOT_LISTED
        try:
            async with asyncio.timeout(SECURE_SECONDS_MAX):
                await self.policies.informer.wait_for(lambda: {namespace})
                obstacle = "the API server does not respond"
                while new and (obstacle := await self._missing_policy_reason(namespace)):  # noqa: ASYNC110 - it asks
                    await asyncio.sleep(backoff.next())
        except TimeoutError:
            raise NetworkError(f"network policies are not in force yet: {obstacle}") from None

    async def _missing_policy_reason(self, namespace: str) -> str:
        """Why the watch may lack one of the namespace's policies; "" if no policy is missing."""
        try:
            listed = await self._client.list(NETWORK_POLICIES, namespace)
        except ApiError as error:
            return f"they cannot be listed: {error}"
        for meta in (item["metadata"] for item in listed["items"]):
            if not self.policies.has_handled((namespace, meta["name"]), meta["resourceVersion"]):
                return f"the node has not received the policy {meta['name']}"
        return ""

    @property
    def has_policies(self) -> bool:
        """Whether the cluster has any policy, even if no policy concerns this node."""
        return self.policies.informer.cluster_has_policies

    def has_egress_policy(self, namespace: str, address: str) -> bool:
        """Whether a policy limits the connections of the local pod with this IPv4 address."""
        return self._state.has_egress_policy(namespace, address)

    def describe_gap(self) -> str:
        """Why the rules of this node do not hold for all of its pods; "" if they do."""
        if not self._must_enforce():
            return ""
        bypassing = {sandbox_id for sandbox_id, each in self._local.results().items() if each.bypasses_host}
        for meta in (each.pod["metadata"] for each in self._local.pods() if each.sandbox_id in bypassing):
            if meta["namespace"] in self._state.policies:
                return f"NetworkPolicies are not enforced in {meta['namespace']}: its pods' network bypasses the host"
        return ""

    def describe_weakness(self) -> str:
        return UNSUPPORTED if not self._guards_ports and self._must_enforce() else ""

    def _must_enforce(self) -> bool:
        return self._enabled and self.has_policies and (self._own_network() or not replacements.enforcing_network())

    def _default_attachments(self) -> list[Attachment]:
        """The attachments whose ports are guarded while no policy is enforced."""
        if not self._enabled or not self._own_network():
            return []
        routers = {each.sandbox_id for each in self._local.pods() if may_route(each.pod)}
        return [each for each in self._local.attachments(self._bridge) if each.sandbox_id not in routers]

    def _why_not_enforced(self) -> str:
        if not self._must_enforce():
            return NOT_ACCEPTED
        for watch in (self.namespaces, self.pods):
            if not watch.informer.synced.is_set():
                return f"the API server has not listed the {watch.informer.resource.plural}"
        if not self._has_applied and not self.policies.informer.covers(self._needed_namespaces()):
            return NOT_LISTED
        if self.peers.unsynced_scopes():
            return "the API server has not listed the pods that they name"
        return NOT_ACCEPTED

    async def step(self) -> None:
        """Write the policies to nftables, and wake the pods that wait for them. Raises NftError, OSError."""
        if needed := self._must_enforce():
            self._needs_pods.set()
            await self.namespaces.informer.synced.wait()
            await self.pods.informer.synced.wait()
        self.policies.informer.update_namespaces()
        if needed and not self._has_applied:  # The previous process's rules stay until all policies are known.
            await self.policies.informer.wait_for(self._needed_namespaces)
            await self.policies.wait_listed()
        waiting = dict(self._waiting)
        if needed:
            await self._enforce(set(waiting.values()))
        else:
            self._state.sync_all()
            for desired in self._state.desired.values():
                desired.forget_changes()
            self.peers.set_needed(set())
            await self._guard_without_policies(has_new_pods=bool(waiting))
        self._has_applied = True
        for applied in waiting:
            applied.set()

    async def _guard_without_policies(self, has_new_pods: bool) -> None:
        """Remove the tables of policies, and keep only the port guard.

        If the kernel does not support the guard, loading it is retried only when there are new pods.
        """
        attachments = self._default_attachments()
        unused: list[Table] = [*self._tables.values(), *([] if attachments else [self._ports])]
        for table in unused:
            if not table.is_known_absent():
                await asyncio.to_thread(table.ensure_removed)
        if attachments and (self._guards_ports or has_new_pods):
            await self._guard_ports(port_elements(attachments, isolated=()))

    async def _enforce(self, starting: set[str]) -> None:
        """Apply the policies. Waits briefly for the lists of peer pods, so that allowed connections are not dropped.

        After a restart, the previous process's table stays until all peers are known.
        starting: the namespaces that have pods waiting to start.
        """
        state = self._state
        while True:
            state.set_running(self._running_pods())
            state.set_lost_watches(self._lost_watches())
            await run_cooperatively(state.sync_round(starting))
            self.peers.set_needed(state.scopes)
            await self.peers.wait()
            if self._has_applied or not self.peers.unsynced_scopes():
                break
            await asyncio.sleep(1.0)
        await run_cooperatively(state.sync_peers())
        self._resume_timer.set(state.dirty)
        self.policies.report_conflicts(state.problems)
        ports = port_elements(self._local.attachments(), state.isolated)
        changed_count = await self._tables[IPV4].follow(state.desired[IPV4])
        changed_count += await self._guard_ports(ports)
        if IPV6 in state.desired:  # IPv6 is last, so that its failure delays nothing else.
            changed_count += await self._tables[IPV6].follow(state.desired[IPV6])
        await asyncio.to_thread(self._configure_kernel)
        if changed_count:
            log.info("network policies applied: %d elements changed", changed_count)

    def _lost_watches(self) -> set[str]:
        """Return the names of the lost watches.

        If the namespace watch or the local pod watch is lost, all pod watches count as lost.
        """
        if self.namespaces.is_lost() or self.pods.is_lost():
            return {"", *(scope.name for scope in self.peers.scopes)}
        return {scope.name for scope in self.peers.lost()}

    def _running_pods(self) -> Iterator[Pod]:
        """Yield the running pods. The labels come from our own watch, because it may be ahead of the agent's watch."""
        known, self._sandboxes = self._sandboxes, {}
        for local in self._local.pods():
            item, pod = known.get(local.address, (None, None))
            if pod is None or item is not local.pod or pod.addresses != local.addresses:
                pod = parse_pod_at(local.pod, local.addresses, here=True)
            self._sandboxes[local.address], meta = (local.pod, pod), local.pod["metadata"]
            uid, labels = self._labels.get((meta["namespace"], meta["name"]), ("", {}))
            yield pod._replace(labels=labels) if uid == meta["uid"] and not self.pods.informer.error else pod

    async def _guard_ports(self, ports: Elements) -> int:
        if "addresses6" in ports.maps:
            self._ports.add_ipv6()
        self._desired_ports.put((), ports)
        try:
            changed_count = await self._ports.follow(self._desired_ports)
            self._guards_ports = True
        except NftError:
            if await asyncio.to_thread(self._ports.is_supported):
                raise
            changed_count = 0
            self._guards_ports = False
        return changed_count

    def _configure_kernel(self) -> None:
        kernel.configure()  # without br_netfilter, the rules are not in force between pods of this node
        if IPV6 in self._state.desired:
            kernel.set_sysctl(kernel.IPV6_BRIDGE_FILTER, "1")
        else:
            self._tables[IPV6].ensure_removed()
