"""Talks to an ACME server through the library `acme`.

This module also runs as a child process, which reads an order as JSON from standard input, and prints the certificate
or an error. That way the controllers' process never loads the library, and can cancel an order.
"""

import json
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from acme import challenges, client, crypto_util, errors, messages
from josepy import json_util, jwa, jwk
from josepy.errors import Error as JoseError

from knarr.cluster.refusal import Refusal
from knarr.ingress.settings import LETS_ENCRYPT, IngressSettings
from knarr.kits.crypto.certificates import make_key, pem_of_key
from knarr.kits.text.printing import print_data

if TYPE_CHECKING:
    from knarr.ingress.documents import Order

REQUEST_SECONDS_MAX: Final = 30
NONCE_ATTEMPTS_MAX: Final = 20


class _Network(client.ClientNetwork):
    """A network client that retries a request several times after a `badNonce` error.

    A server may reject any nonce, and expects the request again (RFC 8555, 6.5). The library alone retries only once.
    """

    def post(self, *args: Any, **kwargs: Any) -> Any:
        for _ in range(NONCE_ATTEMPTS_MAX - 1):
            try:
                return super().post(*args, **kwargs)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return super().post(*args, **kwargs)


def thumbprint_of(account_key: str) -> str:
    return json_util.encode_b64jose(jwk.JWK.load(account_key.encode()).thumbprint())


def register(settings: IngressSettings, account_key: str) -> None:
    """Create the account unless it exists. Raises Refusal."""
    with _session(settings, account_key):
        pass


def order_certificate(settings: IngressSettings, account_key: str, hosts: list[str]) -> dict[str, str]:
    """Get a certificate for a new key, as the data of a Secret. Traefik answers the challenges. Raises Refusal."""
    key = pem_of_key(make_key())
    with _session(settings, account_key) as session:
        order = session.new_order(crypto_util.make_csr(key, hosts))
        for authorization in order.authorizations:
            for each in authorization.body.challenges:
                if isinstance(each.chall, challenges.HTTP01) and each.status == messages.STATUS_PENDING:
                    session.answer_challenge(each, each.response(session.net.key))
        return {"tls.crt": session.poll_and_finalize(order).fullchain_pem, "tls.key": key.decode()}


@contextmanager
def _session(settings: IngressSettings, account_key: str) -> Iterator[client.ClientV2]:
    url = settings.acme_server or LETS_ENCRYPT
    try:
        with tempfile.TemporaryFile(buffering=0) as ca_file:
            ca_file.write(settings.acme_ca.encode())
            verify: Any = f"/proc/self/fd/{ca_file.fileno()}" if settings.acme_ca else True
            key = jwk.JWK.load(account_key.encode())
            network = _Network(key, None, jwa.ES256, verify, "knarr", REQUEST_SECONDS_MAX)
            session = client.ClientV2(client.ClientV2.get_directory(url, network), network)
            account = messages.NewRegistration.from_data(email=settings.acme_email, terms_of_service_agreed=True)
            try:
                session.new_account(account)
            except errors.ConflictError as existing:
                network.account = messages.RegistrationResource(uri=existing.location, body=messages.Registration())
            yield session
    except (errors.Error, JoseError, OSError, ValueError, KeyError) as error:
        hint = "check --acme-server, --acme-ca and --acme-email, or switch ACME off with --acme-email none"
        raise Refusal(f"{url}: {_describe(error)}", hint) from None


def _describe(error: Exception) -> str:
    if isinstance(error, errors.ValidationError):
        return "; ".join(
            f"{failed.body.identifier.value} must lead to port 80 of this cluster: {each.error.detail}"
            for failed in error.failed_authzrs
            for each in failed.body.challenges
            if each.error
        )
    return str(error.error if isinstance(error, errors.IssuanceError) else error) or type(error).__name__


def main() -> None:
    order: Order = json.load(sys.stdin)
    try:
        print_data(
            json.dumps(order_certificate(IngressSettings(**order["settings"]), order["account"], order["hosts"]))
        )
    except Refusal as refusal:
        sys.exit(" ".join(refusal.message.split()))
