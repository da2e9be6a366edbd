"""Connections to a LogEndpoint, for nodes that ship logs and masters that search them."""

import os
import socket
import ssl

lazy import aiohttp

from knarr.logs import credentials as log_credentials
from knarr.logs.settings import LogEndpoint


def open_session(endpoint: LogEndpoint, timeout_seconds: float) -> aiohttp.ClientSession:
    """Open a session with the endpoint's current credentials and a timeout per request. Raises CredentialsError."""
    context, headers = log_credentials.tls_context(endpoint), log_credentials.read_headers(endpoint)
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(ssl=context or True),
        headers={"user-agent": "knarr", **headers},
        timeout=aiohttp.ClientTimeout(total=timeout_seconds),
    )


def describe_failure(error: BaseException) -> str:
    """Why a connection failed. aiohttp's own texts may contain the request's headers, so they are never used."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError) and hasattr(cause, "verify_message"):
            return f"its certificate is not valid: {cause.verify_message}"
        if isinstance(cause, ssl.SSLError) and getattr(cause, "reason", None):
            return f"TLS failed: {cause.reason.lower().replace('_', ' ')}"
        if isinstance(cause, socket.gaierror):
            return "its name cannot be resolved"
        if isinstance(cause, TimeoutError):
            return "it did not respond in time"
        if isinstance(cause, OSError) and cause.errno and cause.__cause__ is None:
            return os.strerror(cause.errno).lower()
        if isinstance(cause, OSError) and str(cause).startswith("Multiple exceptions"):  # asyncio's words
            return "none of its addresses accepts a connection"
        cause = cause.__cause__
    return "its response was cut off or invalid"
