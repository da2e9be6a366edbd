"""Watches NetworkPolicies, and updates the tables `ip knarr-policies` and `bridge knarr-policies` accordingly.

As long as a cluster has no policy, its nodes watch nothing else for them. From the first one on, each node also watches
all pods and namespaces, because any of them may be selected.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from typing import Any

from knarr.client import ApiError, Client, Resource
from knarr.kits.tasks import Backoff, Latch
from knarr.network import kernel
from knarr.network.attachments import LocalPod, LocalPods
from knarr.network.elements import Elements
from knarr.network.nft import HINT, Nft, PolicyTable
from knarr.network.policies import INGRESS, Pod, State, pod_at
from knarr.network.port_guard import PortGuardTable, port_elements
from knarr.network.reconcile import reconcile
from knarr.network.watches import NAMESPACES, Record, Watch

log = logging.getLogger("knarr.network")

POLICIES = Resource("networking.k8s.io", "v1", "networkpolicies", "NetworkPolicy")
PODS = Resource("", "v1", "pods", "Pod")
IDENTITY = ("namespace", "name", "uid", "resourceVersion")
SECURE_SECONDS_MAX = 30.0
OTHER_ENFORCERS = ("cali", "cilium_", "antrea-", "kube-bridge", "ovn")
"""How the links of networks that enforce policies themselves begin: Calico, Cilium, Antrea, kube-router, OVN."""


class NetworkError(Exception):
    """A pod's containers must not start yet."""


class Enforcer:
    """Enforces the policies for one node's pods. own_network: False if the runtime has brought its own."""

    def __init__(
        self,
        client: Client,
        record: Record,
        node: str,
        nft: Nft,
        cluster_cidr: str,
        local: LocalPods,
        own_network: bool = True,
    ) -> None:
        self._table, self._ports, self._local = PolicyTable(nft, cluster_cidr), PortGuardTable(nft), local
        self._state = state = State(node)
        self._changed = changed = Latch()
        self._needs_pods = asyncio.Event()
        self._waiting: set[asyncio.Event] = set()
        self._client, self._own_network = client, own_network
        self.policies = Watch(client, POLICIES, record, changed, state.put_policy, state.remove_policy)
        self.pods = Watch(client, PODS, record, changed, state.put_pod, state.remove_pod, known_of)
        self.namespaces = Watch(
            client,
            NAMESPACES,
            record,
            changed,
            lambda item, _warn: state.put_namespace(item),
            lambda key: state.remove_namespace(key[1]),
        )

    async def run(self) -> None:
        """Watch the API until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.policies.informer.run())
            await self.policies.informer.synced.wait()
            tasks.create_task(reconcile(self.step, HINT, self._changed))
            await self._needs_pods.wait()
            tasks.create_task(self.namespaces.informer.run())
            tasks.create_task(self.pods.informer.run())

    async def secure_pod(self, uid: str, new: bool = False) -> None:
        """Wait until the policies for the pod's running sandbox are in force. Raises NetworkError.

        new: it has had no container yet. Later ones must be able to start while the API server is away.
        """
        found = [each for each in self._local.pods() if each.pod["metadata"]["uid"] == uid]
        if not found:  # it uses the host's network
            return
        if new:
            await self._catch_up(found[0].pod["metadata"]["namespace"])
        if self.policies.informer.synced.is_set() and not self._is_needed():
            return
        sandboxes = {each.sandbox_id for each in found}
        applied = asyncio.Event()
        self._waiting.add(applied)
        self._changed.set()
        try:
            async with asyncio.timeout(SECURE_SECONDS_MAX):
                await applied.wait()
        except TimeoutError:
            raise NetworkError(f"network policies are not in force yet: {self._obstacle()}") from None
        finally:
            self._waiting.discard(applied)
        unguarded = sandboxes - {each.sandbox_id for each in self._local.attachments()}
        if unguarded and self._own_network and self._state.policies:
            raise NetworkError("network policies cannot be enforced: the runtime has no CNI result for the sandbox")

    async def _catch_up(self, namespace: str) -> None:
        """Wait until the watch has the namespace's policies. It may be behind that of the pods, for example while it
        connects again. Raises NetworkError."""
        backoff, obstacle = Backoff(0.02, 2.0), "the API server does not respond"
        try:
            async with asyncio.timeout(SECURE_SECONDS_MAX):
                while obstacle := await self._missing_policy(namespace):  # noqa: ASYNC110 - it asks the server
                    await asyncio.sleep(backoff.next())
        except TimeoutError:
            raise NetworkError(f"network policies are not in force yet: {obstacle}") from None

    async def _missing_policy(self, namespace: str) -> str:
        """Why the watch may lack a policy of the namespace; "" if it has all."""
        try:
            listed = await self._client.list(POLICIES, namespace)
        except ApiError as error:
            return f"they cannot be listed: {error}"
        for meta in (item["metadata"] for item in listed["items"]):
            known = self.policies.sink.objects.get((namespace, meta["name"]))
            if known is None or int(known["metadata"]["resourceVersion"]) < int(meta["resourceVersion"]):
                return f"the node has not received the policy {meta['name']}"
        return ""

    def _is_needed(self) -> bool:
        if not self._state.policies:
            return False
        return self._own_network or not any(name.startswith(OTHER_ENFORCERS) for _, name in socket.if_nameindex())

    def _obstacle(self) -> str:
        for watch in (self.policies, self.namespaces, self.pods) if self._state.policies else (self.policies,):
            if not watch.informer.synced.is_set():
                return f"the API server has not listed the {watch.informer.resource.plural}"
        return "the kernel has not accepted the rules; see the conditions of the Node"

    async def step(self) -> None:
        """Bring the kernel up to date, and release the pods that waited for it. Raises NftError, OSError."""
        if needed := self._is_needed():
            self._needs_pods.set()
            await self.namespaces.informer.synced.wait()
            await self.pods.informer.synced.wait()
        waiting = list(self._waiting)
        if needed:
            self._state.set_running(map(self._running, self._local.pods()))
            rules = self._state.settle()
            ports = port_elements(self._local.attachments(), rules.maps.get(INGRESS, {}))
            await asyncio.to_thread(self._apply, rules, ports)
        else:
            await asyncio.to_thread(self._remove)
        for applied in waiting:
            applied.set()

    def _running(self, local: LocalPod) -> Pod:
        """Prefers our copy of the Pod, because a change of its labels may have woken us before the agent saw it."""
        meta = local.pod["metadata"]
        item = self.pods.sink.objects.get((meta["namespace"], meta["name"]), local.pod)
        return pod_at(item if item["metadata"]["uid"] == meta["uid"] else local.pod, local.address, here=True)

    def _apply(self, rules: Elements, ports: Elements) -> None:
        if touched := self._table.apply(rules) + self._ports.apply(ports):
            log.info("network policies applied: %d elements changed", touched)
        kernel.configure()  # without br_netfilter, the rules are not in force between pods of this node

    def _remove(self) -> None:
        self._table.keep_removed()
        self._ports.keep_removed()


def known_of(pod: dict[str, Any]) -> dict[str, Any]:
    """The fields of a Pod that matter here: a cluster may have many."""
    meta, spec, status = pod["metadata"], pod.get("spec") or {}, pod.get("status") or {}
    ports = ("containers", "initContainers")
    return {
        "metadata": {key: meta[key] for key in (*IDENTITY, "labels") if key in meta},
        "spec": {key: spec[key] for key in ("nodeName", "hostNetwork") if key in spec}
        | {key: [{"ports": each["ports"]} for each in spec.get(key) or () if "ports" in each] for key in ports},
        "status": {key: status[key] for key in ("phase", "podIPs") if key in status},
    }
