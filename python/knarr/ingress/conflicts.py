"""Finds routes that get each other's requests, because they share a host and path, or Traefik confuses their names.

Each route claims some keys, such as a host and path, and gives each key a meaning. A key with two different meanings is
a conflict. Routes are never compared in pairs, so the work is linear in the number of paths.
"""

import re
from collections.abc import Hashable, Iterable, Iterator, Mapping
from itertools import islice, product
from typing import Final, NamedTuple

from knarr.diagnosis import traefik_rules
from knarr.diagnosis.route_faults import Fault, Parent, entries_at, parents_of, paths_of, secrets_of
from knarr.ingress.settings import NAME
from knarr.kits.objects import Object, at, name_of, namespace_of

_ENTRY_POINTS: Final = {"web": 80, "websecure": 443}
_WORD: Final = re.compile(r"[^\W_]+")
_HOSTS_MAX: Final = 16  # the most hosts of an HTTPRoute, as in its CRD
_GATEWAY_MATCHERS: Final = {"Exact": "Path", "PathPrefix": "PathPrefix", "RegularExpression": "PathRegexp"}


class Claim(NamedTuple):
    key: tuple[Hashable, ...]  # The key starts with the reason of the conflict.
    meaning: Hashable
    subject: str


class Conflicts:
    """Collects the routes' claims. Call `add` for all routes, and then `faults_of` for each."""

    def __init__(self) -> None:
        # Only two meanings are stored per key, because two are enough to detect a conflict.
        self._claims: dict[Hashable, dict[Hashable, tuple[str, str]]] = {}

    def add(self, route: Object, claims: Iterable[Claim]) -> None:
        owner = f"{route['kind']} {namespace_of(route)}/{name_of(route)}"
        for key, meaning, subject in claims:
            if len(meanings := self._claims.setdefault(key, {})) < 2:
                meanings.setdefault(meaning, (owner, subject))

    def faults_of(self, claims: Iterable[Claim]) -> Iterator[Fault]:
        for key, meaning, subject in claims:
            for owner, other in (found for each, found in self._claims[key].items() if each != meaning):
                if key[0] == "HostConflict":
                    yield Fault("HostConflict", f"{owner} claims {subject} too")
                else:
                    yield Fault("NameCollision", f"Traefik confuses its {subject} with {other} of {owner}")
                break


def ports_of(options: dict[str, str]) -> list[int]:
    """The ports at which an Ingress with these annotations is served."""
    entry_points = traefik_rules.split_names(options.get("router.entrypoints", "")) or _ENTRY_POINTS
    return [port for name, port in _ENTRY_POINTS.items() if name in entry_points]


def ingress_claims(ingress: Object) -> Iterator[Claim]:
    namespace, name, spec = namespace_of(ingress), name_of(ingress), ingress["spec"]
    options = traefik_rules.options_of(ingress, "router")
    ports = ports_of(options)
    for secret in secrets_of(ingress):
        yield Claim(("NameCollision", "Secret", f"{namespace}-{secret}"), (namespace, secret), f"Secret {secret}")
    if at(spec, "defaultBackend", "service") and not spec.get("rules"):
        yield Claim(("HostConflict",), (namespace, name), "the default backend")
    for host, path in paths_of(ingress):
        if not (backend := at(path, "backend", "service")):
            continue
        service, port = backend["name"], str(at(backend, "port", "name") or at(backend, "port", "number"))
        value = path.get("path") or ""
        key = "NameCollision", "Service", _normalize(f"{namespace}-{service}-{port}")
        yield Claim(key, (namespace, service, port), f"Service {service} (port {port})")
        key = "NameCollision", "router", _normalize(f"{namespace}-{name}-{host}{value}")
        yield Claim(key, (namespace, name), f"rule for {host}{value}")
        for each in ports:
            yield _host_claim(namespace, each, host, traefik_rules.matcher_of(path, options), value)


def http_route_claims(route: Object, listeners: Mapping[Parent, list[Object]]) -> Iterator[Claim]:
    """The claims of an HTTPRoute.

    A rule claims nothing if it has conditions besides the path.
    listeners: the listeners of the Gateways that Traefik serves.
    """
    statuses = entries_at(route, "status", "parents")
    if not any(_is_accepted_by_traefik(each) for each in statuses):
        return
    chosen = [
        each
        for parent, ref in parents_of(route)
        for each in listeners.get(parent, ())
        if ref.get("sectionName") in (None, each.get("name")) and ref.get("port") in (None, each.get("port"))
    ]
    ports = [port for port in _ENTRY_POINTS.values() if any(each.get("port") == port for each in chosen)]
    hosts = at(route, "spec", "hostnames") or dict.fromkeys(each.get("hostname") or "" for each in chosen)
    matches = (each for rule in entries_at(route, "spec", "rules") for each in entries_at(rule, "matches"))
    paths = [each["path"] for each in matches if each.keys() == {"path"}]
    for port, host, path in product(ports, islice(hosts, _HOSTS_MAX), paths):
        yield _host_claim(namespace_of(route), port, host, _GATEWAY_MATCHERS[path["type"]], path["value"])


def _is_accepted_by_traefik(status: Object) -> bool:
    is_traefik = str(status.get("controllerName")).startswith(f"{NAME}.io/")
    conditions = entries_at(status, "conditions")
    return is_traefik and any((each.get("type"), each.get("status")) == ("Accepted", "True") for each in conditions)


def _host_claim(namespace: str, port: int, host: str, matcher: str, path: str) -> Claim:
    compared = path.removesuffix("/") if matcher == "PathPrefix" else path
    return Claim(("HostConflict", port, host, matcher, compared), namespace, f"{host or '*'}{path or '/'}")


def _normalize(name: str) -> str:
    return "-".join(_WORD.findall(name))
