"""The error responses of the API: code, reason, message and details, with Kubernetes' texts.

There is one class per Status reason. Python routes raise them; the Rust core has the same messages in `status.rs`.
`StatusError.status()` is the response body. The messages are those of `k8s.io/apimachinery/pkg/api/errors`.
`OpenError` is not an API response: it means that a server cannot start.
"""

from collections.abc import Sequence
from typing import Any, ClassVar

from knarr.kits.objects import Object
from knarr.kits.text.gofmt import quoted


def cause(reason: str, field: str, message: str) -> Object:
    """Build a StatusCause without its empty parts. `field` is a path such as `spec.containers[0].name`."""
    return {k: v for k, v in (("reason", reason), ("message", message), ("field", field)) if v}


def qualified(group: str, name: str) -> str:
    """Kubernetes' GroupResource and GroupKind as text: `deployments.apps`, `pods`."""
    return f"{name}.{group}" if group else name


class OpenError(Exception):
    """A server or store cannot be opened, for example because its port is in use. `hint` says what to do."""

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint


class StatusError(Exception):
    """A request is refused. Subclasses define code and reason; the constructors below create the messages.

    details: group, kind (of the resource or kind), name, uid, causes, retryAfterSeconds, if known.
    """

    code: int = 500
    reason: str = ""
    # The class for each reason, filled when the classes are defined.
    by_reason: ClassVar[dict[str, type[StatusError]]] = {}

    def __init__(
        self, message: str, details: Object | None = None, *, code: int | None = None, reason: str | None = None
    ) -> None:
        super().__init__(message)
        self.message = message
        self.details: Object = dict(details or {})
        if code is not None:
            self.code = code
        if reason is not None:
            self.reason = reason

    def __init_subclass__(cls, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        if "reason" in vars(cls):
            StatusError.by_reason[cls.reason] = cls

    @property
    def causes(self) -> list[Object]:
        return list(self.details.get("causes") or ())

    def status(self) -> Object:
        """Return the Status object, with its fields in the order of metav1.Status."""
        out: Object = {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": self.message,
        }
        if self.reason:
            out["reason"] = self.reason
        if self.details:
            out["details"] = self.details
        out["code"] = self.code
        return out

    @classmethod
    def from_status(cls, status: Object) -> StatusError:
        """The error for a Status object, with the class for its reason. An unknown reason is kept as text."""
        reason = str(status.get("reason", ""))
        kind = cls.by_reason.get(reason, StatusError)
        details = status.get("details")
        return kind(
            str(status.get("message", "")),
            details if isinstance(details, dict) else None,
            code=int(status.get("code", kind.code)),
            reason=reason,
        )

    # Constructors, one for each way in which Kubernetes words an error.

    @staticmethod
    def bad_request(message: str) -> BadRequest:
        return BadRequest(message)

    @staticmethod
    def forbidden(group: str, resource: str, name: str, why: str) -> Forbidden:
        what = qualified(group, resource)
        if not resource and not group:
            message = f"forbidden: {why}"
        elif name:
            message = f"{what} {quoted(name)} is forbidden: {why}"
        else:
            message = f"{what} is forbidden: {why}"
        return Forbidden(message, _status_details(group, resource, name))

    @staticmethod
    def not_found(group: str, resource: str, name: str) -> NotFound:
        return NotFound(
            f"{qualified(group, resource)} {quoted(name)} not found", _status_details(group, resource, name)
        )

    @staticmethod
    def conflict(group: str, resource: str, name: str, why: str) -> Conflict:
        message = f"Operation cannot be fulfilled on {qualified(group, resource)} {quoted(name)}: {why}"
        return Conflict(message, _status_details(group, resource, name))

    @staticmethod
    def invalid(group: str, kind: str, name: str, causes: Sequence[Object]) -> Invalid:
        """Build a validation error from field errors (see `cause`), joined like Kubernetes' aggregate errors."""
        texts = list(
            dict.fromkeys(f"{c['field']}: {c['message']}" if c.get("field") else str(c["message"]) for c in causes)
        )
        joined = texts[0] if len(texts) == 1 else f"[{', '.join(texts)}]" if texts else "<nil>"
        details = _status_details(group, kind, name) | ({"causes": list(causes)} if causes else {})
        return Invalid(f"{qualified(group, kind)} {quoted(name)} is invalid: {joined}", details)

    @staticmethod
    def gone(message: str) -> Gone:
        return Gone(message)

    @staticmethod
    def expired(message: str) -> Expired:
        """A resourceVersion, or a continue token, that is too old."""
        return Expired(message)

    @staticmethod
    def unsupported_media_type(
        content_type: str,
        accepted: Sequence[str] = ("application/json", "application/yaml", "application/vnd.kubernetes.protobuf"),
    ) -> UnsupportedMediaType:
        """Build a 415 error. As in Kubernetes, the message does not include `content_type`."""
        del content_type
        text = "the body of the request was in an unknown format - accepted media types include: "
        return UnsupportedMediaType(text + ", ".join(accepted))

    @staticmethod
    def too_large(why: str) -> RequestEntityTooLarge:
        return RequestEntityTooLarge(f"Request entity too large: {why}")

    @staticmethod
    def too_many_requests(message: str, retry_after: int = 0) -> TooManyRequests:
        return TooManyRequests(message, {"retryAfterSeconds": retry_after} if retry_after else None)

    @staticmethod
    def internal(why: str) -> InternalError:
        return InternalError(f"Internal error occurred: {why}", {"causes": [{"message": why}]})

    @staticmethod
    def timeout(why: str, retry_after: int = 0) -> Timeout:
        return Timeout(f"Timeout: {why}", {"retryAfterSeconds": retry_after} if retry_after else None)

    @staticmethod
    def unavailable(message: str) -> ServiceUnavailable:
        return ServiceUnavailable(message)


def _status_details(group: str, kind: str, name: str) -> Object:
    return {k: v for k, v in (("name", name), ("group", group), ("kind", kind)) if v}


class BadRequest(StatusError):
    """The request is malformed and can never succeed."""

    code, reason = 400, "BadRequest"


class Unauthorized(StatusError):
    """The request has no valid credentials."""

    code, reason = 401, "Unauthorized"


class Forbidden(StatusError):
    """The user may not do this, or admission refused it."""

    code, reason = 403, "Forbidden"


class NotFound(StatusError):
    """The object or resource does not exist."""

    code, reason = 404, "NotFound"


class MethodNotAllowed(StatusError):
    """The resource does not support this verb."""

    code, reason = 405, "MethodNotAllowed"


class NotAcceptable(StatusError):
    """The server supports none of the media types that the client accepts."""

    code, reason = 406, "NotAcceptable"


class AlreadyExists(StatusError):
    """An object with this name already exists."""

    code, reason = 409, "AlreadyExists"


class Conflict(StatusError):
    """The object has changed meanwhile, a precondition failed, or an apply conflicts with another field owner."""

    code, reason = 409, "Conflict"


class Gone(StatusError):
    """The requested resource no longer exists."""

    code, reason = 410, "Gone"


class Expired(StatusError):
    """The revision or continue token is older than the available history."""

    code, reason = 410, "Expired"


class RequestEntityTooLarge(StatusError):
    """The body, or the work that it requests, exceeds a limit."""

    code, reason = 413, "RequestEntityTooLarge"


class UnsupportedMediaType(StatusError):
    """The content type of the body is not supported."""

    code, reason = 415, "UnsupportedMediaType"


class Invalid(StatusError):
    """The object violates rules of its kind; details.causes name the fields."""

    code, reason = 422, "Invalid"


class TooManyRequests(StatusError):
    """Flow control or a disruption budget rejected the request; the client may retry later."""

    code, reason = 429, "TooManyRequests"


class InternalError(StatusError):
    """A bug, or a component that failed."""

    code, reason = 500, "InternalError"


class ServerTimeout(StatusError):
    """The server could not handle the request in time, and changed nothing."""

    code, reason = 500, "ServerTimeout"


class StoreReadError(StatusError):
    """Stored objects that cannot be read."""

    code, reason = 500, "StorageReadError"


class ServiceUnavailable(StatusError):
    """The server, or something that it needs, is not ready."""

    code, reason = 503, "ServiceUnavailable"


class Timeout(StatusError):
    """The request took too long; it may have been carried out."""

    code, reason = 504, "Timeout"
