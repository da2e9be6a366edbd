"""The entrances of Ingresses, and of the routes of the Gateway API."""

import json
from collections.abc import Iterator
from functools import cached_property
from typing import Final, NamedTuple

from knarr.conventions.faults import ref_of
from knarr.diagnosis.entrances.backends import Backends
from knarr.diagnosis.entrances.objects import Objects
from knarr.diagnosis.entrances.policies import Source
from knarr.diagnosis.entrances.rows import Backend, Entrance, Key, Obstacle, Way, combine_split_ways, obstacle
from knarr.diagnosis.route_faults import (
    GATEWAY_GROUP,
    entries_at,
    parents_of,
    paths_of,
    wants_certificate,
)
from knarr.kits.objects import Object, annotations_of, at, labels_of, name_of, namespace_of
from knarr.pods import selects

CLASS_ANNOTATION: Final = "kubernetes.io/ingress.class"
#: The namespace and name of the built-in ingress' Service and DaemonSet. Its classes have the same name.
BUILT_IN: Final = ("knarr-ingress", "traefik")
_BUILT_IN_LABEL: Final = ("app.kubernetes.io/managed-by", "knarr-ingress")
_DEFAULT_CLASS: Final = "ingressclass.kubernetes.io/is-default-class"
_PORTS: Final = {"http": 80, "https": 443}
_PROTOCOLS: Final = {
    "HTTPRoute": ("HTTP", "HTTPS"),
    "GRPCRoute": ("HTTP", "HTTPS"),
    "TLSRoute": ("TLS",),
    "TCPRoute": ("TCP",),
    "UDPRoute": ("UDP",),
}
_MATCHES: Final = {"Exact": "exact", "RegularExpression": "pattern"}


class IngressPath(NamedTuple):
    """One path of an Ingress. host: "" for any. match: as in `Key`. backend: None if it is not a Service."""

    host: str
    path: str
    match: str
    backend: Backend | None


class _Controller(NamedTuple):
    """An ingress controller. way: the way to the controller itself, which requests take before any route."""

    way: Way
    source: Source = "unknown"


def ingress_paths(ingress: Object, *, is_for_traefik: bool = False) -> Iterator[IngressPath]:
    """The default backend, and each path. Traefik ignores the default backend of an Ingress with rules."""
    default = ingress["spec"].get("defaultBackend")
    if default and not (is_for_traefik and ingress["spec"].get("rules")):
        yield IngressPath("", "/", "default", _ingress_backend(ingress, default))
    for host, path in paths_of(ingress):
        match = _MATCHES.get(path.get("pathType", ""), "")
        yield IngressPath(host, path.get("path") or "/", match, _ingress_backend(ingress, path.get("backend")))


def _ingress_backend(ingress: Object, backend: Object | None) -> Backend | None:
    if not (service := at(backend, "service")):
        return None
    return Backend(namespace_of(ingress), service["name"], at(service, "port", "number") or at(service, "port", "name"))


def rule_backends(route: Object, rule: Object) -> list[Backend | None]:
    """The backends that get a part of the rule's requests. A backend that is not a Service port is None."""
    return [
        Backend(str(ref.get("namespace") or namespace_of(route)), str(ref.get("name")), ref["port"])
        if (ref.get("group") or "", ref.get("kind", "Service")) == ("", "Service") and isinstance(ref.get("port"), int)
        else None
        for ref in entries_at(rule, "backendRefs")
        if ref.get("weight") != 0
    ]


def listener_secrets(parent: Object, listener: Object) -> list[tuple[str, str]]:
    """The namespace and name of each Secret that a listener serves."""
    return [
        (str(ref.get("namespace") or namespace_of(parent)), str(ref.get("name")))
        for ref in entries_at(listener, "tls", "certificateRefs")
        if at(listener, "tls", "mode") != "Passthrough"
        and (ref.get("group") or "", ref.get("kind", "Secret")) == ("", "Secret")
    ]


class Routes:
    """Finds the entrances of Ingresses and routes. The methods raise TooMuchWork."""

    def __init__(self, objects: Objects, backends: Backends) -> None:
        self._objects = objects
        self._backends = backends

    # ---- Ingresses ----

    def of_ingress(self, ingress: Object) -> Iterator[Entrance]:
        secrets: dict[str, str] = {}  # by host; "" stands for all
        for entry in ingress["spec"].get("tls") or ():
            secrets |= dict.fromkeys(entry.get("hosts") or [""], entry.get("secretName") or "")
        controllers = {scheme: self._ingress_controller(ingress, port) for scheme, port in _PORTS.items()}
        is_for_traefik = self._class_of(ingress) == BUILT_IN[1]
        for host, path, match, backend in ingress_paths(ingress, is_for_traefik=is_for_traefik):
            names = (host, f"*.{host.partition('.')[2]}", "")
            secret = next((secrets[each] for each in names if each in secrets), None)
            for scheme in ("http",) if secret is None else _PORTS:
                controller = controllers[scheme]
                way = self._way_to(backend, controller.source)
                if scheme == "https" and secret:
                    way = way.behind(self._check_certificate(namespace_of(ingress), secret, ingress))
                key = _key(scheme, host, _PORTS[scheme], path, match)
                yield Entrance(key, ref_of(ingress), way.behind(controller.way), (backend,) if backend else ())

    def _ingress_controller(self, ingress: Object, port: int) -> _Controller:
        named = ingress["spec"].get("ingressClassName")
        name = self._class_of(ingress)
        if found := self._objects.get("IngressClass", "", name):
            return self._controller(found, port)
        unknown = obstacle("controller", "UnknownClass", **{"class": name})
        if doubt := self._objects.doubt_if_unread("IngressClass"):
            return _Controller(Way(doubt=doubt))
        # Some controllers need no IngressClass, so an address in the status counts as proof that the Ingress is served.
        # An address from Traefik proves nothing, because Traefik never removes its address.
        is_served = name != BUILT_IN[1] and at(ingress, "status", "loadBalancer", "ingress")
        return _Controller(Way(end=unknown) if named and not is_served else Way(doubt=unknown))

    def _class_of(self, ingress: Object) -> str:
        named = ingress["spec"].get("ingressClassName") or annotations_of(ingress).get(CLASS_ANNOTATION)
        return named or self._default_class

    @cached_property
    def _default_class(self) -> str:
        classes = self._objects.of_kind("IngressClass")
        return next((name_of(each) for each in classes if annotations_of(each).get(_DEFAULT_CLASS) == "true"), "")

    def _controller(self, its_class: Object, port: int) -> _Controller:
        """The controller of a class.

        Only the pods of the built-in ingress are known. Any other controller is assumed to run.
        """
        if _BUILT_IN_LABEL not in labels_of(its_class).items():
            return _Controller(Way())
        if self._objects.namespaces is not None and BUILT_IN[0] not in self._objects.namespaces:
            return _Controller(Way())
        way = self._backends.way_to(Backend(*BUILT_IN, port), "outside")
        if way.end and not way.ready:
            return _Controller(Way(end=obstacle("controller", "ControllerDown", cause=way.end.code)))
        return _Controller(Way(doubt=way.doubt), tuple(each.replicas for each in way.targets) or "unknown")

    def _check_certificate(self, namespace: str, name: str, holder: Object) -> Way:
        if self._objects.get("Secret", namespace, name):
            return Way()
        if doubt := self._objects.doubt_if_unread("Secret"):
            return Way(doubt=doubt)
        if wants_certificate(holder) or any(each.startswith("cert-manager.io/") for each in annotations_of(holder)):
            return Way(doubt=obstacle("certificate", "CertificatePending", namespace=namespace, name=name))
        return Way(end=obstacle("certificate", "MissingSecret", namespace=namespace, name=name))

    def _way_to(self, backend: Backend | None, source: Source, protocol: str = "TCP") -> Way:
        if backend is None:
            return Way(doubt=obstacle("route", "NotJudged", kind="backend"))
        return self._backends.way_to(backend, source, protocol)

    # ---- the Gateway API ----

    def of_route(self, route: Object) -> Iterator[Entrance]:
        for (kind, namespace, name), ref in parents_of(route):
            parent = self._objects.get(kind, namespace, name)
            listeners = entries_at(parent or {}, "spec", "listeners")
            self._objects.budget.spend(namespace_of(route), len(listeners))
            attached = [
                (listener, hosts)
                for listener in listeners
                if self._listener_accepts(namespace, listener, route, ref) and (hosts := _shared_hosts(route, listener))
            ]
            if parent is None or not attached:
                way = Way(end=obstacle("route", "NoListener" if parent else "MissingGateway", name=name))
                if parent is None and (doubt := self._objects.doubt_if_unread(kind)):
                    way = Way(doubt=doubt)
                listener = {"protocol": _PROTOCOLS[route["kind"]][0], "port": ref.get("port") or _PORTS["http"]}
                yield from self._entrances_at_listener(
                    route, listener, _shared_hosts(route, listener), _Controller(way)
                )
                continue
            for listener, hosts in attached:
                yield from self._entrances_at_listener(
                    route, listener, hosts, self._gateway_controller(parent, listener)
                )

    def _listener_accepts(self, namespace: str, listener: Object, route: Object, ref: Object) -> bool:
        if ref.get("sectionName") not in (None, listener.get("name")) or ref.get("port") not in (
            None,
            listener["port"],
        ):
            return False
        kinds = [each.get("kind") for each in entries_at(listener, "allowedRoutes", "kinds")]
        if route["kind"] not in kinds if kinds else listener["protocol"] not in _PROTOCOLS[route["kind"]]:
            return False
        return self._is_allowed(at(listener, "allowedRoutes", "namespaces"), "Same", namespace, namespace_of(route))

    def _is_allowed(self, rule: Object | None, default: str, own: str, other: str) -> bool:
        """Whether an object in the namespace `own` accepts attachments from the namespace `other`."""
        origin = at(rule, "from") or default
        if origin == "Selector":
            item = self._objects.get("Namespace", "", other)
            return "Namespace" in self._objects.unread or selects(at(rule, "selector"), labels_of(item))
        return origin == "All" or (origin == "Same" and own == other)

    def _gateway_controller(self, parent: Object, listener: Object) -> _Controller:
        gateway: Object | None = parent
        if parent["kind"] == "ListenerSet":
            owner = next(each for each, _ in parents_of(parent))
            if (gateway := self._objects.get("Gateway", owner.namespace, owner.name)) is None:
                return _Controller(Way(end=obstacle("route", "MissingGateway", name=owner.name)))
            rule = at(gateway, "spec", "allowedListeners", "namespaces")
            if not self._is_allowed(rule, "None", owner.namespace, namespace_of(parent)):
                return _Controller(Way(end=obstacle("route", "NoListener", name=owner.name)))
        name = str(at(gateway, "spec", "gatewayClassName"))
        if not (its_class := self._objects.get("GatewayClass", "", name)):
            doubt = self._objects.doubt_if_unread("GatewayClass")
            unknown = obstacle("controller", "UnknownClass", **{"class": name})
            return _Controller(Way(doubt=doubt) if doubt else Way(end=unknown))
        controller = self._controller(its_class, listener["port"])
        way = Way(1)
        for namespace, secret in listener_secrets(parent, listener):
            way = way.behind(self._check_reference_grant(parent, "Secret", namespace, secret))
            way = way.behind(self._check_certificate(namespace, secret, parent))
        return controller._replace(way=way.behind(controller.way))

    def _check_reference_grant(self, user: Object, kind: str, namespace: str, name: str) -> Way:
        """Check that a reference is permitted. A reference to another namespace needs a ReferenceGrant there."""
        if namespace == namespace_of(user):
            return Way()
        wanted = (GATEWAY_GROUP, user["kind"], namespace_of(user))
        grants = self._objects.of_kind("ReferenceGrant", namespace)
        self._objects.budget.spend(namespace_of(user), len(grants))
        for grant in grants:
            users = [
                (each.get("group"), each.get("kind"), each.get("namespace"))
                for each in entries_at(grant, "spec", "from")
            ]
            used = [
                (each.get("group"), each.get("kind"), each.get("name") or name)
                for each in entries_at(grant, "spec", "to")
            ]
            if wanted in users and ("", kind, name) in used:
                return Way()
        if doubt := self._objects.doubt_if_unread("ReferenceGrant"):
            return Way(doubt=doubt)
        return Way(end=obstacle("route", "RefNotPermitted", kind=kind, namespace=namespace, name=name))

    def _entrances_at_listener(
        self, route: Object, listener: Object, hosts: list[str], controller: _Controller
    ) -> Iterator[Entrance]:
        scheme = str(listener["protocol"]).lower()
        for rule in entries_at(route, "spec", "rules"):
            backends = rule_backends(route, rule)
            way = self._way_of_rule(route, rule, backends, controller.source).behind(controller.way)
            matches = entries_at(rule, "matches") or [{}]
            self._objects.budget.spend(namespace_of(route), len(hosts) * len(matches))
            for match in matches:
                path, text = _describe_match(match)
                for host in hosts:
                    key = _key(scheme, host, listener["port"], path if scheme in _PORTS else "", text)
                    yield Entrance(key, ref_of(route), way, tuple(filter(None, backends)))

    def _way_of_rule(self, route: Object, rule: Object, backends: list[Backend | None], source: Source) -> Way:
        filters = {each.get("type") for each in entries_at(rule, "filters")}
        doubt: Obstacle | None = obstacle("route", "NotJudged", kind="filter") if "ExtensionRef" in filters else None
        if "RequestRedirect" in filters:
            return Way(doubt=doubt)
        ways = []
        for backend in dict.fromkeys(backends):
            way = self._way_to(backend, source, "UDP" if route["kind"] == "UDPRoute" else "TCP")
            ways.append(way.behind(self._check_reference_grant(route, "Service", *backend[:2])) if backend else way)
        if not ways:
            return Way(doubt=doubt) if doubt else Way(end=obstacle("route", "NoBackend"))
        return combine_split_ways(ways).behind(Way(doubt=doubt))


def _shared_hosts(route: Object, listener: Object) -> list[str]:
    """The host names that both the route and the listener accept.

    If two names overlap, the narrower name is returned. A wildcard stands for any number of DNS labels.
    """
    own = str(listener.get("hostname") or "")
    found = []
    for host in map(str, at(route, "spec", "hostnames") or [own]):
        if _includes(own, host):
            found.append(host)
        elif _includes(host, own):
            found.append(own)
    return list(dict.fromkeys(found))


def _includes(pattern: str, host: str) -> bool:
    return pattern in ("", host) or (pattern.startswith("*.") and host.endswith(pattern[1:]))


def _describe_match(match: Object) -> tuple[str, str]:
    others = {name: value for name, value in match.items() if name != "path" and value}
    parts = (_MATCHES.get(at(match, "path", "type"), ""), json.dumps(others, sort_keys=True) if others else "")
    return str(at(match, "path", "value") or "/"), " ".join(filter(None, parts))


def _key(scheme: str, host: str, port: int, path: str, match: str) -> Key:
    if path and not match:  # A prefix means the same with and without its last slash.
        path = path.rstrip("/") or "/"
    suffix = "" if _PORTS.get(scheme) == port else f":{port}"
    return Key("route", f"{scheme}://{host or '*'}{suffix}{path}", match)
