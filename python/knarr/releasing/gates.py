"""Derives a workload's gate: the checks that its new pods must pass before they get requests.

The checks follow from what the workload's entrances answered before the release. This module sends no request.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from knarr.client.errors import InputError
from knarr.client.workloads import container_port, container_ports
from knarr.conventions.release_gate import Check
from knarr.conventions.workload_kinds import workload_kind
from knarr.diagnosis.entrances.backends import ports_by_key
from knarr.diagnosis.entrances.routes import ingress_paths
from knarr.diagnosis.entrances.rows import Backend
from knarr.kits.objects import Object, at, labels_of, name_of, namespace_of
from knarr.releasing.judging import highest_good_status
from knarr.releasing.trials import Trial, published_port

#: Higher ports are usually ephemeral: the program gets a random one at each start.
_FIXED_PORT_MAX: Final = 32767


def template_of(item: Object) -> Object:
    """An object's pod template; empty unless the object is a workload."""
    kind = workload_kind(item["apiVersion"], item["kind"])
    return (at(item, *kind.template_path) if kind else None) or {}


def leads_to(service: Object, workload: Object) -> bool:
    selector = service["spec"].get("selector")
    is_near = namespace_of(service) == namespace_of(workload)
    return bool(selector) and is_near and selector.items() <= labels_of(template_of(workload)).items()


class Gates:
    """Derives the gate of each workload from the requests that were answered before the release.

    before: the trials that ran before the release. routing: the Services and Ingresses that the release will leave.
    """

    def __init__(self, before: Sequence[Trial], routing: Sequence[Object]) -> None:
        self._answered = [each for each in before if _has_answered(each)]
        self._ingresses = [each for each in routing if each["kind"] == "Ingress"]
        self._services = {(namespace_of(each), name_of(each)): each for each in routing if each["kind"] == "Service"}

    def services_of(self, trial: Trial) -> list[Object]:
        return [service for each in trial.backends if (service := self._services.get(each[:2]))]

    def checks_for(self, workload: Object) -> list[Check]:
        checks = [_check_at(trial, port) for trial in self._answered for port in self.ports_of(trial, workload)]
        with_path = {each.port for each in checks if each.path}
        return list(dict.fromkeys(each for each in checks if each.path or each.port not in with_path))

    def ports_of(self, trial: Trial, workload: Object) -> Iterator[int]:
        """The ports of the workload's new pods to which an entrance will lead."""
        pod = {"metadata": {"name": ""}, "spec": template_of(workload).get("spec") or {}}
        declared = [each for each in container_ports(pod) if each.get("protocol", "TCP") == "TCP"]
        if trial.key.kind == "published" and trial.source.namespace == namespace_of(workload):
            yield from (each["containerPort"] for each in declared if each.get("hostPort") == published_port(trial.key))
        for backend in self._backends_after(trial):
            service = self._services.get(backend[:2])
            if not (service and leads_to(service, workload)):
                continue
            if backend.port is None:
                yield from self._port_by_name(trial, {each["containerPort"] for each in declared})
            elif (port := ports_by_key(service).get(backend.port)) and port.get("protocol", "TCP") == "TCP":
                target = port.get("targetPort") or port["port"]
                with suppress(InputError):
                    yield target if isinstance(target, int) else container_port(pod, target)

    def _backends_after(self, trial: Trial) -> Sequence[Backend]:
        """An entrance's backends after the release.

        Another object may take an entrance over, as when a service is renamed.
        """
        if trial.key.kind == "published":
            number = published_port(trial.key)
            return [
                Backend(*key, port["port"])
                for key, service in self._services.items()
                for port in service["spec"].get("ports") or ()
                if number == port.get("nodePort") or (number == port["port"] and _is_published(service))
            ]
        if trial.source.kind != "Ingress":
            return trial.backends
        url = urlsplit(trial.key.name)
        wanted = (url.netloc, url.path.rstrip("/"), trial.key.match)
        paths = (each for ingress in self._ingresses for each in ingress_paths(ingress))
        return [
            each.backend
            for each in paths
            if each.backend and (each.host or "*", each.path.rstrip("/"), each.match) == wanted
        ]

    def _port_by_name(self, trial: Trial, declared: set[int]) -> list[int]:
        """The ports to check for a Service without ports.

        The trial's port is checked if the new pod declares it. If that pod declares no ports, the trial's port is
        checked only if it was the old pod's only port.
        """
        if not trial.check:
            return []
        port = trial.check.port
        if declared or trial.has_declared_ports:
            return [port] if port in declared else []
        ports = (each.check.port for each in self._answered if each.check and each.source == trial.source)
        return [port] if [each for each in ports if each <= _FIXED_PORT_MAX] == [port] else []


def _has_answered(trial: Trial) -> bool:
    return bool(trial.check and trial.is_open and (trial.is_seen or trial.inside.status or trial.outside.status))


def _is_published(service: Object) -> bool:
    return service["spec"].get("type") == "LoadBalancer" or bool(service["spec"].get("externalIPs"))


def _check_at(trial: Trial, port: int) -> Check:
    """The check for a new pod's port.

    The expected status comes from the old pod's direct response. A response through a proxy is not used, because the
    proxy may have changed the request.
    """
    status = trial.inside.status or (trial.outside.status if trial.key.kind == "published" else 0)
    if not (trial.check and 0 < status < 500):
        return Check(port)
    return trial.check._replace(port=port, status_max=highest_good_status(status))
