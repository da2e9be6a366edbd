"""gRPC calls whose errors are RuntimeCallErrors."""

from typing import Any

import grpc
import grpc.aio

from knarr.kits.grpc import Service, code_name

from . import RuntimeCallError


def to_runtime_error(error: grpc.aio.AioRpcError) -> RuntimeCallError:
    """Convert a gRPC error, keeping both forms that Kubernetes prints: `rpc error: code = C desc = D`, and D."""
    code = error.code()
    return RuntimeCallError(
        f"rpc error: code = {code_name(error)} desc = {error.details()}",
        details=error.details() or "",
        code=code_name(error),
        not_found=code is grpc.StatusCode.NOT_FOUND,
        timed_out=code is grpc.StatusCode.DEADLINE_EXCEEDED,
    )


def containerd_service(channel: grpc.aio.Channel, module: Any) -> Service:
    """The service in a module of containerd's own API, in the namespace of its CRI."""
    (descriptor,) = module.DESCRIPTOR.services_by_name.values()
    return Service(channel, descriptor, to_runtime_error, lambda: [("containerd-namespace", "k8s.io")])
