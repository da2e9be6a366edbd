"""Status responses as exceptions, with one class for each reason that callers treat differently.

The class depends on the `reason` of the Status, never on its text. A response without a Status (a page from a proxy,
an empty body) is classified by its HTTP code. Source: apimachinery `pkg/apis/meta/v1/types.go`, StatusReason.
"""

from __future__ import annotations

import json
from typing import Any


class InputError(ValueError):
    """A mistake that is detected without the server. The message says what to write instead."""


class ApiError(Exception):
    """An error response. code: HTTP status; reason: the Status reason or ""; details: Status.details or {};
    retry_after: seconds that the server asked to wait, or None."""

    def __init__(
        self,
        code: int,
        reason: str,
        message: str,
        details: dict[str, Any] | None = None,
        retry_after: float | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason
        self.message = message
        self.details: dict[str, Any] = details or {}
        self.retry_after = retry_after

    def causes(self) -> list[dict[str, Any]]:
        """Status.details.causes: dicts with reason, message and field."""
        causes: list[dict[str, Any]] = self.details.get("causes") or []
        return causes

    def __reduce__(self) -> tuple[Any, ...]:
        """For pickle and copy. The default would call the constructor with the message alone."""
        return type(self).__new__, (type(self), *self.args), vars(self)


class BadRequest(ApiError):
    """400."""


class Unauthorized(ApiError):
    """401: the server does not accept the credentials (any more)."""


class Forbidden(ApiError):
    """403."""


class NotFound(ApiError):
    """404."""


class AlreadyExists(ApiError):
    """409: an object with this name already exists."""


class Conflict(ApiError):
    """409: the object has changed, or a precondition (uid, resourceVersion, field owner) failed."""


class Expired(ApiError):
    """410: the revision of a watch or of a continue token was compacted; list again."""


class Invalid(ApiError):
    """422: the causes name the invalid fields and the reasons."""


class TooManyRequests(ApiError):
    """429."""


class ServerTimeout(ApiError):
    """504, or 500 with reason ServerTimeout: you may retry the request."""


class ServiceUnavailable(ApiError):
    """503."""


class ConnectionFailed(ApiError):
    """No server responded. If the connection broke after a write was sent, it is unknown whether it took effect."""

    def __init__(self, message: str) -> None:
        super().__init__(0, "", message)


_BY_REASON: dict[str, type[ApiError]] = {
    "BadRequest": BadRequest,
    "Unauthorized": Unauthorized,
    "Forbidden": Forbidden,
    "NotFound": NotFound,
    "AlreadyExists": AlreadyExists,
    "Conflict": Conflict,
    "Expired": Expired,
    "Gone": Expired,
    "Invalid": Invalid,
    "TooManyRequests": TooManyRequests,
    "Timeout": ServerTimeout,
    "ServerTimeout": ServerTimeout,
    "ServiceUnavailable": ServiceUnavailable,
}
_BY_CODE: dict[int, type[ApiError]] = {
    400: BadRequest,
    401: Unauthorized,
    403: Forbidden,
    404: NotFound,
    409: Conflict,
    410: Expired,
    422: Invalid,
    429: TooManyRequests,
    503: ServiceUnavailable,
    504: ServerTimeout,
}


def of_status(status: dict[str, Any], code: int = 0, retry_after: float | None = None) -> ApiError:
    """The exception for a Status object. code: the HTTP status, in case the object has none."""
    code = int(status.get("code") or code)
    reason = str(status.get("reason") or "")
    details = status.get("details") or {}
    if retry_after is None and details.get("retryAfterSeconds"):
        retry_after = float(details["retryAfterSeconds"])
    cls = _BY_REASON.get(reason) or _BY_CODE.get(code, ApiError)
    return cls(code, reason, str(status.get("message") or f"the server answered {code}"), details, retry_after)


def of_answer(code: int, body: bytes, retry_after: float | None = None) -> ApiError:
    """The exception for an HTTP response >= 400, with any body."""
    try:
        status = json.loads(body)
    except ValueError:
        status = None
    if isinstance(status, dict) and status.get("kind") == "Status":
        return of_status(status, code, retry_after)
    text = body[:200].decode(errors="replace").strip()
    return _BY_CODE.get(code, ApiError)(code, "", text or f"the server answered {code}", None, retry_after)
