"""Follows Traefik's own objects on the leading master, and decides when Traefik can answer ACME challenges."""

import re
import time
from collections.abc import Callable, Mapping
from enum import IntEnum
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.informer import Informer, ObjectSink
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, DAEMON_SETS, INGRESS_CLASSES, PODS, SERVICES
from knarr.ingress import health
from knarr.ingress.objects import WITHOUT_ACME
from knarr.ingress.settings import NAME, NAMESPACE
from knarr.kits.objects import at, is_ready
from knarr.kits.tasks import Latch, TaskSet

ROLLOUT_SECONDS_MAX: Final = 120
_CHALLENGE_PLUGIN: Final = "--experimental.localplugins.challenge."
_THUMBPRINT: Final = re.compile(r'"thumbprint": "[^"]')
_FILES: Final = "knarr.dev/files"  # a hash of the files that a pod has read


class Orders(IntEnum):
    """Which ACME orders may be placed."""

    NONE = 0
    RENEWALS = 1
    ALL = 2


class ChallengeGate:
    """Delays ACME orders until Traefik's rollout has ended, because the ACME server may send a challenge to any node.

    One stuck pod must not stop all orders, so the wait has a time limit. When the limit is reached, all ready pods may
    still have outdated files, which may not name the current ACME account. Then only renewals are allowed, because the
    outdated pods did answer the challenges for the existing certificates.
    """

    def __init__(self) -> None:
        self.allowed = Orders.NONE
        self.deadline: float | None = None  # the end of the present wait

    def update(self, objects: Mapping[Resource, Object], ready_pods: list[Object], now: float) -> None:
        """Update `allowed`. objects: Traefik's ConfigMap, DaemonSet and Service, as far as they exist."""
        possible = _possible_orders(objects, ready_pods)
        self.allowed = min(self.allowed, possible)
        if self.deadline is None:
            self.deadline = now + ROLLOUT_SECONDS_MAX
        if now >= self.deadline or (possible == Orders.ALL and _is_rolled_out(objects, ready_pods)):
            self.allowed = possible
        if self.allowed == possible:
            self.deadline = None


def _possible_orders(objects: Mapping[Resource, Object], ready_pods: list[Object]) -> Orders:
    has_account = _THUMBPRINT.search(at(objects.get(CONFIG_MAPS), "data", "acme.yaml") or "")
    pods = [pod for pod in ready_pods if _answers_challenges(pod)]
    if not (has_account and pods and SERVICES in objects):
        return Orders.NONE
    return Orders.ALL if any(_has_present_files(pod, objects) for pod in pods) else Orders.RENEWALS


def _is_rolled_out(objects: Mapping[Resource, Object], ready_pods: list[Object]) -> bool:
    if health.rollout_problem(objects[DAEMON_SETS]) or not health.addresses_of(objects[SERVICES]):
        return False
    return all(_has_present_files(pod, objects) for pod in ready_pods)


def _answers_challenges(pod: Object) -> bool:
    if at(pod, "metadata", "annotations", WITHOUT_ACME):
        return False
    return any(each.startswith(_CHALLENGE_PLUGIN) for each in pod["spec"]["containers"][0].get("args") or ())


def _has_present_files(pod: Object, objects: Mapping[Resource, Object]) -> bool:
    template = at(objects.get(DAEMON_SETS), "spec", "template")
    return bool(template) and at(pod, "metadata", "annotations", _FILES) == at(
        template, "metadata", "annotations", _FILES
    )


class Traefik:
    """The present state of Traefik. Each listener is called after a change."""

    def __init__(self, client: HttpClient) -> None:
        self.gate = ChallengeGate()
        self.listeners: list[Callable[[], None]] = []
        self._changed = Latch()
        self._sinks: dict[Resource, ObjectSink] = {}
        self._informers = []
        for resource in (CONFIG_MAPS, DAEMON_SETS, INGRESS_CLASSES, PODS, SERVICES):
            sink = self._sinks[resource] = ObjectSink(lambda *_: self._changed.set())
            labels, fields = (
                (f"app.kubernetes.io/name={NAME}", "") if resource == PODS else ("", f"metadata.name={NAME}")
            )
            informer = Informer(
                client,
                resource,
                sink,
                namespace=NAMESPACE if resource.namespaced else "",
                label_selector=labels,
                field_selector=fields,
            )
            self._informers.append(informer)

    def find(self, resource: Resource) -> Object | None:
        """Traefik's ConfigMap, DaemonSet, IngressClass or Service."""
        return next(iter(self._sinks[resource].objects.values()), None)

    def ready_pods(self) -> list[Object]:
        pods = self._sinks[PODS].objects.values()
        return [pod for pod in pods if is_ready(pod) and "deletionTimestamp" not in pod["metadata"]]

    async def wait_until_known(self) -> None:
        for informer in self._informers:
            await informer.synced.wait()

    async def run(self) -> None:
        """Runs until cancelled."""
        tasks = TaskSet("traefik")
        try:
            for informer in self._informers:
                tasks.supervise(informer.resource.plural, informer.run)
            await self.wait_until_known()
            while True:
                objects = {each: found for each in (CONFIG_MAPS, DAEMON_SETS, SERVICES) if (found := self.find(each))}
                self.gate.update(objects, self.ready_pods(), time.monotonic())
                for listener in self.listeners:
                    listener()
                await self._changed.wait(self.gate.deadline and self.gate.deadline - time.monotonic())
        finally:
            await tasks.close()
