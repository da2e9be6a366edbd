"""A gRPC server with the services of containerd, which gives scripted responses and records the requests."""

from collections import defaultdict
from contextlib import asynccontextmanager

import grpc.aio
from google.protobuf.message_factory import GetMessageClass
from knarr.agent.runtime._cri import cri_pb2
from knarr.containerd.api import content_pb2, events_pb2, snapshots_pb2, tasks_pb2


class Failure(Exception):
    """Its arguments are the name of a status code and the details."""


class FakeCri:
    """`responses` has a dict, a list of them for a stream, a Failure, or a function of the request that returns one of
    these. Its keys are the names of methods; those of containerd's own API begin with their service, as in `Tasks.Get`.
    A method without a response is unimplemented."""

    def __init__(self, endpoint):
        self.endpoint = endpoint
        self.responses = {}
        self.requests = defaultdict(list)

    def handlers(self):
        for module in (cri_pb2, content_pb2, events_pb2, snapshots_pb2, tasks_pb2):
            for service in module.DESCRIPTOR.services_by_name.values():
                prefix = "" if module is cri_pb2 else f"{service.name}."
                methods = {each.name: self._handler(prefix + each.name, each) for each in service.methods}
                yield grpc.method_handlers_generic_handler(service.full_name, methods)

    def _handler(self, name, method):
        async def respond(data, context):
            request = GetMessageClass(method.input_type).FromString(data)
            self.requests[name].append(request)
            response = self.responses.get(name, Failure("UNIMPLEMENTED", "unknown method"))
            response = response(request) if callable(response) else response
            if isinstance(response, Failure):
                await context.abort(grpc.StatusCode[response.args[0]], response.args[1])
            for fields in response if isinstance(response, list) else [response]:
                yield GetMessageClass(method.output_type)(**fields).SerializeToString()

        return grpc.unary_stream_rpc_method_handler(respond)  # A single response looks the same on the wire.


@asynccontextmanager
async def serving(directory):
    fake = FakeCri(f"unix://{directory}/cri.sock")
    server = grpc.aio.server(handlers=list(fake.handlers()))
    server.add_insecure_port(fake.endpoint)
    await server.start()
    try:
        yield fake
    finally:
        await server.stop(None)
