"""gRPC calls based on protobuf descriptors, so that no stub classes have to be generated."""

from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import grpc
import grpc.aio
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message_factory import GetMessageClass

from knarr.kits.patience import patient_timeout

MESSAGE_BYTES_MAX = 16 << 20
"""The largest accepted response: a list of a few thousand containers with their annotations."""

Metadata = Sequence[tuple[str, str]]


class Service:
    """One service over one channel: `await service.call("Version", request)`."""

    def __init__(
        self,
        channel: grpc.aio.Channel,
        descriptor: ServiceDescriptor,
        translate: Callable[[grpc.aio.AioRpcError], Exception],  # makes the exception for a failed call
        metadata: Callable[[], Metadata] = tuple,  # returns the headers of each call
        *,
        is_patient: bool = False,  # Set for a server on this host. Timeouts then grow with the host's load.
        full_name: str = "",  # for another version of the service that has the same messages
    ) -> None:
        self._full_name = full_name or descriptor.full_name
        self._is_patient = is_patient
        self._channel = channel
        self._descriptor = descriptor
        self._translate = translate
        self._metadata = metadata
        self._unary: dict[str, Any] = {}

    async def call(self, method: str, request: Any, timeout_seconds: float | None = None) -> Any:
        """Make a unary call, and return the response."""
        callable_ = self._unary.get(method)
        if callable_ is None:
            callable_ = self._unary[method] = self._bind_method(self._channel.unary_unary, method)
        try:
            if not self._is_patient:
                return await callable_(request, timeout=timeout_seconds, metadata=tuple(self._metadata()))
            async with patient_timeout(timeout_seconds, method):
                return await callable_(request, metadata=tuple(self._metadata()))
        except TimeoutError:
            empty = grpc.aio.Metadata()
            expired = grpc.aio.AioRpcError(grpc.StatusCode.DEADLINE_EXCEEDED, empty, empty, "Deadline Exceeded")
            raise self._translate(expired) from None
        except grpc.aio.AioRpcError as error:
            raise self._translate(error) from None

    def stream(self, method: str, request: Any) -> AsyncIterator[Any]:
        """Make a server-streaming call, and yield its responses."""
        return self._read_stream(self._channel.unary_stream, method, request)

    def exchange(self, method: str, requests: AsyncIterator[Any]) -> AsyncIterator[Any]:
        """Make a bidirectional streaming call: send `requests`, and yield the responses."""
        return self._read_stream(self._channel.stream_stream, method, requests)

    async def _read_stream(self, call_type: Callable[..., Any], method: str, request: Any) -> AsyncIterator[Any]:
        call = self._bind_method(call_type, method)(request, metadata=tuple(self._metadata()))
        try:
            async for message in call:
                yield message
        except grpc.aio.AioRpcError as error:
            raise self._translate(error) from None
        finally:
            call.cancel()

    def _bind_method(self, call_type: Callable[..., Any], name: str) -> Any:
        response: Any = GetMessageClass(self._descriptor.methods_by_name[name].output_type)
        return call_type(f"/{self._full_name}/{name}", lambda m: m.SerializeToString(), response.FromString)


def code_name(error: grpc.aio.AioRpcError) -> str:
    """The status code as Go prints it: NotFound."""
    return "".join(part.capitalize() for part in error.code().name.split("_"))


def unix_channel(endpoint: str, *extra_options: tuple[str, int]) -> grpc.aio.Channel:
    """Open a channel to a unix socket. endpoint: `unix:///path` or a path."""
    target = endpoint if "://" in endpoint else f"unix://{endpoint}"
    options = [
        ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
        ("grpc.enable_http_proxy", 0),
        # Reconnect quickly to a restarted runtime: gRPC's own back-off grows to two minutes.
        # Leave grpc.min_reconnect_backoff_ms alone: despite its name, it is the timeout for connecting.
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.max_reconnect_backoff_ms", 1000),
        ("grpc.use_local_subchannel_pool", 1),
        # containerd's Go server validates :authority, and a socket's path is not a valid one.
        ("grpc.default_authority", "localhost"),
    ]
    return grpc.aio.insecure_channel(target, options=[*options, *extra_options])
