"""Goal: the responses of commands are read one at a time, and a command that hangs delays no other. Method: a gRPC
server on a Unix socket."""

import asyncio

import grpc
import pytest
from knarr.agent.runtime import RuntimeCallError, cri_exec
from knarr.agent.runtime._cri import cri_pb2 as pb
from knarr.agent.runtime.cri import CriRuntime


async def respond(request, context):
    name = pb.ExecSyncRequest.FromString(request).container_id
    if name == "hanging":
        await asyncio.Event().wait()
    if name == "missing":
        await context.abort(grpc.StatusCode.NOT_FOUND, "no such container")
    return pb.ExecSyncResponse(stdout=bytes(1 << 20), exit_code=int(name)).SerializeToString()


async def test_large_responses_are_read_in_turn_and_keep_their_exit_codes(tmp_path_factory, monkeypatch) -> None:
    reading, read = asyncio.Lock(), cri_exec._read_result

    async def read_alone(call):
        assert not reading.locked()
        async with reading:
            return await read(call)

    monkeypatch.setattr(cri_exec, "_read_result", read_alone)
    monkeypatch.setattr(cri_exec, "READ_SECONDS", 3600)
    methods = {"ExecSync": grpc.unary_unary_rpc_method_handler(respond)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("runtime.v1.RuntimeService", methods)])
    server.add_insecure_port(endpoint := f"unix://{tmp_path_factory.mktemp('cri')}/s")
    await server.start()
    runtime = CriRuntime(endpoint)
    hanging = asyncio.create_task(runtime.exec_sync("hanging", [], 0))
    try:
        results = await asyncio.gather(*(runtime.exec_sync(str(code), [], 0) for code in range(5)))
        assert [result.code for result in results] == list(range(5))
        with pytest.raises(RuntimeCallError, match="no such container"):
            await runtime.exec_sync("missing", [], 0)
    finally:
        hanging.cancel()
        await runtime.close()
        await server.stop(None)
