"""The exceptions of this package. All derive from `Error`."""

import grpc
import grpc.aio

from knarr.kits.grpc import code_name


class Error(Exception):
    """containerd refused a call or did not answer. code: the status code's name in Go, such as `Unavailable`."""

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class NotFound(Error):
    """The object does not exist."""


class AlreadyExists(Error):
    """The name is taken."""


class NoSpace(Error):
    """The disk of containerd is full."""


class ArchiveError(Error):
    """A file is not an image archive, or its images are for another architecture. hint: what to do."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.hint = hint


def from_grpc_error(error: grpc.aio.AioRpcError) -> Error:
    """Convert a gRPC error to the matching exception of this package."""
    message, code = error.details() or "", code_name(error)
    if error.code() is grpc.StatusCode.NOT_FOUND:
        return NotFound(message, code)
    if error.code() is grpc.StatusCode.ALREADY_EXISTS:
        return AlreadyExists(message, code)
    if "no space left on device" in message or "disk quota exceeded" in message:
        return NoSpace(message, code)
    return Error(message, code)
