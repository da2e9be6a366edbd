"""Errors, and how kubectl prints them."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from knarr.client.errors import ApiError, ConnectionFailed, Invalid, Unauthorized
from knarr.kits.system.bounded_read import TooLargeError

#: The reason and message for a response without a Status, as from a proxy. Source: apimachinery `pkg/api/errors`.
_NO_STATUS: Final = {
    400: ("BadRequest", "the server rejected our request for an unknown reason"),
    404: ("NotFound", "the server could not find the requested resource"),
    405: ("MethodNotAllowed", "the server does not allow this method on the requested resource"),
    503: ("ServiceUnavailable", "the server is currently unable to handle the request"),
    504: (
        "Timeout",
        "the server was unable to return a response in the time allotted, but may still be processing the request",
    ),
}


class CommandError(Exception):
    """The command failed. The message is printed after `error: `."""


class UsageError(CommandError):
    """The command line is invalid."""


class UnprefixedError(CommandError):
    """An error that is printed without the prefix `error: `."""


class Exit(Exception):
    """Ends the command with an exit code, without printing a message."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


class AggregateError(Exception):
    """The errors of several objects. The command continued after each."""

    def __init__(self, errors: Sequence[Exception]) -> None:
        super().__init__(errors)
        self.errors = errors


@contextmanager
def collect_errors(errors: list[Exception]) -> Iterator[None]:
    """Append the error of one object to `errors`, so that the command continues with the next object."""
    try:
        yield
    except (ApiError, CommandError) as error:
        errors.append(error)
    except AggregateError as several:
        errors += several.errors


@contextmanager
def as_command_error(kind: type[Exception], prefix: str = "") -> Iterator[None]:
    """Convert exceptions of one kind to a CommandError, with a prefix before their message."""
    try:
        yield
    except kind as error:
        raise CommandError(prefix + (error.message if isinstance(error, ApiError) else str(error))) from None


def join_messages(messages: Sequence[str]) -> str:
    """Format messages like Kubernetes' aggregate errors: `a`, or `[a, b]`."""
    return messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"


def raise_all(errors: Sequence[Exception]) -> None:
    if errors:
        raise errors[0] if len(errors) == 1 else AggregateError(errors)


def format_for_user(error: Exception) -> str:
    """Format an error for the user. Source: kubectl `pkg/cmd/util/helpers.go`, checkErr."""
    if isinstance(error, AggregateError):
        return "".join(f"{_format_error(each)}\n" for each in error.errors)
    if isinstance(error, Invalid):
        return _format_invalid(error)
    text = _format_error(error)
    prefixed = isinstance(error, ApiError | UnprefixedError) or text.startswith("error: ")
    return text if prefixed else f"error: {text}"


def _format_error(error: Exception) -> str:
    match error:
        case ConnectionFailed() if "connection refused" in error.message:
            server = error.message.partition("://")[2] or error.message
            hint = "did you specify the right host or port?"
            return f"The connection to the server {server.partition(': ')[0]} was refused - {hint}"
        case ConnectionFailed():
            return f"Unable to connect to the server: {error.message}"
        case Unauthorized():
            return f"error: You must be logged in to the server ({error.message})"
        case ApiError() if error.reason:
            return f"Error from server ({error.reason}): {error.message}"
        case ApiError() if error.code in _NO_STATUS:
            reason, message = _NO_STATUS[error.code]
            return f"Error from server ({reason}): {message}"
        case ApiError():
            return f"Error from server: {error.message}"
        case OSError() if error.filename and not isinstance(error, TooLargeError):
            return format_open_error(error)
    return str(error)


def format_open_error(error: OSError) -> str:
    """The message that Go prints when it cannot open a file."""
    why = error.strerror or ""
    return f"open {error.filename}: {why[:1].lower()}{why[1:]}"


def _format_invalid(error: Invalid) -> str:
    details = error.details
    if not details:
        return f"The request is invalid: {error.message}" if error.message else "The request is invalid"
    causes = list(dict.fromkeys(f"{each.get('field', '')}: {each.get('message', '')}" for each in error.causes()))
    text = "The request is invalid"
    if details.get("kind") or details.get("name"):
        text = f'The {details.get("kind", "")} "{details.get("name", "")}" is invalid'
    elif error.message and not causes:
        text += f": {error.message}"
    if len(causes) > 1:
        return "\n".join([f"{text}: ", *(f"* {cause}" for cause in causes)])
    return ": ".join([text, *causes])
