"""The gRPC calls to a driver. Requests and responses are dicts with the field names of the .proto files."""

from collections.abc import Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import grpc.aio
from google.protobuf.json_format import MessageToDict
from google.protobuf.message_factory import GetMessageClass

from knarr.kits import tree
from knarr.kits.grpc import Service, code_name, unix_channel

from ..errors import DriverError
from ._messages import csi_pb2, plugin_registration_pb2

_SERVICES = (
    csi_pb2.DESCRIPTOR.services_by_name["Node"],
    plugin_registration_pb2.DESCRIPTOR.services_by_name["Registration"],
)


async def call(socket: Path, method: str, request: Mapping[str, Any], seconds: float) -> dict[str, Any]:
    """Call a driver over a new connection, so that a restarted driver is reached at once."""
    service = next(each for each in _SERVICES if method in each.methods_by_name)
    message = GetMessageClass(service.methods_by_name[method].input_type)(**request)
    try:
        with _open_socket(socket) as descriptor:
            async with unix_channel(tree.descriptor_path(descriptor)) as channel:
                response = await Service(channel, service, to_driver_error).call(method, message, seconds)
    except OSError as error:
        raise DriverError("Unavailable", str(error)) from None
    return MessageToDict(response, preserving_proto_field_name=True)


def _open_socket(socket: Path) -> AbstractContextManager[int]:
    """Open the socket file, so that the caller can connect through the descriptor. The real path may be too long for a
    socket address, which holds 107 bytes."""
    return tree.open_nofollow(socket.resolve())


def to_driver_error(error: grpc.aio.AioRpcError) -> DriverError:
    return DriverError(code_name(error), error.details() or "")
