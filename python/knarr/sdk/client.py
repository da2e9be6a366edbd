"""`Client`: kubectl's commands as methods.

    async with Client() as client:
        await client.apply(Path("app.yaml"))
        pod = await client.wait("pod/web-0", "condition=Ready", timeout=30)
        print(pod.spec.nodeName)

You can refer to an object by the object itself, by `"pod/web-0"`, or by kind and name. A kind is a word as in
kubectl, or a class of `knarr.types`. With a class, editors can complete field names. `namespace=None` means the
client's default (from the kubeconfig), and "*" means all namespaces.
"""

import os

from knarr.client.errors import ApiError
from knarr.client.kubeconfig import ConfigError, Connection
from knarr.client.rollouts import RolloutFailed
from knarr.sdk.async_client import AsyncClient, Event
from knarr.sdk.objects import InputError
from knarr.sdk.wait import JobFailed, WaitTimeout
lazy from knarr.sdk.sync import SyncClient


class Client(AsyncClient):
    """A client for any Kubernetes cluster. `kubeconfig` defaults to kubectl's, or in a pod to the ServiceAccount.
    Raises ConfigError for invalid settings. Methods return `Object`s and raise the errors of knarr.client.errors."""

    @staticmethod
    def sync(
        kubeconfig: str | os.PathLike[str] | Connection | None = None,
        *,
        context: str = "",
        namespace: str = "",
        field_manager: str = "knarr-client",
    ) -> SyncClient:
        """A client with the same methods, without `await`."""
        return SyncClient(kubeconfig, context=context, namespace=namespace, field_manager=field_manager)


__all__ = ["ApiError", "Client", "ConfigError", "Event", "InputError", "JobFailed", "RolloutFailed", "WaitTimeout"]
