"""What a pod runs, and which ports it names. Replicas share one record."""

import hashlib
import json
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.codec import json_dumps
from knarr.conventions.pod_needs import pod_needs
from knarr.diagnosis.pod_index import probed_port
from knarr.kits.objects import at

_TOKEN_VOLUME: Final = re.compile(rb"kube-api-access-[a-z0-9]{5}")  # The token volume has a different name in each pod.
#: The fields of a container that can decide where it listens.
_DECISIVE: Final = ("image", "command", "args", "workingDir", "env", "envFrom", "volumeMounts")
_CONFIGURATION: Final = frozenset(("configMap", "secret", "projected"))
_RECENT_PROGRAMS_MAX: Final = 256  # A small cache is enough, because replicas are adjacent in a list.


class Probe(NamedTuple):
    """A probe that connects to its pod. port: the port number, or the port's name if the container lacks that name."""

    kind: str
    port: int | str


class Program(NamedTuple):
    digest: str = ""  # Equal for the same images, commands, variables and mounts.
    sources: frozenset[tuple[str, str]] = frozenset()  # The kind and name of each ConfigMap and Secret.
    ports: tuple[tuple[str, int, str], ...] = ()  # name, number, protocol
    host_ports: tuple[tuple[str, int, int, str], ...] = ()  # hostIP, hostPort, containerPort, protocol
    probes: tuple[Probe, ...] = ()
    uses_host_network: bool = False

    @property
    def gated_ports(self) -> frozenset[int]:
        """The ports of the startup and readiness probes. The pod is unready until these ports accept connections."""
        return frozenset(port for kind, port in self.probes if kind != "liveness" and isinstance(port, int))


def program_of(spec: Object) -> Program:
    fields = {
        "containers": spec["containers"],
        "initContainers": spec.get("initContainers") or [],
        "volumes": [each for each in spec.get("volumes") or () if not _CONFIGURATION.isdisjoint(each)],
        "hostNetwork": bool(spec.get("hostNetwork")),
    }
    return _parse(_TOKEN_VOLUME.sub(b"", json_dumps(fields)))


@lru_cache(_RECENT_PROGRAMS_MAX)
def _parse(encoded: bytes) -> Program:
    spec = json.loads(encoded)
    running = [*spec["containers"], *(each for each in spec["initContainers"] if "restartPolicy" in each)]
    decisive = [[each.get(name) for name in _DECISIVE] for each in (*spec["initContainers"], *spec["containers"])]
    identity = json.dumps([decisive, spec["volumes"], spec["hostNetwork"]], sort_keys=True)
    ports = [port for each in running for port in each.get("ports") or ()]
    return Program(
        digest=hashlib.sha256(identity.encode()).hexdigest()[:16],
        sources=frozenset((each.kind, each.name) for each in pod_needs(spec)),
        ports=tuple((each.get("name", ""), each["containerPort"], each["protocol"]) for each in ports),
        host_ports=tuple(
            (each.get("hostIP", ""), each["hostPort"], each["containerPort"], each["protocol"])
            for each in ports
            if each.get("hostPort")
        ),
        probes=tuple(probe for each in running for probe in _probes(each)),
        uses_host_network=spec["hostNetwork"],
    )


def _probes(container: Object) -> Iterator[Probe]:
    for kind in ("startup", "readiness", "liveness"):
        for handler in ("httpGet", "tcpSocket", "grpc"):
            if (action := at(container, f"{kind}Probe", handler)) and not action.get("host"):
                yield Probe(kind, probed_port(container, kind) or action["port"])
