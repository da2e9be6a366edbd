"""Checks the flags of `knarr ingress enable`, and converts them to settings."""

import re
from collections.abc import Mapping, Sequence
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any, Final

from cryptography import x509

from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.files.documents import to_utf8
from knarr.kits.crypto.certificates import pem_of
from knarr.kits.system.bounded_read import read_file
from knarr.settings.setting import OFF, flag_of, split_items

_LABEL: Final = r"\s*\w[-\w./]*=[-\w.]*\s*"
_FORMS: Final = {
    "image": (r"[\w\[][-\w./:@\[\]]*", "registry.example.com/traefik:v3.8"),
    "node_selector": (rf"{_LABEL}(,{_LABEL})*", "ingress=true"),
    "acme_email": (r"[^@\s,<>:]+@[^@\s,<>]+", "you@example.com"),
    "acme_server": (r"https://[^@\s]+", "https://ca.example.com/directory"),
}
_WEB: Final = r"entrypoints\.web(secure)?"
_NEEDED: Final = "the built-in ingress depends on it; for that much control, install Traefik yourself"
_RESERVED_ARGUMENTS: Final = {
    rf"{_WEB}\.forwardedheaders\.trustedips": "use --trusted-proxies",
    rf"{_WEB}\.proxyprotocol\.trustedips": "use --proxy-protocol",
    r"providers\.kubernetesgateway": "use --gateway-api or --no-gateway-api",
    rf"{_WEB}(\.address|\.asdefault|\.http\.middlewares|\.http\.tls|\.http\.tls\.options)?": _NEEDED,
    r"(configfile|ping|entrypoints\.health|providers\.file|experimental\.localplugins)(\..*)?": _NEEDED,
    r"providers\.(precedence|kubernetesingress)": _NEEDED,
}
"""The hint for each name. With one of these arguments, Traefik could pass its probes and still serve no site."""


def parse_options(flags: Mapping[str, str | None]) -> dict[str, Any]:
    """The settings that these flags change. `none` resets a setting. Raises Refusal."""
    return {name: _parse(name, "" if text == OFF else text) for name, text in flags.items() if text is not None}


def parse_traefik_args(texts: Sequence[str]) -> list[str]:
    """Convert each argument to the form --NAME=VALUE. The value `none` gives an empty list. Raises Refusal."""
    if list(texts) in ([OFF], [""]):
        return []
    if OFF in texts:
        raise Refusal(f"--traefik-arg {OFF} contradicts the other ones", "give only those that you want to keep")
    return [_parse_traefik_arg(text) for text in texts]


def _parse_traefik_arg(text: str) -> str:
    found = re.fullmatch(r"(?:--)?([A-Za-z][-\w.\[\]]*)=(.*)", text, re.ASCII)
    if not found:
        raise Refusal(f"--traefik-arg {text!r} is not valid", "write it like accesslog=true")
    for pattern, hint in _RESERVED_ARGUMENTS.items():
        if re.fullmatch(pattern, found[1], re.IGNORECASE):
            raise Refusal(f"--traefik-arg cannot set {found[1]}", hint)
    return f"--{found[1]}={found[2]}"


def _parse_network(name: str, text: str) -> str:
    try:
        if "%" not in text:  # Traefik rejects the zone of an IPv6 address.
            return str(ip_network(text))
    except ValueError:
        pass
    raise Refusal(f"{flag_of(name)} {text!r} is not an IP address or network", "write it like 192.0.2.7,10.0.0.0/8")


def _parse(name: str, text: str) -> object:
    if text and name in _FORMS and not re.fullmatch(_FORMS[name][0], text):
        raise Refusal(f"{flag_of(name)} {text!r} is not valid", f"write it like {_FORMS[name][1]}")
    if name == "node_selector":
        return dict(each.split("=") for each in split_items(text))
    if name in ("trusted_proxies", "proxy_protocol"):
        return [_parse_network(name, each) for each in split_items(text)]
    if text and name == "acme_ca":
        return _read_certificates(Path(text))
    return _parse_addresses(text) if text and name == "address" else text


def _parse_addresses(text: str) -> str:
    try:
        found = sorted((ip_address(each.strip()) for each in text.split(",")), key=lambda each: each.version)
    except ValueError:
        raise Refusal(f"--address {text!r} is not an IP address", "name one of load-balancer-pool") from None
    if len({each.version for each in found}) < len(found):
        raise Refusal(f"--address {text!r} has two addresses of one family", "name one, or two as IPV4,IPV6")
    return ",".join(map(str, found))


def _read_certificates(file: Path) -> str:
    """Read only the certificates of a file, because a key in the same file must not get into a ConfigMap."""
    try:
        return "".join(map(pem_of, x509.load_pem_x509_certificates(to_utf8(read_file(file)))))
    except OSError as cause:
        raise os_error_refusal(cause, file) from None
    except ValueError:
        raise Refusal(f"--acme-ca {file} has no certificate", "name a PEM file") from None
