"""Uses dry runs to learn how the real server's webhooks and policies treat a write. Decides whether a refusal counts.

A dry run sees the cluster without the earlier writes of the same change. For example, the server may refuse a pod
because of a quota that the change has already raised. In such cases the copy decides, because it has those writes.
"""

import re
from typing import Any, Final

from knarr.client import resources
from knarr.client.errors import ApiError, BadRequest, ConnectionFailed, Forbidden, Invalid, NotFound, TooManyRequests
from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.client.wire import finish
from knarr.planning.guard import Target

# Only the message tells these refusals apart. Source: apiserver `pkg/endpoints/handlers`, `pkg/admission/plugin`.
_NO_RIGHT: Final = re.compile(r'forbidden: User ".*" cannot \w+ resource')
_NO_DRY_RUN: Final = re.compile(r'admission webhook ".*" does not support dry run')
_BY_EXTENSION: Final = re.compile(r"admission webhook|failed calling webhook|AdmissionPolicy")
_BY_QUOTA: Final = re.compile(r"(exceeded|failed|status unknown for) quota|insufficient quota")
#: Built-in admission reads the kinds in `_ADMITTING`. It uses the kinds in `_DEFAULTING` to change pods.
_DEFAULTING: Final = ("limitranges", "priorityclasses", "runtimeclasses")
_ADMITTING: Final = (*_DEFAULTING, "namespaces", "resourcequotas", "serviceaccounts", "storageclasses")


def is_quota_refusal(message: str) -> bool:
    return _BY_QUOTA.search(message) is not None


class DryRuns:
    """Sends dry runs to the real server. `real` must be read-only. Call `note` after each write of the change."""

    def __init__(self, real: HttpClient) -> None:
        self._real = real
        # The plural and the namespace of each write. For a Namespace object, the namespace is its own name.
        self._written: set[tuple[str, str]] = set()
        self._has_deleted = False
        self.unasked: set[str] = set()  # The resources for which a dry run was not possible.

    def note(self, target: Target, *, is_deletion: bool) -> None:
        self._written.add((target.plural, target.name if target.plural == "namespaces" else target.namespace))
        self._has_deleted |= is_deletion

    def send(self, method: str, path: str, target: Target, body: Any, content_type: str) -> Object | None:
        """Send a dry run, and return the server's response. Raises ApiError if the server refuses the write.

        Returns None if the refusal does not count, for example because the server lacks the change's earlier writes.
        """
        try:
            return finish(self._real.call(method, path, None, body, content_type))
        except ApiError as error:
            if self._is_real_refusal(error, target):
                raise
            return None

    def admit(self, pod: Object) -> Object:
        """Pass a controller's new pod through the real server's admission.

        Returns `{"pod": ...}`, `{"refusal": ...}`, or `{}` if the server cannot tell.
        """
        namespace = pod["metadata"]["namespace"]
        target = Target("", "v1", namespace, "pods", "", "")
        try:
            admitted = self.send("POST", resources.PODS.path(namespace), target, pod, "application/json")
        except ConnectionFailed:
            raise
        except ApiError as error:
            # Ignore a quota's refusal, because the real quota still counts the pods that this pod replaces.
            return {} if is_quota_refusal(error.message) else {"refusal": error.message}
        return {} if admitted is None or self._has_written(_DEFAULTING, namespace) else {"pod": admitted}

    def _is_real_refusal(self, error: ApiError, target: Target) -> bool:
        if isinstance(error, Forbidden | BadRequest) and (
            _NO_RIGHT.search(error.message) or _NO_DRY_RUN.search(error.message)
        ):
            self.unasked.add(target.plural)
            return False
        if _BY_EXTENSION.search(error.message):
            return True
        # A refused eviction does not count, because disruption budgets change during a drain.
        if isinstance(error, TooManyRequests):
            return target.subresource != "eviction"
        if isinstance(error, NotFound):
            if ("namespaces", target.namespace) not in self._written:
                return True
            self.unasked.add(target.plural)
            return False
        if isinstance(error, Forbidden):
            has_freed_quota = self._has_deleted and is_quota_refusal(error.message)
            return not (has_freed_quota or self._has_written(_ADMITTING, target.namespace))
        may_have_freed_port = target.plural == "services" and any(each[0] == "services" for each in self._written)
        return not (isinstance(error, Invalid) and may_have_freed_port)

    def _has_written(self, plurals: tuple[str, ...], namespace: str) -> bool:
        return any((plural, scope) in self._written for plural in plurals for scope in ("", namespace))
