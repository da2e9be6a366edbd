"""Finds the faults of all Ingresses, Gateways and routes that the built-in ingress should serve. No I/O."""

import logging
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from knarr.client.kubeconfig import did_you_mean
from knarr.conventions.faults import ref_of
from knarr.diagnosis import route_faults, traefik_rules
from knarr.diagnosis.entrances.backends import PortsByKey, ports_by_key
from knarr.diagnosis.entrances.routes import ingress_paths
from knarr.diagnosis.route_faults import FAULTS_MAX, Fault, Parent, entries_at, parents_of
from knarr.diagnosis.route_reports import TRAEFIK_DOWN
from knarr.diagnosis.traefik_rules import options_of, split_names
from knarr.ingress import conflicts
from knarr.ingress.conflicts import Claim, Conflicts
from knarr.ingress.health import addresses_of
from knarr.ingress.listeners import Listeners
from knarr.ingress.settings import NAME, NAMESPACE, class_of
from knarr.ingress.traefik_options import TraefikOptions
from knarr.kits.objects import Object, name_of, namespace_of
from knarr.kits.text.wording import format_names

Key = tuple[str, str]  # namespace and name
_CANDIDATES_MAX: Final = 64  # the most faults to collect per object, before duplicates are removed
log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Facts:
    routes: list[Object]  # Ingresses, Gateways, ListenerSets and routes
    options: TraefikOptions | None  # None while Traefik's DaemonSet or ConfigMap is missing
    is_traefik_ready: bool = True
    addresses: frozenset[str] = frozenset()  # Traefik's addresses
    has_acme: bool = False
    services: Mapping[Key, Object] = field(default_factory=dict)
    secrets: Mapping[Key, str] = field(default_factory=dict)  # what is wrong with each Secret's key pair, or ""
    ingress_classes: Mapping[str, str] = field(default_factory=dict)  # the controller of each class
    gateway_classes: Mapping[str, str] = field(default_factory=dict)


def find_faults(facts: Facts) -> list[tuple[Object, list[Fault]]]:
    """The routes that have faults, sorted by namespace."""
    routes = sorted(facts.routes, key=lambda each: (namespace_of(each), each["kind"], name_of(each)))
    checker, found = _Checker(facts), []
    for route in routes:
        checker.conflicts.add(route, _until_malformed(route, checker.claims_of(route)))
    for route in routes:
        if faults := dict.fromkeys(islice(_until_malformed(route, checker.faults_of(route)), _CANDIDATES_MAX)):
            found.append((route, list(faults)[:FAULTS_MAX]))
    return found


def _until_malformed[T](route: Object, items: Iterable[T]) -> Iterator[T]:
    """Yield the items until a malformed route raises an error.

    A route can have any shape if the installed CRDs are not the standard ones. The error is only logged, so that it
    affects no other route.
    """
    try:
        yield from items
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        log.warning("could not check a route", extra={"object": str(ref_of(route)), "error": repr(error)})


class _Checker:
    def __init__(self, facts: Facts) -> None:
        self.conflicts = Conflicts()
        self._facts = facts
        self._classes = {
            name for name, each in facts.ingress_classes.items() if each == "traefik.io/ingress-controller"
        }
        self._parents = {_as_parent(each): each for each in facts.routes if each["kind"] in ("Gateway", "ListenerSet")}
        self._listeners = {
            parent: entries_at(each, "spec", "listeners")
            for parent, each in self._parents.items()
            if self._is_own_gateway(each)
        }
        self._rivals = Listeners(self._parents[each] for each in self._listeners)
        self._services: dict[Key, tuple[PortsByKey, list[Fault]]] = {}  # the ports and faults of the Services in use

    def _is_own_gateway(self, item: Object) -> bool:
        """Whether Traefik serves this Gateway or ListenerSet."""
        if item["kind"] == "Gateway":
            return self._facts.gateway_classes.get(class_of(item)) == "traefik.io/gateway-controller"
        gateways = (self._parents.get(each) for each, _ in parents_of(item) if each.kind == "Gateway")
        return any(each and self._is_own_gateway(each) for each in gateways)

    def _serves(self, ingress: Object) -> bool:
        options = self._facts.options
        return options.serves(ingress, self._classes) if options else class_of(ingress) == NAME

    def claims_of(self, route: Object) -> Iterator[Claim]:
        if route["kind"] == "Ingress" and self._serves(route):
            yield from conflicts.ingress_claims(route)
        elif route["kind"] == "HTTPRoute":
            yield from conflicts.http_route_claims(route, self._listeners)

    def faults_of(self, route: Object) -> Iterator[Fault]:
        if route["kind"] != "Ingress":
            yield from self._gateway_faults(route)
        elif self._serves(route):
            yield from self._ingress_faults(route)
        else:
            yield from self._class_faults(route)

    def _gateway_faults(self, item: Object) -> Iterator[Fault]:
        parents = [each for each, _ in parents_of(item)]
        if item["kind"] == "Gateway" and class_of(item) not in self._facts.gateway_classes:
            text = f"the GatewayClass {class_of(item)} does not exist"
            yield Fault("UnknownClass", text)
        for kind, namespace, name in (each for each in parents if each not in self._parents):
            yield Fault("MissingGateway", f"its parent {kind} {namespace}/{name} does not exist")
        if any(each in self._listeners for each in (_as_parent(item), *parents)):
            if not self._facts.is_traefik_ready:
                yield TRAEFIK_DOWN
            yield from self.conflicts.faults_of(self.claims_of(item))
            yield from route_faults.condition_faults(item)
            yield from traefik_rules.gateway_route_faults(item)

    def _class_faults(self, ingress: Object) -> Iterator[Fault]:
        """The faults of an Ingress's class.

        There is no fault if the Ingress's status has an address that is not Traefik's, because another controller then
        serves the Ingress. Traefik's own addresses prove nothing, because they stay after Traefik stops serving it.
        """
        name, addresses = class_of(ingress), set(addresses_of(ingress))
        if name in self._facts.ingress_classes or not addresses <= self._facts.addresses:
            return
        if name or not addresses:
            why = f"the IngressClass {name} does not exist" if name else "it names no IngressClass"
            yield Fault("UnknownClass", f"{why}; the cluster has {format_names(sorted(self._facts.ingress_classes))}")

    def _ingress_faults(self, ingress: Object) -> Iterator[Fault]:
        if not self._facts.is_traefik_ready:
            yield TRAEFIK_DOWN
        yield from self.conflicts.faults_of(self.claims_of(ingress))
        yield from self._rivals.faults_of(ingress)
        if options := self._facts.options:
            yield from _router_faults(ingress, options)
        yield from self._secret_faults(ingress)
        yield from self._backend_faults(ingress)
        yield from traefik_rules.ingress_faults(ingress)
        yield from route_faults.tls_host_faults(ingress)
        if not self._facts.has_acme:  # Otherwise the issuer reports these faults.
            yield from route_faults.acme_faults(ingress)

    def _secret_faults(self, ingress: Object) -> Iterator[Fault]:
        for name in route_faults.secrets_of(ingress):
            problem = self._facts.secrets.get((namespace_of(ingress), name))
            if problem:
                yield Fault("InvalidCertificate", f"Traefik cannot use Secret {name}, because {problem}")
            elif problem is None and not route_faults.wants_certificate(ingress):
                yield Fault("MissingSecret", f"Secret {name} does not exist", "create it, or correct the name")
            elif problem is None and not self._facts.has_acme:
                hint = "an administrator switches it on with: sudo knarr ingress enable --acme-email ADDRESS"
                yield Fault("AcmeOff", f"Secret {name} does not exist, and knarr's ACME client is off", hint)

    def _backend_faults(self, ingress: Object) -> Iterator[Fault]:
        for path in ingress_paths(ingress, is_for_traefik=True):
            if path.backend is None:
                continue
            _, name, port = path.backend
            key = namespace_of(ingress), name
            if not (service := self._facts.services.get(key)):
                yield Fault("MissingService", f"Service {name} does not exist", "create it, or correct the name")
                continue
            if key not in self._services:
                ports = ports_by_key(service)
                self._services[key] = ports, list(islice(_service_faults(service, self._facts.options), FAULTS_MAX))
            ports, faults = self._services[key]
            yield from faults
            if port not in ports and not faults:
                yield Fault("MissingPort", f"Service {name} has no port {port}", "use one of its ports")


def _as_parent(item: Object) -> Parent:
    return Parent(item["kind"], namespace_of(item), name_of(item))


def _router_faults(ingress: Object, traefik: TraefikOptions) -> Iterator[Fault]:
    options = options_of(ingress, "router")
    named = split_names(options.get("router.entrypoints", ""))
    public = traefik.entry_points - {"health"}
    if named and public.isdisjoint(named) and namespace_of(ingress) != NAMESPACE:
        text = f"every request gets 404, because Traefik has no public entry point {format_names(named)}"
        yield Fault("UnknownEntryPoint", text)
    elif unknown := [each for each in named if each not in traefik.entry_points]:
        text = f"Traefik has no entry point {format_names(unknown)}, and serves it only on the others"
        yield Fault("UnknownEntryPoint", text)
    yield from _middleware_faults(options.get("router.middlewares", ""), "", traefik)
    if (name := options.get("router.tls.options")) and traefik.lacks("TLS option", name):
        yield _reference_fault("TLS option", name, "", traefik)
    if (name := options.get("router.tls.certresolver")) and name.lower() not in traefik.resolvers:
        yield Fault("UnknownCertResolver", f"Traefik has no certificate resolver {name}")


def _service_faults(service: Object, traefik: TraefikOptions | None) -> Iterator[Fault]:
    name, spec, options = name_of(service), service["spec"], options_of(service, "service")
    for fault in traefik_rules.annotation_faults(options):
        yield Fault("InvalidServiceAnnotation", f"Service {name}: {fault.text}; {fault.hint}")
    if spec.get("clusterIP") == "None" and options.get("service.nativelb", "").lower() in ("1", "t", "true"):
        text = f"Service {name}: Traefik ignores it, because it is headless and has service.nativelb"
        yield Fault("InvalidServiceAnnotation", text)
    if traefik is None:
        return
    if spec.get("type") == "ExternalName" and not traefik.allows_external_names:
        text = f"requests for Service {name} get 404, because Traefik ignores the type ExternalName"
        yield Fault("ExternalNameService", text)
    yield from _middleware_faults(options.get("service.middlewares", ""), f" of Service {name}", traefik)
    if (transport := options.get("service.serverstransport")) and traefik.lacks("servers transport", transport):
        yield _reference_fault("servers transport", transport, f" of Service {name}", traefik)


def _middleware_faults(names: str, place: str, traefik: TraefikOptions) -> Iterator[Fault]:
    """The faults of the middlewares that a route names. Names without a provider are left to traefik_rules."""
    for name in split_names(names):
        if "@" in name and traefik.lacks("middleware", name):
            yield _reference_fault("middleware", name, place, traefik)


def _reference_fault(kind: str, name: str, place: str, traefik: TraefikOptions) -> Fault:
    text = f"Traefik drops its routes, because the {kind} {name}{place} does not exist"
    return Fault("UnknownReference", text + did_you_mean(name[:100], traefik.names[kind]))
