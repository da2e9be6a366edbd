"""Goal: a joining host never takes an IPv6 address as its first one.
Method: a fake resolver, and fake sockets that know a source address of each family."""

import socket
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from knarr.cluster import address
from knarr.cluster.hosts import join

SOURCES = {socket.AF_INET: "192.0.2.11", socket.AF_INET6: "2001:db8::11"}


def resolve_to(monkeypatch: pytest.MonkeyPatch, *families: socket.AddressFamily) -> None:
    def open_socket(family: socket.AddressFamily, _type: int) -> nullcontext[SimpleNamespace]:
        return nullcontext(SimpleNamespace(connect=lambda _remote: None, getsockname=lambda: (SOURCES[family], 1)))

    found = [(family, 0, 0, "", ("master", 9)) for family in families]
    fakes = {"socket": open_socket, "getaddrinfo": lambda *_, **__: found}
    monkeypatch.setattr(address, "socket", SimpleNamespace(**vars(socket) | fakes))


def test_a_name_with_both_families_gives_the_ipv4_address(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve_to(monkeypatch, socket.AF_INET6, socket.AF_INET)
    assert join.source_address_for_url("https://master:6443") == "192.0.2.11"


def test_a_server_with_only_ipv6_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve_to(monkeypatch, socket.AF_INET6)
    with pytest.raises(join.Refusal, match="hosts join by IPv4"):
        join.source_address_for_url("https://[2001:db8::10]:6443")
