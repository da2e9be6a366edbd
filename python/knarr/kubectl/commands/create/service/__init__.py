"""kubectl create service: clusterip, nodeport, loadbalancer, externalname."""

from typing import Final

from knarr.client.resources import SERVICES
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import build_metadata, create_new, name_argument, non_empty, parse_int_or_string
from knarr.kubectl.remote.ports import parse_port_number
from knarr.kubectl.session import Object, Session
from knarr.values import port_name

TCP: Final = Flag("tcp", "A port, and the port of the pods: 80:8080.", (), commas=True)


def create_service(
    session: Session, line: Line, type_: str, *, cluster_ip: str = "", node_port: int = 0, external_name: str = ""
) -> None:
    """Create a Service that selects the pods labelled `app=NAME`. Raises CommandError."""
    name = name_argument(line)
    if not line.flags.tcp and cluster_ip != "None" and type_ != "ExternalName":
        raise CommandError("at least one tcp port specifier must be provided")
    ports = [_parse_service_port(text, node_port) for text in line.flags.tcp]
    spec = non_empty(ports=ports, selector={"app": name}, clusterIP=cluster_ip, type=type_, externalName=external_name)
    meta = build_metadata(name, labels={"app": name})
    create_new(session, SERVICES, meta, f"failed to create {type_} service: ", spec=spec, status={"loadBalancer": {}})


def _parse_service_port(text: str, node_port: int) -> Object:
    port, colon, target = text.partition(":")
    number = parse_port_number(port)
    target_port: int | str = number
    if colon:
        target_port = parse_int_or_string(target)
        problems = port_name(target_port) if isinstance(target_port, str) else _port_range_errors(target_port)
        if problems:
            raise CommandError(",".join(problems))
    made: Object = {"name": text.replace(":", "-"), "protocol": "TCP", "port": number, "targetPort": target_port}
    return made | non_empty(nodePort=node_port)


def _port_range_errors(port: int) -> list[str]:
    return [] if 1 <= port <= 65535 else ["must be between 1 and 65535, inclusive"]


COMMAND = Command("TYPE NAME [flags]", "Create a service.", None, aliases=("svc",))
