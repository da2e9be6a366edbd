"""Goal: the errors of Python routes have Kubernetes' codes and texts. Method: an example of each."""

import pytest
from knarr.client.errors import error_from_status
from knarr.errors import OpenError, StatusError, cause

CAUSES = [
    cause("FieldValueRequired", "spec.a", "Required value"),
    cause("FieldValueInvalid", "spec.b", "Invalid value: 1: no"),
]

EXAMPLES: list[tuple[StatusError, int, str, str]] = [
    (StatusError.bad_request("no"), 400, "BadRequest", "no"),
    (
        StatusError.forbidden("apps", "deployments", "d", "why"),
        403,
        "Forbidden",
        'deployments.apps "d" is forbidden: why',
    ),
    (StatusError.forbidden("", "pods", "", "why"), 403, "Forbidden", "pods is forbidden: why"),
    (StatusError.forbidden("", "", "", "why"), 403, "Forbidden", "forbidden: why"),
    (StatusError.not_found("", "pods", "p"), 404, "NotFound", 'pods "p" not found'),
    (
        StatusError.conflict("apps", "deployments", "d", "the object has been modified"),
        409,
        "Conflict",
        'Operation cannot be fulfilled on deployments.apps "d": the object has been modified',
    ),
    (StatusError.gone("gone"), 410, "Gone", "gone"),
    (StatusError.expired("too old resource version: 1 (2)"), 410, "Expired", "too old resource version: 1 (2)"),
    (
        StatusError.invalid("apps", "Deployment", "d", CAUSES),
        422,
        "Invalid",
        'Deployment.apps "d" is invalid: [spec.a: Required value, spec.b: Invalid value: 1: no]',
    ),
    (StatusError.invalid("", "Pod", "p", CAUSES[:1]), 422, "Invalid", 'Pod "p" is invalid: spec.a: Required value'),
    (
        StatusError.unsupported_media_type("x/y", ["a/b"]),
        415,
        "UnsupportedMediaType",
        "the body of the request was in an unknown format - accepted media types include: a/b",
    ),
    (
        StatusError.too_large("limit is 3145728"),
        413,
        "RequestEntityTooLarge",
        "Request entity too large: limit is 3145728",
    ),
    (StatusError.too_many_requests("later", 1), 429, "TooManyRequests", "later"),
    (StatusError.internal("boom"), 500, "InternalError", "Internal error occurred: boom"),
    (StatusError.by_reason["StorageReadError"]("unreadable"), 500, "StorageReadError", "unreadable"),
    (StatusError.timeout("slow"), 504, "Timeout", "Timeout: slow"),
    (StatusError.unavailable("starting"), 503, "ServiceUnavailable", "starting"),
]


@pytest.mark.parametrize(("error", "code", "reason", "message"), EXAMPLES)
def test_words(error: StatusError, code: int, reason: str, message: str) -> None:
    status = error.status()
    assert (status["code"], status.get("reason"), status["message"]) == (code, reason, message)
    assert list(status)[:4] == ["kind", "apiVersion", "metadata", "status"]
    again = StatusError.from_status(status)
    assert type(again) is type(error)
    assert again.status() == status


def test_details() -> None:
    assert StatusError.invalid("apps", "Deployment", "d", CAUSES).status()["details"] == {
        "name": "d",
        "group": "apps",
        "kind": "Deployment",
        "causes": CAUSES,
    }
    assert StatusError.too_many_requests("later", 1).details == {"retryAfterSeconds": 1}
    assert StatusError.internal("boom").causes == [{"message": "boom"}]
    assert "details" not in StatusError.bad_request("no").status()


def test_an_unknown_reason_stays() -> None:
    error = StatusError.from_status({"code": 418, "reason": "Teapot", "message": "short"})
    assert (type(error), error.code, error.status()["reason"]) == (StatusError, 418, "Teapot")


def test_open_error_has_a_hint() -> None:
    error = OpenError("segment 3 is damaged at offset 17", "restore a snapshot")
    assert (str(error), error.hint) == ("segment 3 is damaged at offset 17", "restore a snapshot")


@pytest.mark.parametrize("reason", ["NotFound", "AlreadyExists", "Conflict", "Invalid", "Forbidden", "Expired"])
def test_the_servers_class_catches_the_clients_error(reason: str) -> None:
    served = StatusError.by_reason[reason]("why", {"causes": [{"field": "a"}]})
    received = error_from_status(served.status())
    assert isinstance(received, type(served)) and received.status() == served.status()
    assert served.causes == received.causes() == [{"field": "a"}]


def test_names_are_quoted_as_by_go() -> None:
    assert StatusError.not_found("", "pods", "a\x01é").message == 'pods "a\\x01é" not found'
