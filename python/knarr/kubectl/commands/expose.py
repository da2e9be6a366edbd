"""kubectl expose: creates a service for the pods of an object."""

from dataclasses import replace
from typing import Any, Final

from knarr.client.resources import SERVICES
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import (
    OVERRIDES,
    apply_overrides,
    build_metadata,
    create_and_print,
    new_object,
    non_empty,
    parse_int_or_string,
    parse_labels,
)
from knarr.kubectl.printers.output import DRY_RUN, PRINT
from knarr.kubectl.resource.builder import FILES, Item, for_each_object
from knarr.kubectl.resource.mutation import RECORD, SAVE_CONFIG, field_manager_flag
from knarr.kubectl.session import Object, Session

_EXPOSABLE_KINDS: Final = ("ReplicationController", "Service", "Pod", "Deployment.apps", "ReplicaSet.apps")
_NAME_LENGTH: Final = 63


def _expose(session: Session, line: Line) -> None:
    flags = line.flags

    def expose(item: Item) -> None:
        resource = item.place.served.resource
        kind = ".".join(filter(None, (resource.kind, resource.group)))
        if kind not in _EXPOSABLE_KINDS:
            raise CommandError(f"cannot expose a {kind}")
        service = apply_overrides(_build_service(session, flags, item.object), flags)
        create_and_print(session, SERVICES, service, done="exposed")

    # --selector sets the new Service's selector, so it must not filter the objects.
    for_each_object(session, replace(line, flags=flags.without("selector")), expose)


def _build_service(session: Session, flags: Flags, item: Object) -> Object:
    selector = parse_labels(flags.selector) if flags.selector else pod_selector(item)
    ports = [flags.port] if flags.port else list(protocols_by_port(item))
    if not ports and flags.cluster_ip != "None":
        raise CommandError("couldn't find port via --port flag or introspection")
    spec = non_empty(
        ports=_service_ports(flags, ",".join(ports).split(",") if ports else [], protocols_by_port(item)),
        selector=selector,
        clusterIP=flags.cluster_ip,
        type=flags.type,
        externalIPs=[flags.external_ip] if flags.external_ip else None,
        sessionAffinity=flags.session_affinity,
        loadBalancerIP=flags.load_balancer_ip if flags.type == "LoadBalancer" else None,
    )
    if flags.session_affinity not in ("", "None", "ClientIP"):
        raise CommandError(f"unknown session affinity: {flags.session_affinity}")
    meta = item["metadata"]
    labels = parse_labels(flags.labels) if flags.labels else meta.get("labels")
    service_meta = build_metadata(flags.name or meta["name"][:_NAME_LENGTH], labels=labels)
    return new_object(session, SERVICES, service_meta, spec=spec, status={"loadBalancer": {}})


def pod_selector(item: Object) -> dict[str, str]:
    """The labels by which a service finds the pods of an object. Raises CommandError."""
    why = "couldn't retrieve selectors via --selector flag or introspection: "
    kind, spec = item["kind"], item["spec"]
    labels: dict[str, str]
    match kind:
        case "Pod":
            labels, missing = item["metadata"].get("labels") or {}, "the pod has no labels and cannot be exposed"
        case "Service" | "ReplicationController":
            labels, missing = spec.get("selector") or {}, "the service has no pod selector set"
        case _:
            labels = (spec.get("selector") or {}).get("matchLabels") or {}
            missing = f"invalid {kind.lower()}: no selectors, therefore cannot be exposed"
            if labels and (expressions := spec["selector"].get("matchExpressions")):
                shown = " ".join(_format_expression(each) for each in expressions)
                missing, labels = f'couldn\'t convert expressions - "[{shown}]" to map-based selector format', {}
    if not labels:
        raise CommandError(why + missing)
    return labels


def _format_expression(item: Object) -> str:
    values = " ".join(item.get("values") or ())
    return f"{{Key:{item['key']} Operator:{item['operator']} Values:[{values}]}}"


def protocols_by_port(item: Object) -> dict[str, list[str]]:
    """The ports of an object's pods, each with its protocols."""
    spec = item["spec"]
    if item["kind"] == "Service":
        ports = [(each["port"], each) for each in spec.get("ports") or ()]
    else:
        containers = (spec if item["kind"] == "Pod" else spec["template"]["spec"])["containers"]
        ports = [(each["containerPort"], each) for one in containers for each in one.get("ports") or ()]
    found: dict[str, list[str]] = {}
    for port, each in ports:
        found.setdefault(str(port), []).append(each.get("protocol") or "TCP")
    return found


def _service_ports(flags: Flags, ports: list[str], known: dict[str, list[str]]) -> list[Object]:
    """Build the Service's ports. They get names if there are several."""
    service_ports: list[Object] = []
    for at, text in enumerate(ports, 1):
        port = parse_int_or_string(text)
        if isinstance(port, str):
            raise CommandError(f'strconv.Atoi: parsing "{text}": invalid syntax')
        target: Any = parse_int_or_string(flags.target_port) if flags.target_port else port
        found = [flags.protocol] if flags.protocol else known.get(text, ["TCP"])
        for protocol in found:
            name = f"port-{at}" if len(ports) > 1 else ""
            name = f"port-{at}-{protocol.lower()}" if len(found) > 1 else name
            service_ports.append(non_empty(name=name) | {"protocol": protocol, "port": port, "targetPort": target})
    return service_ports


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [--port=PORT] [--target-port=PORT] [flags]",
    help="Create a service for the pods of a deployment, pod, replica set, service or replication controller.",
    run=_expose,
    flags=(
        *PRINT,
        *FILES,
        DRY_RUN,
        SAVE_CONFIG,
        RECORD,
        field_manager_flag("kubectl-expose"),
        Flag("port", "The service's port. By default those of the containers."),
        Flag("target-port", "The number or name of the containers' port. By default the same."),
        Flag("protocol", "TCP, UDP or SCTP. By default that of the containers."),
        Flag("name", "The service's name. By default that of the object."),
        Flag("type", "ClusterIP, NodePort, LoadBalancer or ExternalName."),
        Flag("selector", "The labels of the pods. By default those that the object selects."),
        Flag("labels", "The service's labels. By default those of the object.", short="l"),
        Flag("cluster-ip", "The service's address, or None for a headless service."),
        Flag("external-ip", "Another address that leads to the service."),
        Flag("load-balancer-ip", "The address of the load balancer."),
        Flag("session-affinity", "None, or ClientIP: a client always gets the same pod."),
        *OVERRIDES,
    ),
)
