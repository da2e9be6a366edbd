"""The CRI's ExecSync, with bounded memory.

A response has up to 16 MiB, and must be read completely because the exit code is at its end. So the call is made as a
stream, which gRPC reads only on request. Commands run concurrently, but their responses are read one at a time. Flow
control keeps the waiting responses in the runtime.
"""

import asyncio
from typing import Any

import grpc.aio

from knarr.kits.grpc import unix_channel
from knarr.kits.shares import FairSlots

from . import ExecResult, RuntimeCallError
from ._cri import cri_pb2 as pb
from .grpc import to_runtime_error

READ_SECONDS = 5.0
"""A read blocks other reads at most this long, because a runtime may send headers before the command ends."""


class ExecClient:
    def __init__(self, endpoint: str) -> None:
        # Disable bandwidth probing, which would widen the window of every stream to megabytes.
        self._channel = unix_channel(endpoint, ("grpc.http2.bdp_probe", 0))
        self._method: Any = self._channel.unary_stream("/runtime.v1.RuntimeService/ExecSync")
        self._reads = FairSlots(size=1, share=1)

    async def run(self, request: Any, timeout_seconds: float | None) -> ExecResult:
        call, reading = self._method(request.SerializeToString(), timeout=timeout_seconds), None
        try:
            await call.initial_metadata()
            async with self._reads.hold():
                reading = asyncio.ensure_future(_read_result(call))
                await asyncio.wait((reading,), timeout=READ_SECONDS)
            return await reading
        except grpc.aio.AioRpcError as error:
            raise to_runtime_error(error) from None
        finally:
            call.cancel()
            if reading is not None:
                reading.cancel()

    async def close(self) -> None:
        await self._channel.close()


async def _read_result(call: Any) -> ExecResult:
    responses = [pb.ExecSyncResponse.FromString(message) async for message in call]
    if not responses:
        raise RuntimeCallError("the runtime sent no response to ExecSync")
    return ExecResult(responses[0].exit_code, responses[0].stdout, responses[0].stderr)
