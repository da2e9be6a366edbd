"""The dates and names of the certificates that routes serve. reader.py has already dropped the private keys."""

import warnings
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, NamedTuple

lazy from cryptography import x509

from knarr.client.protocol import Object
from knarr.client.resources import INGRESSES, SECRETS
from knarr.conventions.faults import FaultType, Severity
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.route_faults import Fault, is_covered, secrets_of, wants_certificate
from knarr.kits.objects import annotations_of, namespace_of, title
from knarr.kits.text.timestamps import format_time
from knarr.kits.text.wording import command, format_names

EXPIRED: Final = FaultType("CertificateExpired")
NOT_YET_VALID: Final = FaultType("CertificateNotYetValid")
EXPIRING: Final = FaultType("CertificateExpiring", "warning")

_TLS_SECRETS: Final = "type=kubernetes.io/tls"
_NOTICE_SECONDS_MAX: Final = 30 * 86_400
#: A renewal is overdue when only this fraction of the lifetime is left. Issuers renew when a third is left.
_NOTICE_SHARE: Final = 1 / 4
_REPLACE: Final = "knarr create secret tls {} -n {} --cert FILE --key FILE --dry-run=client -o yaml | knarr apply -f -"


class _Certificate(NamedTuple):
    subject: bytes
    issuer: bytes
    start: float
    end: float
    hosts: frozenset[str]


async def certificate_causes(inquiry: Inquiry, namespace: str, name: str, route: Object) -> list[Cause]:
    """The cause for a route's TLS Secret whose certificate has expired, expires soon, or is not yet valid."""
    secret = await inquiry.reader.get(SECRETS, name, namespace, optional=True, likely=_TLS_SECRETS)
    if secret is None:
        inquiry.reader.record_note("the dates of certificates were not checked, because their Secrets cannot be read")
    if not secret:
        return []
    chain = _chain(_parse(secret["certificates"]), inquiry.now)
    faults = [(*found, each) for each in chain if (found := _fault_of(inquiry, each))]
    if not faults:
        return []
    fault, state, certificate = min(faults, key=lambda each: (each[0] is EXPIRING, each[2].end))
    what = "the certificate" if certificate is chain[0] else "an intermediate certificate"
    hint = f"if a program issues it, see why that fails; otherwise replace it: {command(_REPLACE, name, namespace)}"
    if fault is NOT_YET_VALID:
        hint = f"check the clocks of this host and of the issuer; {hint}"
    where, use = ref_to(SECRETS, name, namespace), f"{title(route)} serves it"
    cause = inquiry.cause(fault.severity, fault.code, f"{what} in Secret {name} {state}", where, use, hint=hint)
    cause.fields = {"notBefore": format_time(certificate.start), "notAfter": format_time(certificate.end)}
    cause.history = "none"  # No edit is to blame, and an undo would only bring back an older certificate.
    return [cause]


async def name_causes(inquiry: Inquiry, route: Object, hosts: Iterable[str], namespace: str, name: str) -> list[Cause]:
    """The cause for a route's TLS Secret whose certificate does not cover some of `hosts`.

    A host is not reported if another Ingress has a certificate for it, because a controller may use that certificate.
    A wildcard host is not checked, because its real names are unknown.
    """
    names = await inquiry.once(_certificate_hosts, namespace, name)
    lacking = [each for each in hosts if "*" not in each and not is_covered(each, names)]
    if not names or not lacking:
        return []
    others = await inquiry.once(_hosts_of_all_ingresses)
    if not (lacking := [each for each in lacking if not is_covered(each, others or ())]):
        return []
    has_issuer = wants_certificate(route) or any(key.startswith("cert-manager.io/") for key in annotations_of(route))
    # With an issuer this is only a warning, because the issuer may be about to renew the certificate.
    severity: Severity = "warning" if has_issuer or others is None else "error"
    text = f"the certificate in Secret {name} is not valid for {format_names(lacking)}"
    evidence = f"{title(route)} serves it, but it is for {format_names(sorted(names))}"
    hint = (
        f"name another Secret in the route, or get a certificate with all hosts: {command(_REPLACE, name, namespace)}"
    )
    where = ref_to(SECRETS, name, namespace)
    return [inquiry.cause(severity, "CertificateNameMismatch", text, where, evidence, hint=hint)]


async def _certificate_hosts(inquiry: Inquiry, namespace: str, name: str) -> frozenset[str]:
    secret = await inquiry.reader.get(SECRETS, name, namespace, optional=True, likely=_TLS_SECRETS)
    parsed = _parse(secret["certificates"][:1]) if secret else []
    return parsed[0].hosts if parsed else frozenset()


async def _hosts_of_all_ingresses(inquiry: Inquiry) -> set[str] | None:
    if (ingresses := await inquiry.reader.objects_if_allowed(INGRESSES)) is None:
        return None
    secrets = [(namespace_of(each), name) for each in ingresses for name in secrets_of(each)]
    return {host for each in secrets for host in await inquiry.once(_certificate_hosts, *each)}


def merge_with_renewal_failure(
    dates: Mapping[str, list[Cause]], faults: Iterable[Fault], reported: list[Cause]
) -> list[Cause]:
    """Flatten `dates`, which maps each Secret to the causes about its certificate's dates.

    If knarr fails to renew a certificate, that certificate's causes are left out. They become evidence of the renewal
    failure instead.
    """
    failing = {each.text.partition(": ")[0] for each in faults if each.reason == "CertificateFailed"}
    renewal = next((each for each in reported if each.reason == "CertificateFailed"), None)
    causes = []
    for name, found in dates.items():
        if renewal and f"Secret {name}" in failing:
            renewal.evidence += (each.message for each in found)
        else:
            causes += found
    return causes


def _fault_of(inquiry: Inquiry, certificate: _Certificate) -> tuple[FaultType, str] | None:
    """The fault in a certificate's dates, and the words for it, such as `expired on ...`. None if there is no fault."""
    start, end, now = certificate.start, certificate.end, inquiry.now
    if end < now:
        return EXPIRED, f"expired on {_format_date(end)}"
    if start > now + REACTION_SECONDS:
        return NOT_YET_VALID, f"is not valid before {_format_date(start)}"
    if end - now < min(_NOTICE_SECONDS_MAX, (end - start) * _NOTICE_SHARE):
        return EXPIRING, f"expires on {_format_date(end)}"
    return None


def _format_date(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def _parse(blocks: list[bytes]) -> list[_Certificate]:
    """Parse the certificates, and stop at the first damaged one. The ingress controller reports the damage."""
    found = []
    with suppress(Exception), warnings.catch_warnings(action="ignore"):  # The parser's errors have no common base.
        for each in map(x509.load_pem_x509_certificate, blocks):
            start, end = each.not_valid_before_utc.timestamp(), each.not_valid_after_utc.timestamp()
            lists = (one.value for one in each.extensions if isinstance(one.value, x509.SubjectAlternativeName))
            hosts = frozenset(host.lower() for names in lists for host in names.get_values_for_type(x509.DNSName))
            found.append(_Certificate(each.subject.public_bytes(), each.issuer.public_bytes(), start, end, hosts))
    return found


def _chain(bundle: list[_Certificate], now: float) -> list[_Certificate]:
    """The first certificate and its intermediates, as a client would choose them from the bundle.

    Clients use their own copy of a root, pick the best of several issuers, and ignore all other certificates.
    """
    chain, others = bundle[:1], bundle[1:]
    while chain and (issuers := [each for each in others if each.subject == chain[-1].issuer]):
        if any(each.subject == each.issuer for each in issuers):
            break
        chain.append(max(issuers, key=lambda each: (each.start <= now, each.end)))
        others = [each for each in others if each not in issuers]
    return chain
