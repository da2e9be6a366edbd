"""Lists the addresses at which a project serves."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from knarr.cluster.address import bracket_ipv6
from knarr.compose.component import Component
from knarr.compose.stored import Stored, service_of
from knarr.compose.waiting import POLL_SECONDS, why
from knarr.diagnosis.balancer_ports import balancer_addresses
from knarr.kits.objects import Object, at, name_of
from knarr.releasing.problems import Clock

#: While a certificate is awaited, `knarr why` diagnoses the Ingress this often. A fault ends the wait.
ASK_SECONDS: Final = 5.0
CERTIFICATE_SECONDS: Final = 60.0
_ADDRESSES_SHOWN_MAX: Final = 3


class Addresses:
    def __init__(self, stored: Stored, warn: Callable[[str], None], clock: Clock) -> None:
        self._stored = stored
        self._warn = warn
        self._clock = clock

    def of(self, component: Component) -> list[str]:
        """The URLs and published addresses of a service. Raises ApiError."""
        if component.workload["spec"].get("replicas") == 0:
            return []
        addresses = [self._wait_for_site_url(each) for each in component.routes if each["kind"] == "Ingress"]
        for item in (each for each in component.routes if each["spec"].get("type") in ("LoadBalancer", "NodePort")):
            addresses += self._published(component, self._stored.find("Service", name_of(item)) or item)
        for port in component.container.get("ports", ()):
            if "hostPort" in port:
                nodes = ", ".join(sorted({pod["spec"]["nodeName"] for pod in self._placed_pods(component)}))
                addresses.append(f"{bracket_ipv6(port['hostIP'])}:{_number(port, 'hostPort')} on the node {nodes}")
        return addresses

    def _wait_for_site_url(self, ingress: Object) -> str:
        """A site's URL, after a short wait for its certificate.

        A missing certificate is only a warning, because the DNS name may not point to this cluster yet, and a failed
        certificate order is retried automatically.
        """
        (tls,) = ingress["spec"]["tls"]
        url = f"https://{tls['hosts'][0]}"
        start = asked_at = self._clock.now()
        while not self._stored.find("Secret", tls["secretName"]):
            if (now := self._clock.now()) - asked_at >= ASK_SECONDS:
                asked_at = now
                diagnosis = why(self._stored, ingress)
                if now - start >= CERTIFICATE_SECONDS or diagnosis.status == "unhealthy":
                    self._warn(f"{url} has no certificate yet\n{diagnosis}")
                    return f"{url} (no certificate yet)"
            self._clock.sleep(POLL_SECONDS)
        return url

    def _published(self, component: Component, service: Object) -> Iterator[str]:
        for port in service["spec"]["ports"]:
            if service["spec"]["type"] == "NodePort":
                hosts = sorted({pod["status"]["hostIP"] for pod in self._placed_pods(component)})
                number = _number(port, "nodePort")
            else:
                hosts = balancer_addresses(service, port)
                number = _number(port, "port")
            yield from (f"{bracket_ipv6(host)}:{number}" for host in hosts[:_ADDRESSES_SHOWN_MAX])

    def _placed_pods(self, component: Component) -> Sequence[Object]:
        pods = (pod for pod in self._stored.pods() if service_of(pod) == component.name)
        return [pod for pod in pods if at(pod, "status", "phase") == "Running"]


def _number(port: Object, key: str) -> str:
    protocol = port.get("protocol", "TCP")
    return str(port[key]) if protocol == "TCP" else f"{port[key]}/{protocol.lower()}"
