"""Decides whether an undo waits for a webhook that does not answer. Pure."""

import re
from collections.abc import Sequence
from typing import Final

from knarr.client import resources as kinds
from knarr.client.errors import ApiError
from knarr.client.protocol import Resource
from knarr.undo.plan import Step

#: Webhook failures have no distinct `reason` in the Status, so only their messages identify them.
_FAILURE: Final = re.compile(r"failed calling webhook|conversion webhook for")
_SERVICE_URL: Final = re.compile(r"https://[^./]+\.(?P<namespace>[^./]+)\.svc\b")
_SERVERS: Final = (kinds.DEPLOYMENTS, kinds.STATEFUL_SETS, kinds.DAEMON_SETS, kinds.REPLICA_SETS, kinds.PODS)


def is_webhook_starting(error: ApiError, steps: Sequence[Step], step: Step) -> bool:
    """Whether a step has failed because of a webhook, and earlier steps restore that webhook's server or Service."""
    if (namespace := _webhook_namespace(error)) is None:
        return False
    position = _position(steps, step)
    earlier = steps[:position]
    if _writes_any_of(earlier, namespace, *_SERVERS):
        return True
    return _writes_any_of(earlier, namespace, kinds.SERVICES) and not _writes_any_of(
        steps[position:], namespace, *_SERVERS
    )


def with_webhook_first(error: ApiError, steps: list[Step], step: Step) -> list[Step]:
    """Reorder the steps so that the namespace of the failed webhook is restored before `step`.

    The order within each namespace is kept, so that no pod starts without its claims and policies.
    """
    namespace = _webhook_namespace(error)
    position = _position(steps, step)
    rest = steps[position:]
    if not namespace or step.key.namespace in ("", namespace) or not _writes_any_of(rest, namespace, *_SERVERS):
        return steps
    end = max(index for index, each in enumerate(rest) if _writes_any_of([each], namespace, *_SERVERS)) + 1
    early = sorted(rest[:end], key=lambda each: each.key.namespace not in ("", namespace))
    return [*steps[:position], *early, *rest[end:]]


def _webhook_namespace(error: ApiError) -> str | None:
    """The namespace of the failed webhook's Service.

    It is "" for a webhook with a URL, and None for any other error.
    """
    if error.code != 500 or not _FAILURE.search(error.message):
        return None
    service = _SERVICE_URL.search(error.message)
    return service["namespace"] if service else ""


def _position(steps: Sequence[Step], step: Step) -> int:
    return next(index for index, each in enumerate(steps) if each is step)


def _writes_any_of(steps: Sequence[Step], namespace: str, *resources: Resource) -> bool:
    keys = (each.key for each in steps if each.action in ("create", "update"))
    return any(key.is_a(*resources) and namespace in ("", key.namespace) for key in keys)
