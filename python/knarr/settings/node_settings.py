"""Parses stub domains, durations, and the flags `--system-reserved` and `--eviction-hard`, which are like kubelet's."""

import ipaddress
import re
from collections.abc import Iterable, Sequence

from knarr import values
from knarr.cluster.refusal import Refusal
from knarr.kits.text.human_time import days_as_hours
lazy from knarr.kits.text.quantity import (
    QUANTITY_MAX,  # loads `decimal`
    quantity,  # loads `decimal`
)

RESOURCES = ("cpu", "memory", "ephemeral-storage", "pid")
SIGNALS = (
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "pid.available",
)
_LABEL = re.compile(r"[a-z0-9_][a-z0-9_-]{0,62}")


def parse_reserved(items: Iterable[str]) -> dict[str, str]:
    """Parse RESOURCE=QUANTITY items into quantities by resource. Raises Refusal."""
    found = parse_pairs("--system-reserved", items, "=", RESOURCES)
    for name, amount in found.items():
        if not is_quantity(amount, fractional=name == "cpu"):
            raise Refusal(
                f"--system-reserved {name}: {amount!r} is not a valid amount",
                "use one such as cpu=500m or memory=512Mi",
            )
    return found


def parse_thresholds(items: Iterable[str]) -> dict[str, str]:
    """Parse SIGNAL<AMOUNT items into quantities or percentages by signal. Raises Refusal."""
    found = parse_pairs("--eviction-hard", items, "<", SIGNALS)
    for name, amount in found.items():
        if not is_quantity(amount) and not re.fullmatch(r"[0-9]{1,2}(\.[0-9]+)?%", amount):
            raise Refusal(
                f"--eviction-hard {name}: {amount!r} is not a valid amount",
                "use a quantity such as 500Mi, or a percentage below 100%; 0% turns the signal off",
            )
    return found


def parse_stub_domains(items: Iterable[str], cluster_domain: str, cluster_dns: str) -> dict[str, list[tuple[str, int]]]:
    """Parse DOMAIN=ADDRESS[:PORT] items into each domain's ordered list of servers. Raises Refusal."""
    found: dict[str, list[tuple[str, int]]] = {}
    for item in items:
        name, _, text = (part.strip() for part in item.partition("="))
        domain, server, flag = name.lower().removesuffix("."), _parse_server(text), f"--dns-stub-domains {item!r}"
        if not server or len(domain) > 253 or not all(_LABEL.fullmatch(label) for label in domain.split(".")):
            hint = "use DOMAIN=ADDRESS[:PORT], such as corp.example=192.0.2.53; repeat the domain for each server"
            raise Refusal(f"{flag} is invalid", hint)
        if f".{domain}".endswith(f".{cluster_domain}"):
            raise Refusal(f"{flag} is in the cluster's own domain", f"use a domain outside {cluster_domain}")
        if server[0] == cluster_dns:
            raise Refusal(f"{flag} names the cluster's DNS itself", "use the server that knows this domain")
        found.setdefault(domain, []).append(server)
    return found


def _parse_server(text: str) -> tuple[str, int] | None:
    with_port = re.fullmatch(r"(?:([0-9.]+)|\[(.+)\]):([0-9]{1,5})", text)
    address, port = (with_port[1] or with_port[2], int(with_port[3])) if with_port else (text, 53)
    try:
        return (str(ipaddress.ip_address(address)), port) if 0 < port < 65536 and "%" not in address else None
    except ValueError:
        return None


def parse_pairs(flag: str, items: Iterable[str], separator: str, names: Sequence[str]) -> dict[str, str]:
    found = {}
    for item in items:
        name, separated, value = (part.strip() for part in item.partition(separator))
        if not separated or name not in names:
            raise Refusal(f"{flag} {item!r} is invalid", f"use NAME{separator}AMOUNT, NAME one of {', '.join(names)}")
        if name in found:
            raise Refusal(f"{flag} names {name} twice", "remove one of them")
        found[name] = value
    return found


def is_quantity(text: str, fractional: bool = False, least: int = 0) -> bool:
    """Whether this is a quantity that fits 64 bits. Only CPUs have thousandths: `memory=500m` is a typing error."""
    if text.endswith(("m", "u", "n")) and not fractional:
        return False
    try:
        return least <= quantity(text) < QUANTITY_MAX
    except ValueError:
        return False


def duration_seconds(text: str) -> float | None:
    """A duration such as 90s, 1h30m or 7d; None for other text."""
    try:
        return values.duration_seconds(days_as_hours(text)) if text[:1].isdigit() else None
    except ValueError:
        return None
