"""Status responses as exceptions, with one class for each reason that callers treat differently. Each derives from the
server's class of the same name in knarr.errors, so an `except` clause may name either class.

The class depends on the `reason` of the Status, never on its text. A response without a Status (a page from a proxy,
an empty body) is classified by its HTTP code. Source: apimachinery `pkg/apis/meta/v1/types.go`, StatusReason.
"""

import json
from typing import Any

from knarr import errors


class InputError(ValueError):
    """A mistake that is detected without the server. The message says what to write instead."""


class ApiError(errors.StatusError):
    """An error response. If it is not a Status, `body` has its content."""

    body = b""

    def __init__(
        self,
        code: int,  # the HTTP status
        reason: str,  # Status.reason, or ""
        message: str,
        details: dict[str, Any] | None = None,
        retry_after: float | None = None,  # the seconds that the server asked to wait
    ) -> None:
        super().__init__(message, details, code=code, reason=reason)
        self.retry_after = retry_after

    def causes(self) -> list[dict[str, Any]]:  # type: ignore[override]  # released as a method
        """Status.details.causes: dicts with reason, message and field."""
        return super().causes

    def __reduce__(self) -> tuple[Any, ...]:
        """For pickle and copy. The default would call the constructor with the message alone."""
        return type(self).__new__, (type(self), *self.args), vars(self)


class BadRequest(ApiError, errors.BadRequest):
    """400."""


class Unauthorized(ApiError, errors.Unauthorized):
    """401: the server does not accept the credentials (any more)."""


class Forbidden(ApiError, errors.Forbidden):
    """403."""


class NotFound(ApiError, errors.NotFound):
    """404."""


class AlreadyExists(ApiError, errors.AlreadyExists):
    """409: an object with this name already exists."""


class Conflict(ApiError, errors.Conflict):
    """409: the object has changed, or a precondition (uid, resourceVersion, field owner) failed."""


class Expired(ApiError, errors.Expired):
    """410: the revision of a watch or of a continue token was compacted; list again."""


class Invalid(ApiError, errors.Invalid):
    """422: the causes name the invalid fields and the reasons."""


class TooManyRequests(ApiError, errors.TooManyRequests):
    """429."""


class ServerTimeout(ApiError, errors.ServerTimeout):
    """504, or 500 with reason ServerTimeout: you may retry the request."""


class ServiceUnavailable(ApiError, errors.ServiceUnavailable):
    """503."""


class ConnectionFailed(ApiError):
    """No server responded. If the connection broke after a write was sent, the write may have taken effect."""

    def __init__(self, message: str) -> None:
        super().__init__(0, "", message)


_DEFAULTS = (BadRequest, Unauthorized, Forbidden, NotFound, Conflict, Expired, Invalid, TooManyRequests)
_BY_CODE: dict[int, type[ApiError]] = {each.code: each for each in (*_DEFAULTS, ServiceUnavailable)}
_BY_CODE[504] = ServerTimeout
_BY_REASON = {each.reason: each for each in _BY_CODE.values()}
_BY_REASON |= {"AlreadyExists": AlreadyExists, "Gone": Expired, "Timeout": ServerTimeout}


def error_from_status(status: dict[str, Any], code: int = 0, retry_after: float | None = None) -> ApiError:
    """The exception for a Status object. code: the HTTP status, in case the object has none."""
    code = int(status.get("code") or code)
    reason = str(status.get("reason") or "")
    details = status.get("details") or {}
    if retry_after is None and details.get("retryAfterSeconds"):
        retry_after = float(details["retryAfterSeconds"])
    cls = _BY_REASON.get(reason) or _BY_CODE.get(code, ApiError)
    return cls(code, reason, str(status.get("message") or f"the server answered {code}"), details, retry_after)


def error_from_response(code: int, body: bytes, retry_after: float | None = None) -> ApiError:
    """The exception for an HTTP response >= 400, with any body."""
    try:
        status = json.loads(body)
    except ValueError:
        status = None
    if isinstance(status, dict) and status.get("kind") == "Status":
        return error_from_status(status, code, retry_after)
    text = body[:200].decode(errors="replace").strip()
    error = _BY_CODE.get(code, ApiError)(code, "", text or f"the server answered {code}", None, retry_after)
    error.body = body
    return error
