"""Asks a DNS server about the cases, and stands in for the servers behind it."""

import re
import socketserver
import threading
from collections.abc import Iterable, Iterator
from typing import Any

import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.reversename
import dns.rrset
from knarr.network.family import IPV4, Family

from tests.peers.services.cases import NAMESPACE, Case
from tests.peers.services.hosts import in_family

DOMAIN, STUB_DOMAIN = "cluster.local", "corp.example"
UPSTREAM, STUB = ("127.0.0.2", 53), ("127.0.0.3", 8600)
SECONDS_MAX = 60
TYPES = ("A", "AAAA", "SRV", "CNAME", "TXT", "MX")
ZONE_NAMES = (
    *(f"{prefix}{DOMAIN}" for prefix in ("", "svc.", "pod.", "dns-version.", "ns.dns.", "other.")),
    *(f"{namespace}.{kind}.{DOMAIN}" for namespace in (NAMESPACE, "missing") for kind in ("svc", "pod")),
    *(f"{label}.{NAMESPACE}.pod.{DOMAIN}" for label in ("10-244-9-9", "10-244-9", "fd00--1", "a.10-244-9-9")),
    *(f"{label}.{NAMESPACE}.svc.{DOMAIN}" for label in ("missing", "*", "any")),
    f"10-244-9-9.missing.pod.{DOMAIN}",
    f"KUBE-DNS.Kube-System.svc.{DOMAIN.upper()}",
    "www.example.com",
    STUB_DOMAIN,
    f"db.{STUB_DOMAIN}",
    f"not{STUB_DOMAIN}",
)


class Upstream(socketserver.BaseRequestHandler):
    """Gives every name the server's own address, so that a response shows who was asked."""

    def handle(self) -> None:
        data, connection = self.request
        response = dns.message.make_response(dns.message.from_wire(data))
        question = response.question[0]
        if question.rdtype == dns.rdatatype.A:
            response.answer.append(dns.rrset.from_text(question.name, 60, "IN", "A", connection.getsockname()[0]))
        connection.sendto(response.to_wire(), self.client_address)


def start_upstreams() -> None:
    for address in (UPSTREAM, STUB):
        threading.Thread(target=socketserver.UDPServer(address, Upstream).serve_forever, daemon=True).start()


def questions_of(case: Case) -> Iterator[tuple[str, str]]:
    service, protocol = f"{case.name}.{NAMESPACE}.svc.{DOMAIN}", case.protocol.lower()
    addresses = [in_family(each["addresses"][0], case.family) for each in case.endpoints[:3]]
    prefixes = ["", f"_main._{protocol}.", f"_other._{protocol}.", "_main._sctp.", f"_{protocol}.", "first.", "a.b.c."]
    prefixes += [f"{address_label(address)}." for address in addresses]
    types = (address_type(case.family), "SRV") if case.name.startswith("generated") else TYPES
    yield from ((prefix + service, kind) for prefix in prefixes for kind in types)
    if (address := case.service()["spec"].get("clusterIP", "None")) != "None":
        yield reverse(address)


def address_label(address: str) -> str:
    return re.sub("[.:]", "-", address)


def address_type(family: Family) -> str:
    return "A" if family is IPV4 else "AAAA"


def zone_questions(family: Family) -> Iterator[tuple[str, str]]:
    yield from ((name, kind) for name in ZONE_NAMES for kind in (*TYPES, "NS", "SOA"))
    yield from (
        reverse(in_family(each, family)) for each in ("10.96.0.10", "10.244.3.7", "10.244.200.1", "10.96.200.1")
    )


def reverse(address: str) -> tuple[str, str]:
    return str(dns.reversename.from_address(address)), "PTR"


def ask(server: tuple[str, int], questions: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """The code, the answers and the additional records of each response. What UDP truncates is asked again by TCP."""
    found = {}
    for name, kind in questions:
        query = dns.message.make_query(name, kind)
        response, _ = dns.query.udp_with_fallback(query, server[0], SECONDS_MAX, server[1])
        records = [*_lines(response.answer), *(f"additional {line}" for line in _lines(response.additional))]
        found[f"{kind} {name}"] = [dns.rcode.to_text(response.rcode()), *records]
    return found


def ask_large(server: tuple[str, int], case: Case) -> dict[str, list[str]]:
    """Whether the responses over UDP fit the size that the client offers."""
    found = {}
    for kind in (address_type(case.family), "SRV"):
        for size in (None, 512, 1232, 4096):
            query = dns.message.make_query(f"{case.name}.{NAMESPACE}.svc.{DOMAIN}", kind, payload=size)
            response = dns.query.udp(query, server[0], SECONDS_MAX, server[1])
            found[f"{kind} in {size or 'plain'} UDP"] = [
                "truncated" if response.flags & dns.flags.TC else "complete",
                "fits" if len(response.wire) <= (size or 512) else "too long",
                "has answers" if response.answer else "empty",
            ]
    return found


def _lines(section: list[Any]) -> list[str]:
    """Without the serial number of an SOA record, which CoreDNS takes from the clock."""
    return sorted(
        f"{each.name} {each.ttl} {each.rdtype.name} {data.replace(serial=0) if hasattr(data, 'serial') else data}"
        for each in section
        for data in each
    )
