"""Gives each controller its own user, a ServiceAccount in kube-system. The process uses its own credentials to request
the accounts' tokens.

This is like kube-controller-manager with --use-service-account-credentials. Tokens are valid for an hour, and
renewed after four fifths of that time. Deleting an account voids its token, so the account and the token are then
created again.
"""

import asyncio
import logging
from dataclasses import replace
from datetime import datetime
from typing import Final

from knarr.client.errors import AlreadyExists, NotFound
from knarr.client.http import HttpClient
from knarr.client.impersonation import without_impersonation
from knarr.client.informer import Informer, VersionSink
from knarr.client.kubeconfig import Connection
from knarr.client.protocol import Object
from knarr.client.resources import NAMESPACES, SERVICE_ACCOUNTS
from knarr.kits.tasks import Latch
from knarr.kits.text.timestamps import parse_time

_log = logging.getLogger(__name__)

_NAMESPACE: Final = "kube-system"
_TOKEN_SECONDS: Final = 3600
_RETRY_SECONDS: Final = 5.0


class Credentials:
    """Caches a client per account. `client` must be allowed to watch and create ServiceAccounts in kube-system, and
    to create their tokens."""

    def __init__(self, connection: Connection, client: HttpClient, *, own_accounts: bool = True) -> None:
        self._connection = replace(connection, headers=without_impersonation(connection.headers))
        self._client = client
        self._own_accounts = own_accounts
        self._clients: dict[str, HttpClient] = {}
        self._deleted: dict[str, Latch] = {}  # By account: wakes the task that renews its token.
        self._tasks: list[asyncio.Task[None]] = []

    async def client(self, account: str) -> HttpClient:
        """The client of an account, created at the first use. Without separate accounts, all controllers use the
        process's client."""
        if not self._own_accounts:
            return self._client
        known = self._clients.get(account)
        if known is not None:
            return known
        if not self._tasks:
            informer = Informer(self._client, SERVICE_ACCOUNTS, VersionSink(self._on_account), namespace=_NAMESPACE)
            self._tasks.append(asyncio.create_task(informer.run()))
        self._deleted.setdefault(account, Latch())
        token, seconds = await self._issue_token(account)
        if account not in self._clients:  # Another worker may have created the client meanwhile.
            client = HttpClient(self._connection.with_token(token), user_agent=f"knarr-controllers/{account}")
            self._clients[account] = client
            self._tasks.append(asyncio.create_task(self._renew(account, client, seconds)))
        return self._clients[account]

    def _on_account(self, key: tuple[str, str], account: Object | None) -> None:
        if account is None and key[1] in self._deleted:
            self._deleted[key[1]].set()

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for client in self._clients.values():
            await client.close()

    async def _issue_token(self, account: str) -> tuple[str, float]:
        request: Object = {
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {"expirationSeconds": _TOKEN_SECONDS},
        }
        try:
            response = await self._request_token(account, request)
        except NotFound:
            await self._create_account(account)
            response = await self._request_token(account, request)
        status = response["status"]
        expires = parse_time(status["expirationTimestamp"])
        return status["token"], max(10.0, (expires - datetime.now(expires.tzinfo)).total_seconds())

    async def _request_token(self, account: str, request: Object) -> Object:
        return await self._client.create(SERVICE_ACCOUNTS, request, _NAMESPACE, name=account, subresource="token")

    async def _create_account(self, account: str) -> None:
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": _NAMESPACE}}
        body = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account, "namespace": _NAMESPACE}}
        try:
            await self._client.create(SERVICE_ACCOUNTS, body, _NAMESPACE)
        except AlreadyExists:
            return
        except NotFound:
            try:
                await self._client.create(NAMESPACES, namespace)
            except AlreadyExists:
                _log.info("another client has created the namespace", extra={"namespace": _NAMESPACE})
            await self._client.create(SERVICE_ACCOUNTS, body, _NAMESPACE)

    async def _renew(self, account: str, client: HttpClient, seconds: float) -> None:
        while True:
            if await self._deleted[account].wait(seconds * 0.8):
                _log.warning("creating a deleted ServiceAccount again", extra={"account": account})
            try:
                token, seconds = await self._issue_token(account)
                client.set_token(token)
            except Exception as error:  # noqa: BLE001 - if this task ended, its controller would lose all access
                _log.warning("could not renew the token", extra={"account": account, "error": str(error)})
                seconds = _RETRY_SECONDS / 0.8
