"""Decides whether an undo waits for a webhook that does not answer. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from knarr.client import resources as kinds
from knarr.client.errors import ApiError
from knarr.client.protocol import Resource
from knarr.undo.plan import Step

#: Kubernetes gives these failures no reason of their own, so only its words identify them.
_FAILURE: Final = re.compile(r"failed calling webhook|conversion webhook for")
_SERVICE_URL: Final = re.compile(r"https://[^./]+\.(?P<namespace>[^./]+)\.svc\b")
_SERVERS: Final = (kinds.DEPLOYMENTS, kinds.STATEFUL_SETS, kinds.DAEMON_SETS, kinds.REPLICA_SETS, kinds.PODS)


def is_webhook_starting(error: ApiError, steps: Sequence[Step], step: Step) -> bool:
    """Whether a step has failed at a webhook whose server or Service the steps before it bring back."""
    if error.code != 500 or not _FAILURE.search(error.message):
        return False
    service = _SERVICE_URL.search(error.message)

    def has(part: Sequence[Step], *resources: Resource) -> bool:
        written = (each.key for each in part if each.action in ("create", "update") and each.key.is_a(*resources))
        return any(service is None or key.namespace == service["namespace"] for key in written)

    position = next(index for index, each in enumerate(steps) if each is step)
    earlier = steps[:position]
    return has(earlier, *_SERVERS) or (has(earlier, kinds.SERVICES) and not has(steps[position:], *_SERVERS))
