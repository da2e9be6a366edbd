"""kubectl create service: clusterip, nodeport, loadbalancer, externalname."""

from __future__ import annotations

import re
from typing import Final

from knarr.client.resources import SERVICES
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import create, metadata, name_argument, new_object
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
    spec: Object = {}
    if ports := [_parse_service_port(text, node_port) for text in line.flags.tcp]:
        spec["ports"] = ports
    spec["selector"] = {"app": name}
    if cluster_ip:
        spec["clusterIP"] = cluster_ip
    spec["type"] = type_
    if external_name:
        spec["externalName"] = external_name
    meta = metadata(name, labels={"app": name})
    item = new_object(session, SERVICES, meta, spec=spec, status={"loadBalancer": {}})
    create(session, SERVICES, item, f"failed to create {type_} service: ")


def _parse_service_port(text: str, node_port: int) -> Object:
    port, colon, target = text.partition(":")
    number = _parse_port_number(port)
    aim: int | str = number
    if colon:
        aim = int(target) if re.fullmatch(r"[+-]?\d+", target) else target
        wrong = port_name(aim) if isinstance(aim, str) else _port_range_errors(aim)
        if wrong:
            raise CommandError(",".join(wrong))
    made: Object = {"name": text.replace(":", "-"), "protocol": "TCP", "port": number, "targetPort": aim}
    return made | ({"nodePort": node_port} if node_port else {})


def _parse_port_number(text: str) -> int:
    if not text.isdecimal():
        raise CommandError(f'strconv.ParseUint: parsing "{text}": invalid syntax')
    if int(text) > 65535:
        raise CommandError(f'strconv.ParseUint: parsing "{text}": value out of range')
    return int(text)


def _port_range_errors(port: int) -> list[str]:
    return [] if 1 <= port <= 65535 else ["must be between 1 and 65535, inclusive"]


COMMAND = Command("TYPE NAME [flags]", "Create a service.", None, aliases=("svc",))
