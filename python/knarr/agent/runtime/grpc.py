"""Converts gRPC errors to RuntimeCallError."""

from __future__ import annotations

import grpc
import grpc.aio

from knarr.kits.grpc import code_name

from . import RuntimeCallError


def to_runtime_error(error: grpc.aio.AioRpcError) -> RuntimeCallError:
    """Convert a gRPC error, keeping both forms that Kubernetes prints: `rpc error: code = C desc = D`, and D."""
    code = error.code()
    return RuntimeCallError(
        f"rpc error: code = {code_name(error)} desc = {error.details()}",
        details=error.details() or "",
        not_found=code is grpc.StatusCode.NOT_FOUND,
        timed_out=code is grpc.StatusCode.DEADLINE_EXCEEDED,
    )
