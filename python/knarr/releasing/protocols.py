"""Decides whether a port may get an HTTP request.

A server of another protocol mistakes an HTTP request for an attack or for data: Redis warns, PostgreSQL logs an error,
a log collector stores the request, and a printer prints it. So a port gets a request only if there is evidence that
the port speaks HTTP.
"""

import re
from collections.abc import Iterable
from typing import Final, Literal

from knarr.kits.objects import Object, at

Protocol = Literal["http", "https", "tcp"]

#: MySQL blocks a client's address after 100 connections that do not log in. These ports get no connection at all.
COUNTS_CONNECTIONS: Final = frozenset((3306, 33060))
#: Mail, SSH, DNS, databases, brokers and printers.
_OTHER_PORTS: Final = frozenset(
    (21, 22, 25, 53, 110, 143, 389, 465, 587, 636, 993, 995, 1433, 1521, 1883, 2181, 4222, 5432, 5671, 5672, 6379, 6432)
) | {8009, 8883, 9042, 9092, 11211, 26257, 27017, 50051, *COUNTS_CONNECTIONS}
_HTTP_PORTS: Final = frozenset((80, 3000, 3001, 4000, 4200, 5000, 5173, 8888, *range(8000, 8100)))
_HTTPS_PORTS: Final = frozenset((443, 8443))
_NAMES: Final[dict[str, Protocol]] = {
    **dict.fromkeys(("http", "web", "www", "ws", "kubernetes.io/ws"), "http"),
    **dict.fromkeys(("https", "websecure", "wss", "kubernetes.io/wss"), "https"),
    **dict.fromkeys(("grpc", "grpcs", "h2c", "http2", "tls", "mysql", "postgres", "redis", "mongo", "amqp"), "tcp"),
}
_FETCHERS: Final = re.compile(r"\b(curl|wget)\b|https?://")


def protocol_of(pod: Object, number: int, service_port: Object | None = None) -> Protocol:
    """What a container's port speaks. service_port: the Service's port that leads to it."""
    service_port = service_port or {}
    if stated := service_port.get("appProtocol"):
        return _NAMES.get(stated.lower(), "tcp")
    if number in _OTHER_PORTS:
        return "tcp"
    containers = pod["spec"].get("containers") or ()
    ports = [port for each in containers for port in each.get("ports") or () if port["containerPort"] == number]
    names = [each.get("name") or "" for each in ports]
    if probed := _probed_protocol(containers, number, names):
        return probed
    for name in (service_port.get("name") or "", *names):
        if named := _NAMES.get(name.partition("-")[0]):
            return named
    for each in (number, service_port.get("port"), *(port.get("hostPort") for port in ports)):
        if each in _HTTP_PORTS or each in _HTTPS_PORTS:
            return "http" if each in _HTTP_PORTS else "https"
    return "tcp"


def _probed_protocol(containers: Iterable[Object], number: int, names: list[str]) -> Protocol | None:
    keys = ("readinessProbe", "livenessProbe", "startupProbe")
    for probe in (each[key] for each in containers for key in keys if each.get(key)):
        if at(probe, "httpGet", "port") in (number, *names):
            return "https" if at(probe, "httpGet", "scheme") == "HTTPS" else "http"
        if at(probe, "grpc", "port") == number:
            return "tcp"
        command = " ".join(at(probe, "exec", "command") or ())
        if _FETCHERS.search(command) and re.search(rf":{number}\b", command):
            return "https" if "https://" in command else "http"
    return None
