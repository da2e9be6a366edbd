"""The faults of Ingresses, Gateways and their routes, and the checks that need only the object itself.

Other faults depend on Traefik's options or on other namespaces, which a namespace's user may not read. The leading
master finds those faults (ingress/monitor.py), and keeps one Event for each fault until the fault ends. `why`
reads these Events.
"""

from collections.abc import Container, Iterator
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.kits.objects import at, is_outdated, reason_and_message
from knarr.kits.text.wording import format_names, shorten

ACME: Final = "kubernetes.io/tls-acme"
DETAIL_ANNOTATION: Final = "knarr.dev/detail"
"""On an Event: the fault's text alone. The message has the hint too."""
GATEWAY_GROUP: Final = "gateway.networking.k8s.io"
FAULTS_MAX: Final = 8  # the maximum number of faults per object
#: The reasons that `why` takes from Events, each with a headline and a hint. A namespace's users can write Events, so
#: an Event's text is shown only as evidence.
REPORTED: Final = {
    "CertificateFailed": (
        "a certificate cannot be issued or renewed",
        "remove the cause; knarr tries again by itself",
    ),
    "ExternalNameService": (
        "Traefik does not serve a Service of type ExternalName",
        "use a Service without a selector, and an EndpointSlice",
    ),
    "HostConflict": (
        "another route may get its requests",
        "remove one of the two, or give it another host or path",
    ),
    "InvalidCertificate": (
        "a TLS Secret is not a key pair",
        "delete it, and run: knarr create secret tls NAME --cert FILE --key FILE",
    ),
    "InvalidServiceAnnotation": ("Traefik rejects an annotation of its Service", "remove or correct the annotation"),
    "MissingGateway": ("a parent does not exist", "create it, or correct the reference"),
    "NameCollision": (
        "Traefik confuses it with another Ingress",
        "rename one of the two objects; Traefik joins namespaces and names with hyphens",
    ),
    "TakenByListener": (
        "a Gateway's listener takes its requests",
        "give it the annotation traefik.ingress.kubernetes.io/router.priority=10000",
    ),
    "TraefikDown": (
        "no request is served, because Traefik has no ready pod",
        "an administrator finds the cause with: knarr why daemonset/traefik -n knarr-ingress",
    ),
    "UnknownCertResolver": (
        "it names a certificate resolver that Traefik lacks",
        f"remove router.tls.certresolver, and use the annotation {ACME}",
    ),
    "UnknownClass": (
        "no controller is known to serve it",
        "correct its class; that of the built-in ingress is traefik",
    ),
    "UnknownEntryPoint": ("it names an entry point that Traefik lacks", "use web or websecure in router.entrypoints"),
    "UnknownReference": ("an annotation names something that Traefik lacks", "remove or correct the annotation"),
}
#: The leading master reports these faults too, but `why` finds them itself.
_FOUND_BY_WHY: Final = (
    *("AcmeWithoutTls", "HostWithoutTls", "TlsHostMismatch", "MissingPort", "MissingSecret", "MissingService"),
    *("IgnoredBackend", "InvalidAnnotation", "InvalidRule", "LiteralPath", "MiddlewareWithoutProvider"),
)
#: With these reasons, the routes may still work as intended.
WARNING_REASONS: Final = frozenset(("HostWithoutTls", "IgnoredBackend", "LiteralPath", "UnknownCertResolver"))
_HINT: Final = "; hint: "
_HINT_CHARACTERS_MAX: Final = 180
_TEXT_CHARACTERS_MAX: Final = 820  # An Event's message has at most 1,024 characters.
_GOOD_CONDITIONS: Final = ("Accepted", "Programmed", "ResolvedRefs")
_BAD_CONDITIONS: Final = ("Conflicted", "PartiallyInvalid")
_CONDITION_HINTS: Final = {
    "BackendNotFound": "create the Service, or correct backendRefs",
    "InvalidCertificateRef": "check that the Secret exists, and has a certificate and its key",
    "NoMatchingListenerHostname": "use a host name that the listener has",
    "NoMatchingParent": "correct sectionName or port in parentRefs",
    "NotAllowedByListeners": "see allowedRoutes of the listener",
    "PortUnavailable": "the built-in ingress has only the ports 80 and 443",
    "RefNotPermitted": "the other namespace needs a ReferenceGrant",
}


class Fault(NamedTuple):
    """A fault of a route.

    In a message, `text` follows the object's name and a colon. If the reason is in REPORTED, the hint comes from
    REPORTED instead of from `hint`.
    """

    reason: str
    text: str
    hint: str = ""

    def to_detail(self) -> str:
        return shorten(self.text, _TEXT_CHARACTERS_MAX)

    def to_message(self) -> str:
        """The message of the fault's Event."""
        text = self.to_detail()
        hint = REPORTED[self.reason][1] if self.reason in REPORTED else shorten(self.hint, _HINT_CHARACTERS_MAX)
        return f"{text}{_HINT}{hint}" if hint else text


def is_route_reason(reason: str) -> bool:
    """Whether an Event with this reason is the leading master's report of a route's fault."""
    return reason in REPORTED or reason in _FOUND_BY_WHY


def wants_certificate(route: Object) -> bool:
    return bool(at(route, "metadata", "annotations", ACME) == "true")


def paths_of(ingress: Object) -> Iterator[tuple[str, Object]]:
    """Each path of an Ingress, with its host; "" stands for any host."""
    for rule in ingress["spec"].get("rules") or ():
        for path in at(rule, "http", "paths") or ():
            yield rule.get("host") or "", path


def secrets_of(ingress: Object) -> list[str]:
    return list(
        dict.fromkeys(each["secretName"] for each in ingress["spec"].get("tls") or () if at(each, "secretName"))
    )


def acme_faults(ingress: Object) -> Iterator[Fault]:
    entries = ingress["spec"].get("tls") or [{}]
    if wants_certificate(ingress) and not all(each.get("hosts") and each.get("secretName") for each in entries):
        text = f"it asks for a certificate with {ACME}, but its tls section does not name hosts and a Secret"
        yield Fault("AcmeWithoutTls", text, "add tls: [{hosts: [HOST], secretName: NAME}], or remove the annotation")


def tls_host_faults(ingress: Object) -> Iterator[Fault]:
    """Compare the hosts in `tls` with the hosts in the rules. Extra hosts in only one list may be intended."""
    entries = ingress["spec"].get("tls") or ()
    routed = {rule.get("host") or "" for rule in ingress["spec"].get("rules") or ()}
    if not entries or not routed or "" in routed or not all(each.get("hosts") for each in entries):
        return
    secured = {host for each in entries for host in each["hosts"]}
    wildcards = {_wildcard_of(host) for host in routed}
    plain = format_names(sorted(host for host in routed if not is_covered(host, secured)))
    unused = format_names(sorted(host for host in secured if not is_covered(host, routed) and host not in wildcards))
    hint = "use the same names in tls.hosts and in the rules"
    if plain and unused:
        yield Fault("TlsHostMismatch", f"tls.hosts has {unused}, but the rules have {plain}", hint)
    elif plain:
        yield Fault("HostWithoutTls", f"tls.hosts lacks {plain}, which the rules have", hint)


def _wildcard_of(host: str) -> str:
    return f"*.{host.partition('.')[2]}"


def is_covered(host: str, names: Container[str]) -> bool:
    return host in names or _wildcard_of(host) in names


def entries_at(item: Object, *path: str) -> list[Object]:
    """The objects in a list field of a custom resource. Any shape of the resource is accepted."""
    found = at(item, *path)
    return [each for each in found if isinstance(each, dict)] if isinstance(found, list) else []


def condition_faults(item: Object) -> Iterator[Fault]:
    """The first bad condition of a Gateway API object, and of each of its listeners and parents."""
    holders = [("it", at(item, "status") or {})]
    holders += [(f"its listener {each.get('name')}", each) for each in entries_at(item, "status", "listeners")]
    for each in entries_at(item, "status", "parents"):
        holders.append((f"its parent {at(each, 'parentRef', 'name')}", each))
    for subject, holder in holders:
        bad = [each for each in entries_at(holder, "conditions") if _is_bad(each) and not is_outdated(item, each)]
        # Prefer any other condition to Programmed, because the others say why the object is not programmed.
        if entry := min(bad, key=lambda each: each["type"] == "Programmed", default=None):
            text = f"{subject} reports {entry['type']}={entry['status']} ({reason_and_message(entry)})"
            yield Fault("Condition", text, _CONDITION_HINTS.get(str(entry.get("reason")), ""))


def _is_bad(entry: Object) -> bool:
    if entry.get("status") == "False":
        return entry.get("type") in _GOOD_CONDITIONS
    return entry.get("status") == "True" and entry.get("type") in _BAD_CONDITIONS


class Parent(NamedTuple):
    kind: str
    namespace: str
    name: str


def parents_of(item: Object) -> Iterator[tuple[Parent, Object]]:
    """The Gateways and ListenerSets that a route or a ListenerSet attaches to, each with its reference."""
    for ref in (*entries_at(item, "spec", "parentRefs"), at(item, "spec", "parentRef")):
        kind = at(ref, "kind") or "Gateway"
        if at(ref, "name") and ref.get("group", GATEWAY_GROUP) == GATEWAY_GROUP and kind in ("Gateway", "ListenerSet"):
            yield Parent(kind, str(ref.get("namespace") or item["metadata"]["namespace"]), str(ref["name"])), ref
