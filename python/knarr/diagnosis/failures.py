"""Decides whether an exception fails only the check of one object, or ends the whole diagnosis."""

from knarr.client.errors import ConnectionFailed, Unauthorized


def describe_or_raise(error: BaseException) -> str:
    """Describe an error that one object may have caused. Re-raise an error that must end the whole diagnosis."""
    # The core's panic class is not an Exception, and cannot be imported.
    is_panic = type(error).__name__ == "PanicException"
    if isinstance(error, Unauthorized | ConnectionFailed) or not (is_panic or isinstance(error, Exception)):
        raise error
    return f"{type(error).__name__}: {error}"
