"""Generates the keys of podCertificate projections, requests their certificates, and renews keys and certificates.

    new key --> PodCertificateRequest --> Issued --> wait until beginRefreshAt --> new key ...
                  ^            |     '--> Denied or Failed: no more requests
                  '-- deleted -'

A key is only in memory and in the pod's tmpfs. Source: Kubernetes, pkg/kubelet/podcertificate.
"""

import asyncio
import base64
import math
import random
import secrets
import time
from collections import Counter
from collections.abc import Callable, Hashable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from knarr.client import ApiError
from knarr.client.informer import Informer, VersionSink
from knarr.client.protocol import Client, Object
from knarr.client.resources import POD_CERTIFICATE_REQUESTS, SERVICE_ACCOUNTS
from knarr.kits.crypto.pem import normalized_certificates
from knarr.kits.prometheus import Family, Sample
from knarr.kits.shares import FairThreads
from knarr.kits.tasks import Backoff, TaskSet
from knarr.kits.text.gofmt import quoted
from knarr.kits.text.timestamps import seconds_or_zero
lazy from knarr.kits.crypto.certificates import make_key_and_request  # loads OpenSSL

from .errors import VolumeError

FIRST_WAIT_SECONDS = 3.0
"""How long a pod waits for its signers before that is reported as a failure."""
CHECK_SECONDS = 60.0
"""How often the clock is read. It is also the least time between two certificates, should the clock be wrong."""
JITTER_SECONDS_MAX, OVERDUE_SECONDS = 300.0, 600.0
UNSEEN_SECONDS = 600.0
"""A request that the watch has not shown after this time counts as deleted."""
RETRY_SECONDS_FIRST, RETRY_SECONDS_LAST = 0.5, 60.0
KEY_THREADS = FairThreads(2, 1, "pod-keys")

_NOT_ISSUED = "credential bundle is not issued yet"
_WARNINGS = {
    "overdue_for_refresh": ("CertificateOverdueForRefresh", "PodCertificate refresh overdue"),
    "expired": ("CertificateExpired", "PodCertificate expired"),
}

Warn = Callable[[str, str], None]


class Credential(NamedTuple):
    key: bytes  # PEM
    chain: bytes
    refresh_at: float  # Unix time
    expires: float


@dataclass
class _Projection:
    source: Mapping[str, Any]
    credential: Credential | None = None
    error: str = _NOT_ISSUED  # why the projection has no credential
    refusal: str = ""  # "denied" or "failed"
    answered: asyncio.Event = field(default_factory=asyncio.Event)

    def state(self, now: float) -> str:
        if self.credential is None:
            return "not_yet_issued"
        if now > self.credential.expires:
            return "expired"
        return "overdue_for_refresh" if now > self.credential.refresh_at + OVERDUE_SECONDS else "fresh"


@dataclass
class _Pod:
    namespace: str
    name: str
    uid: str
    account: str
    warn: Warn
    wait_deadline: float
    projections: dict[Hashable, _Projection] = field(default_factory=dict)
    tasks: list[asyncio.Task[None]] = field(default_factory=list)


class PodCertificates:
    """Requests and renews the certificates of the node's pods.

    node: returns the Node object. changed: called with the uid of a pod whose volumes need a refresh.
    """

    def __init__(
        self,
        client: Client,
        node: Callable[[], Mapping[str, Any]],
        changed: Callable[[str], None],
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._client, self._node, self._changed, self._clock = client, node, changed, clock
        self._pods: dict[str, _Pod] = {}
        self._pending: dict[tuple[str, str], asyncio.Future[Object | None]] = {}
        self._requests = VersionSink(self._on_change)
        self._watch: asyncio.Task[None] | None = None
        self._tasks = TaskSet("pod-certificates")

    async def get(self, pod: Mapping[str, Any], key: Hashable, source: Mapping[str, Any], warn: Warn) -> Credential:
        """The newest credential of the pod's projection `key`. The first call requests it. Raises VolumeError."""
        owner = self._pods.get(pod["metadata"]["uid"]) or self._add_pod(pod, warn)
        if (projection := owner.projections.get(key)) is None:
            projection = owner.projections[key] = _Projection(source)
            for run in (self._renew, self._warn_when_late):
                name = f"pod/{owner.namespace}/{owner.name}/certificate"
                owner.tasks.append(self._tasks.supervise(name, partial(run, owner, projection), critical=False))
        with suppress(TimeoutError):
            async with asyncio.timeout_at(owner.wait_deadline):
                await projection.answered.wait()
        if projection.credential is None:
            raise VolumeError(projection.error)
        return projection.credential

    def forget(self, uid: str) -> None:
        for task in self._pods.pop(uid).tasks if uid in self._pods else ():
            task.cancel()
        if not self._pods and self._watch is not None:
            self._watch.cancel()
            self._watch = None

    async def close(self) -> None:
        await self._tasks.close()

    def metrics(self) -> Family:
        projections = (each for pod in self._pods.values() for each in pod.projections.values())
        counts = Counter((each.source["signerName"], each.refusal or each.state(self._clock())) for each in projections)
        samples = [Sample({"signer_name": signer, "state": state}, count) for (signer, state), count in counts.items()]
        return Family("kubelet_podcertificate_states", "gauge", "Certificates of pods, by signer and state.", samples)

    def _add_pod(self, pod: Mapping[str, Any], warn: Warn) -> _Pod:
        if self._watch is None:
            selector = f"spec.nodeName={self._node()['metadata']['name']}"
            informer = Informer(self._client, POD_CERTIFICATE_REQUESTS, self._requests, field_selector=selector)
            self._watch = self._tasks.supervise("pod-certificates", informer.run, critical=False)
        namespace, name, uid = (pod["metadata"][key] for key in ("namespace", "name", "uid"))
        account = pod["spec"].get("serviceAccountName") or "default"
        deadline = asyncio.get_running_loop().time() + FIRST_WAIT_SECONDS
        self._pods[uid] = _Pod(namespace, name, uid, account, warn, deadline)
        return self._pods[uid]

    def _on_change(self, key: tuple[str, str], request: Object | None) -> None:
        answer = self._pending.get(key)
        if answer is not None and not answer.done() and (request is None or _verdict(request)):
            answer.set_result(request)

    async def _renew(self, pod: _Pod, projection: _Projection) -> None:
        loop = asyncio.get_running_loop()
        while not projection.refusal:
            if self._clock() >= (projection.credential.refresh_at if projection.credential else -math.inf):
                key, proof = await loop.run_in_executor(KEY_THREADS, _generate_key, projection.source["keyType"])
                _apply_answer(pod, projection, key, await self._request_until_answered(pod, projection, proof))
                projection.answered.set()
                self._changed(pod.uid)
            await asyncio.sleep(CHECK_SECONDS)

    async def _warn_when_late(self, pod: _Pod, projection: _Projection) -> None:
        state = ""
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            before, state = state, projection.state(self._clock())
            if state != before and state in _WARNINGS:
                pod.warn(*_WARNINGS[state])

    async def _request_until_answered(self, pod: _Pod, projection: _Projection, proof: bytes) -> Object:
        backoff = Backoff(RETRY_SECONDS_FIRST, RETRY_SECONDS_LAST)
        while True:
            # Choose the name here, because the signer's answer can arrive before the response to the creation.
            key = pod.namespace, f"req-{secrets.token_hex(8)}"
            answer = self._pending[key] = asyncio.get_running_loop().create_future()
            try:
                await self._create_request(key[1], pod, projection.source, proof)
                projection.error = _NOT_ISSUED
                await asyncio.wait([answer], timeout=UNSEEN_SECONDS)
                if (answer.done() or key in self._requests.versions) and (request := await answer) is not None:
                    return dict(request)
            except ApiError as error:
                # Strip the request's random name from the message. Each distinct message would create a new Event.
                reason = str(error).replace(f' "{key[1]}"', "")
                projection.error = f"{_NOT_ISSUED}: could not create a PodCertificateRequest: {reason}"
            finally:
                del self._pending[key]
            await asyncio.sleep(backoff.next())

    async def _create_request(self, name: str, pod: _Pod, source: Mapping[str, Any], proof: bytes) -> None:
        account, node = await self._client.get(SERVICE_ACCOUNTS, pod.account, pod.namespace), self._node()["metadata"]
        owner = {"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid}
        request = {
            "apiVersion": POD_CERTIFICATE_REQUESTS.api_version,
            "kind": POD_CERTIFICATE_REQUESTS.kind,
            "metadata": {"name": name, "ownerReferences": [owner]},
            "spec": {
                "signerName": source["signerName"],
                "podName": pod.name,
                "podUID": pod.uid,
                "serviceAccountName": pod.account,
                "serviceAccountUID": account["metadata"]["uid"],
                "nodeName": node["name"],
                "nodeUID": node["uid"],
                "maxExpirationSeconds": source.get("maxExpirationSeconds"),
                "stubPKCS10Request": base64.b64encode(proof).decode(),
                "unverifiedUserAnnotations": source.get("userAnnotations"),
            },
        }
        await self._client.create(POD_CERTIFICATE_REQUESTS, request, pod.namespace)


def _generate_key(key_type: str) -> tuple[bytes, bytes]:
    return make_key_and_request(key_type)


def _verdict(request: Object) -> Mapping[str, str]:
    """The condition with which the signer has answered, or {}."""
    conditions = (request.get("status") or {}).get("conditions") or ()
    return next((each for each in conditions if each["type"] in ("Issued", "Denied", "Failed")), {})


def _apply_answer(pod: _Pod, projection: _Projection, key: bytes, request: Object) -> None:
    verdict, status = _verdict(request), request["status"]
    if verdict["type"] == "Issued":
        chain = b"".join(normalized_certificates(status["certificateChain"]))
        refresh_at = seconds_or_zero(status["beginRefreshAt"]) + random.uniform(0, JITTER_SECONDS_MAX)
        projection.credential = Credential(key, chain, refresh_at, seconds_or_zero(status["notAfter"]))
        return
    reason, message = (f"{name}={quoted(verdict.get(name, ''))}" for name in ("reason", "message"))
    projection.refusal = verdict["type"].lower()
    projection.error = f"PodCertificateRequest was permanently {projection.refusal}: {reason} {message}"
    name = f"{pod.namespace}/{request['metadata']['name']}"
    outcome = "was denied" if verdict["type"] == "Denied" else "failed"
    pod.warn(verdict["type"], f"PodCertificateRequest {name} {outcome}, {reason}, {message}")
