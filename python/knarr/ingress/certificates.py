"""Decides which certificates Ingresses and Gateways ask for, and when a stored one must be replaced. No I/O."""

import base64
from collections.abc import Collection, Iterable, Iterator
from itertools import zip_longest
from typing import Final

from cryptography import x509

from knarr.client.protocol import Resource
from knarr.diagnosis.route_faults import wants_certificate
from knarr.ingress.settings import GATEWAYS, NAME, class_of
from knarr.kits.objects import Object

LISTENER_SETS: Final = Resource(GATEWAYS.group, "v1", "listenersets", "ListenerSet")
SERVER_ANNOTATION: Final = "knarr.dev/acme-server"
HOSTS_MAX: Final = 100  # the most hosts in one certificate, as at Let's Encrypt
SECRETS_MAX: Final = 100  # the most Secrets per namespace
FAILURES_LISTED_MAX: Final = 20
LIFETIME_USED: Final = 2 / 3  # A certificate is renewed after this share of its lifetime.


def requested_hosts(route: Object) -> dict[str, set[str]]:
    """The host names that an Ingress, a Gateway or a ListenerSet wants in each Secret.

    The hosts and Secrets are truncated just above their limits, so the caller can still detect that a limit is
    exceeded. If the route names no class, the caller must check that Traefik serves the route.
    """
    spec = route.get("spec") or {}
    if not wants_certificate(route) or class_of(route) not in ("", NAME):
        return {}
    wanted: dict[str, set[str]] = {}
    for secret, hosts in _tls_entries(spec, route["metadata"]["namespace"]):
        if secret in wanted or len(wanted) <= SECRETS_MAX:
            known = wanted.setdefault(secret, set())
            known.update(hosts[: HOSTS_MAX + 1] if len(known) <= HOSTS_MAX else ())
    return wanted or {"": set()}


def _tls_entries(spec: Object, namespace: str) -> Iterator[tuple[str, list[str]]]:
    for entry in spec.get("tls") or () if "listeners" not in spec else ():
        yield entry.get("secretName") or "", entry.get("hosts") or []
    for listener in spec.get("listeners") or ():
        for ref in (listener.get("tls") or {}).get("certificateRefs") or ():
            if ref.get("kind", "Secret") == "Secret" and ref.get("namespace", namespace) == namespace:
                yield ref["name"], [listener["hostname"]] if listener.get("hostname") else []


def why_impossible(secret: str, hosts: Collection[str]) -> str:
    """Why no certificate can be ordered; "" if one can."""
    if not secret or not hosts:
        return "each TLS entry must have a host name and the name of a Secret in this namespace"
    if len(hosts) > HOSTS_MAX:
        return f"a certificate can have at most {HOSTS_MAX} host names"
    if wildcards := sorted(host for host in hosts if host.startswith("*")):
        return f"{wildcards[0]} needs a DNS challenge, which knarr does not support; list the host names instead"
    return ""


def failure_lines(by_namespace: Iterable[list[str]]) -> list[str]:
    """One line for each failure, up to a limit.

    The lines are taken round-robin from the namespaces, so that no namespace crowds out the others.
    """
    failures = [each for turn in zip_longest(*by_namespace) for each in turn if each]
    lines = [" ".join(each.split()) for each in failures[:FAILURES_LISTED_MAX]]
    return lines if len(lines) == len(failures) else [*lines, f"failures not shown: {len(failures) - len(lines)}"]


def renewal_time(secret: Object, hosts: Collection[str], server: str) -> float:
    """When the certificate in a Secret is to be replaced, in Unix time.

    0 if the certificate is damaged, or does not match `hosts` and `server`.
    """
    data = secret.get("data") or {}
    if (secret["metadata"].get("annotations") or {}).get(SERVER_ANNOTATION) != server or not data.get("tls.key"):
        return 0
    try:
        certificate = x509.load_pem_x509_certificate(base64.b64decode(data.get("tls.crt") or ""))
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        start, end = certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()
    except Exception:  # noqa: BLE001 - tenants can write the Secret, and the parser's errors have no common base
        return 0
    return start + (end - start) * LIFETIME_USED if set(hosts) <= set(names.get_values_for_type(x509.DNSName)) else 0
