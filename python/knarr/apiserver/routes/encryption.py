"""/knarr/v1/encryption: the state of the encryption of Secrets. POST to enable or rotate begins a change, which the
masters then carry out by themselves. For administrators, and for the command line on a master."""

from collections.abc import Iterator
from contextlib import contextmanager

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.encryption.manager import EncryptionManager
from knarr.apiserver.http import Request, Response, answer
from knarr.errors import Conflict, StatusError
from knarr.files.kube_file import KubeFileError
from knarr.kits.objects import Object

PATH = "/knarr/v1/encryption"


@contextmanager
def encryption_manager(context: RouteContext) -> Iterator[EncryptionManager]:
    """Yield the server's encryption manager, and convert its errors to StatusError."""
    if context.encryption is None:
        raise StatusError.unavailable("this server has no directory")
    try:
        yield context.encryption
    except KubeFileError as cause:
        raise Conflict(str(cause)) from None
    except OSError as cause:
        raise StatusError.unavailable(str(cause)) from None


def status(context: RouteContext, request: Request) -> Response:
    with encryption_manager(context) as encryption:
        return answer(request, encryption.status(), protobuf=False)


def enable(context: RouteContext, request: Request) -> Response:
    with encryption_manager(context) as encryption:
        return answer(request, {"begun": encryption.enable()}, 202, protobuf=False)


def rotate(context: RouteContext, request: Request) -> Response:
    with encryption_manager(context) as encryption:
        return answer(request, {"begun": encryption.rotate()}, 202, protobuf=False)


def keys_for_new_master(context: RouteContext) -> Object:
    """The encryption fields of the response to a joining master."""
    with encryption_manager(context) as encryption:
        return {"encryptionKeys": encryption.keys_for_new_master()}


ROUTES = [
    BuiltInRoute("GET", PATH, status),
    BuiltInRoute("POST", f"{PATH}/enable", enable),
    BuiltInRoute("POST", f"{PATH}/rotate", rotate),
]
