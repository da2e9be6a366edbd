"""Reads the ports of port-forward: `8080`, `8888:http`, `:80`.

Source: kubectl `pkg/cmd/portforward`, `pkg/util/pod_port.go` and `service_port.go`; client-go `tools/portforward`.
"""

from collections.abc import Iterable, Sequence
from ipaddress import ip_address
from typing import NamedTuple

from knarr.client.workloads import container_port, container_ports, target_port
from knarr.kubectl.errors import CommandError
from knarr.kubectl.session import Object

_LOCALHOST = ("127.0.0.1", "::1")


class PortMapping(NamedTuple):
    """A forwarded port."""

    local: int  # 0 for any free port
    remote: int


def parse_ports(words: Sequence[str], item: Object, pod: Object) -> list[PortMapping]:
    """Parse port arguments. If `item` is a Service, they refer to its ports. Raises CommandError, InputError."""
    service = item if item["kind"] == "Service" else None
    return [_parse_port_mapping(word, service, pod) for word in words]


def parse_listen_addresses(words: Iterable[str]) -> dict[str, bool]:
    """Return the listen addresses as keys. A value is True if the user gave the address explicitly, or False if
    `localhost` implies the address. Raises CommandError."""
    found: dict[str, bool] = {}
    for word in words:
        if word == "localhost":
            found |= {address: False for address in _LOCALHOST if address not in found}
            continue
        try:
            ip_address(word)
        except ValueError:
            raise CommandError(f"{word} is not a valid IP") from None
        found[word] = True
    return dict(sorted(found.items()))


def _parse_port_mapping(word: str, service: Object | None, pod: Object) -> PortMapping:
    local, colon, remote = word.partition(":")
    if ":" in remote:
        raise CommandError(f"invalid port format '{word}'")
    remote = remote if colon else local
    declared = service["spec"].get("ports") or [] if service else list(container_ports(pod))
    number = int(remote) if remote.isdecimal() else _resolve_port_name(remote, service, pod)
    if not remote:
        raise CommandError("remote port cannot be empty")
    protocols = {port.get("protocol", "TCP") for port in declared if _port_number(port) == number}
    if protocols and "TCP" not in protocols and "UDP" in protocols:
        raise CommandError(f"UDP protocol is not supported for {remote}")
    local_port = _parse_port("local", local or "0") if colon else number
    remote_port = target_port(service, number, pod) if service else number
    return PortMapping(local_port, _parse_port("remote", str(remote_port)))


def parse_port_number(text: str, error_prefix: str = "") -> int:
    if not text.isdecimal() or int(text) > 65535:
        why = "value out of range" if text.isdecimal() else "invalid syntax"
        raise CommandError(f'{error_prefix}strconv.ParseUint: parsing "{text}": {why}')
    return int(text)


def _parse_port(side: str, text: str) -> int:
    port = parse_port_number(text, f"error parsing {side} port '{text}': ")
    if side == "remote" and not port:
        raise CommandError("remote port must be > 0")
    return port


def _resolve_port_name(name: str, service: Object | None, pod: Object) -> int:
    if service is None:
        return container_port(pod, name)
    for port in service["spec"].get("ports") or []:
        if port.get("name", "") == name:
            return _port_number(port)
    raise CommandError(f"Service '{service['metadata']['name']}' does not have a named port '{name}'")


def _port_number(port: Object) -> int:
    number: int = port["port"] if "port" in port else port["containerPort"]
    return number
