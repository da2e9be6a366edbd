"""Gets the client certificates of hollow nodes from the cluster, with CertificateSigningRequests that the run approves.

All certificates have the same key, which exists only in the run's memory. Kubernetes cannot revoke a certificate, but
that of a node permits next to nothing once its Node and pods are gone.
"""

import asyncio
import base64
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from itertools import batched
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.x509.oid import NameOID

from knarr.client.errors import NotFound
from knarr.client.http import HttpClient
from knarr.client.resources import CERTIFICATE_SIGNING_REQUESTS as REQUESTS
from knarr.conventions.load_runs import LABEL
from knarr.kits.crypto.certificates import PEM
from knarr.kits.objects import at
from knarr.kits.polling import Polls
from knarr.load.progress import Progress, ProgressBoard

NODES_GROUP: Final = "system:nodes"
_BATCH: Final = 128  # requests that wait for their signature at the same time
_SIGNING_SECONDS_MAX: Final = 30.0
_POLL_SECONDS: Final = 0.1
_VALID_SECONDS: Final = 7 * 24 * 3600  # longer than any run
_APPROVAL: Final = {"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "LoadTest"}]}}


class User(NamedTuple):
    name: str
    group: str | None = None


PROXY: Final = User("system:kube-proxy")

Issuer = Callable[[Sequence[User], EllipticCurvePrivateKey], Awaitable[Mapping[User, bytes]]]
"""Returns the certificates (PEM) of users with this key. It omits those that it cannot get."""


def node_user(node: str) -> User:
    return User(f"system:node:{node}", NODES_GROUP)


class SigningRequests:
    """Its method `issue` is an Issuer."""

    def __init__(self, client: HttpClient, run: str, board: ProgressBoard) -> None:
        self._client = client
        self._run = run
        self._board = board

    async def issue(self, users: Sequence[User], key: EllipticCurvePrivateKey) -> dict[User, bytes]:
        """Gives up at the first batch that the cluster does not sign completely. Raises ApiError."""
        issued: dict[User, bytes] = {}
        with self._board.showing(Progress("get the nodes' certificates", len(users))) as progress:
            for batch in batched(enumerate(users), _BATCH, strict=False):
                found = await asyncio.gather(*(self._request(number, user, key) for number, user in batch))
                issued |= {user: each for (_, user), each in zip(batch, found, strict=True) if each}
                progress.done = len(issued)
                if not all(found):
                    break
        return issued

    async def _request(self, number: int, user: User, key: EllipticCurvePrivateKey) -> bytes:
        name = f"knarr-load-{self._run}-{number}"
        spec = {
            "request": base64.b64encode(_signing_request(user, key)).decode(),
            "signerName": "kubernetes.io/kube-apiserver-client" + "-kubelet" * (user.group == NODES_GROUP),
            "usages": ["digital signature", "client auth"],
            "expirationSeconds": _VALID_SECONDS,
        }
        metadata = {"name": name, "labels": {LABEL: self._run}}
        body = {"apiVersion": REQUESTS.api_version, "kind": REQUESTS.kind, "metadata": metadata, "spec": spec}
        await self._client.create(REQUESTS, body)
        await self._client.patch(REQUESTS, name, _APPROVAL, type="merge", subresource="approval")
        certificate = ""
        async for _ in Polls(_SIGNING_SECONDS_MAX, _POLL_SECONDS):
            if certificate := at(await self._client.get(REQUESTS, name), "status", "certificate") or "":
                break
        with suppress(NotFound):
            await self._client.delete(REQUESTS, name)
        return base64.b64decode(certificate)


def _signing_request(user: User, key: EllipticCurvePrivateKey) -> bytes:
    parts = (NameOID.ORGANIZATION_NAME, user.group), (NameOID.COMMON_NAME, user.name)
    subject = x509.Name([x509.NameAttribute(kind, text) for kind, text in parts if text])
    return x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256()).public_bytes(PEM)
