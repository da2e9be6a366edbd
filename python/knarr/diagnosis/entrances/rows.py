"""The rows of the table of entrances."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Literal, NamedTuple

from knarr.conventions.faults import ObjectRef
from knarr.diagnosis.pod_index import Pod

Link = Literal["controller", "route", "certificate", "address", "service", "policy", "pod"]
#: The codes of obstacles. The comment beside a code lists the obstacle's fields.
Code = Literal[
    "UnknownClass",  # class
    "ControllerDown",  # cause: the code of the obstacle at the controller's own port
    "MissingGateway",  # name
    "NoListener",  # name: the parent, which has no listener for the route
    "RefNotPermitted",  # kind, namespace, name
    "MissingSecret",  # namespace, name
    "NoBackend",
    "NoLoadBalancer",
    "MissingService",  # namespace, name
    "MissingPort",  # port
    "NoEndpoints",  # The Service selects no pod, or has no ready address in its EndpointSlices.
    "NoReadyPod",
    "NoIPv6Address",
    "PortMismatch",  # port: a name that the pods lack. In `Way.doubt`: a number that the pods do not declare.
    "NotListening",  # port
    "LoopbackOnly",  # port
    # The codes of policies have the fields `namespace`, `policies` and `port`.
    "Isolated",  # The policies have no rule at all.
    # The policies allow only other ports. servicePort: set if they allow the Service's port or nodePort instead.
    "PortNotAllowed",
    "ClientNotAllowed",  # The rules for the port match no client of this entrance.
    "EgressNotAllowed",  # client. Egress policies stop every client that the pod would admit.
    "DnsNotAllowed",  # client. The client could connect, but its egress policies block DNS.
    # The following codes appear only in `Way.doubt`: they mean that the outcome is uncertain.
    "NotRead",  # kind
    "NotJudged",  # kind: of a backend, a filter or a policy
    "ExternalName",  # name
    "ServedByHosts",
    "CertificatePending",  # namespace, name
    "HostConflict",  # other: the route that has the same host and path
    "UnknownClient",  # policies, port. The policies admit only some clients, and the real clients are unknown.
    "TooComplex",
]


class Obstacle(NamedTuple):
    """Where and why requests fail, or why their path cannot be traced further. `Code` lists the fields."""

    link: Link
    code: Code
    fields: Mapping[str, str]


def obstacle(link: Link, code: Code, **fields: object) -> Obstacle:
    return Obstacle(link, code, {name: str(value) for name, value in fields.items()})


class Client(NamedTuple):
    """A client, identified by its workload so that a rollout does not change it. A bare pod is its own client."""

    namespace: str
    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}" if self.kind else "the outside"


OUTSIDE: Final = Client("", "", "")


@dataclass(eq=False, slots=True)
class Replicas:
    """Pods that no selector or port can tell apart. None of them has ended."""

    sample: Pod
    pods: list[Pod] = field(default_factory=list)


class Target(NamedTuple):
    """One port on a group of replicas."""

    replicas: Replicas
    protocol: str
    port: int


class Way(NamedTuple):
    """The path that requests take, and its outcome.

    ready: the number of ready pods, or other endpoints, that have the port and are reachable by a client.
    end: why requests fail. If `ready` is not 0, only some requests fail.
    doubt: the part of the way that could not be judged. `ready` assumes that this part works.
    targets: the ports of ready pods, whatever the policies say.
    nodes: the nodes of the pods that `ready` counts.
    """

    ready: int = 0
    end: Obstacle | None = None
    doubt: Obstacle | None = None
    targets: tuple[Target, ...] = ()
    nodes: frozenset[str] = frozenset()

    @property
    def state(self) -> Literal["open", "partial", "closed", "unknown"]:
        if self.end:
            return "partial" if self.ready else "closed"
        return "unknown" if self.doubt else "open"

    def behind(self, earlier: Way) -> Way:
        """The combined way for requests that pass through `earlier` first, and then through `self`."""
        if earlier.state == "closed":
            return Way(end=earlier.end, targets=self.targets)
        return self._replace(end=self.end or earlier.end, doubt=earlier.doubt or self.doubt)


def combine_split_ways(ways: Sequence[Way]) -> Way:
    """The combined way, if the requests are split between these ways."""
    if len(ways) == 1:
        return ways[0]
    return Way(
        ready=sum(each.ready for each in ways),
        end=next((each.end for each in ways if each.end), None),
        doubt=next((each.doubt for each in ways if each.doubt), None),
        targets=tuple(target for each in ways for target in each.targets),
        nodes=frozenset().union(*(each.nodes for each in ways)),
    )


class Key(NamedTuple):
    """The identity of an entrance. It does not depend on the object that provides it.

    name: such as `https://shop.example/api`, `port 8080 of the nodes`, `192.0.2.7:443` or `db.shop:5432`.
    match: the route's further conditions on a request; "" for a plain path prefix.
    """

    kind: Literal["route", "published", "service"]
    name: str
    match: str = ""

    def __str__(self) -> str:
        return f"{self.name} ({self.match})" if self.match else self.name


class Backend(NamedTuple):
    """A Service, and the number or name of its port."""

    namespace: str
    name: str
    port: int | str | None


@dataclass(frozen=True, slots=True)
class Entrance:
    """A row of the table of entrances.

    source: the Ingress, route or Service; for a hostPort, a pod.
    addresses: a load balancer's addresses.
    is_local: whether the entrance answers only at `way.nodes`, because of a traffic policy or a hostPort.
    """

    key: Key
    source: ObjectRef
    way: Way
    backends: tuple[Backend, ...] = ()
    addresses: tuple[str, ...] = ()
    is_local: bool = False

    def with_doubt(self, doubt: Obstacle) -> Entrance:
        return replace(self, way=self.way._replace(doubt=self.way.doubt or doubt))


def port_text(number: int | str, protocol: str) -> str:
    return str(number) if protocol == "TCP" else f"{number}/{protocol}"
