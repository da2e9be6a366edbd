"""TLS contexts for Python's own connections."""

import ssl

UntrustedCertificate = ssl.SSLCertVerificationError
"""The error of a handshake in which the server's certificate was rejected. `verify_message` says why."""


def client_context(*, ca_file: str = "", ca_data: str = "") -> ssl.SSLContext:
    """A context that trusts the given CAs, or else the host's. Raises OSError.

    On every version of Python, the context accepts what Go accepts: a CA without a key usage, and an intermediate CA
    without its root."""
    context = ssl.create_default_context(cafile=ca_file or None, cadata=ca_data or None)
    context.verify_flags = (context.verify_flags | ssl.VERIFY_X509_PARTIAL_CHAIN) & ~ssl.VERIFY_X509_STRICT
    return context


def unverified_context() -> ssl.SSLContext:
    """A context that accepts any server. It skips the host's CAs, because loading them is slow."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
