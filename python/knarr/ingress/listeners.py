"""Finds Ingresses whose requests are captured by a Gateway's listener. The listener answers them with 404.

Traefik creates a router for each listener's host name, and the longest rule wins. The rule of a wildcard lists all
narrower listeners as exceptions, so it can grow longer than an Ingress's rule. Source: Traefik's buildListenerRule.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from knarr.conventions.faults import ref_of
from knarr.diagnosis import traefik_rules
from knarr.diagnosis.route_faults import Fault, entries_at, paths_of
from knarr.ingress.conflicts import ports_of
from knarr.kits.objects import Object

_Listener = tuple[int, str]  # a port, and a host name or ""


class Listeners:
    def __init__(self, gateways: Iterable[Object]) -> None:
        """gateways: the Gateways and ListenerSets that Traefik serves."""
        self._owners: dict[_Listener, str] = {}  # "" for a listener without routes, which has no router
        for gateway in gateways:
            used = [
                each.get("name") for each in entries_at(gateway, "status", "listeners") if each.get("attachedRoutes")
            ]
            for each in entries_at(gateway, "spec", "listeners"):
                if each.get("protocol") in ("HTTP", "HTTPS") and isinstance(each.get("port"), int):
                    key = each["port"], str(each.get("hostname") or "")
                    owner = f"the listener {each.get('name')} of {ref_of(gateway)}" if each.get("name") in used else ""
                    self._owners[key] = self._owners.get(key) or owner
        # A listener's rule excludes narrower hosts. This is the length of those exceptions in characters, by listener.
        self._exceptions: Counter[_Listener] = Counter()
        for port, host in self._owners:
            for wider in _covering_wildcards(host):
                self._exceptions[port, wider] += _length(host) + len(" || ")

    def faults_of(self, ingress: Object) -> Iterator[Fault]:
        options = traefik_rules.options_of(ingress, "router")
        if not self._exceptions or "router.priority" in options:
            return
        for host, path in paths_of(ingress):
            length = _ingress_rule_length(host, traefik_rules.matcher_of(path, options), path.get("path") or "")
            for port in ports_of(options) if host else ():
                key = next(
                    ((port, each) for each in (host, *_covering_wildcards(host)) if (port, each) in self._owners), None
                )
                if key and self._owners[key] and self._rule_length(key) >= length:
                    yield Fault("TakenByListener", f"{self._owners[key]} gets the requests for {host} on port {port}")

    def _rule_length(self, listener: _Listener) -> int:
        exceptions = self._exceptions[listener]
        return _length(listener[1]) + (exceptions + len("() && !()") - len(" || ") if exceptions else 0)


def _covering_wildcards(host: str) -> list[str]:
    """The wildcards that cover a host name, the narrowest first."""
    labels = host.removeprefix("*.").split(".")
    return [*(f"*.{'.'.join(labels[start:])}" for start in range(1, len(labels))), ""] if host else []


def _length(host: str) -> int:
    """A host's length in Traefik's rule. Traefik writes a wildcard with two stars, and does not count them."""
    return len('Host("")') + len(host.removeprefix("*") or "*")


def _ingress_rule_length(host: str, matcher: str, path: str) -> int:
    rule = f'{matcher}("{path}")'
    if matcher == "PathPrefix" and path != "/":
        rule = '(Path("{0}") || PathPrefix("{0}/"))'.format(path.removesuffix("/"))
    return len(f'Host("{host}") && {rule}' if path else f'Host("{host}")')
