"""Checks the flags of `knarr ingress enable`, and converts them to settings."""

from __future__ import annotations

import re
from collections.abc import Mapping
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final

from cryptography import x509

from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings.setting import OFF, flag_of, split_items
from knarr.files.documents import to_utf8
from knarr.kits.crypto.certificates import pem_of

_LABEL: Final = r"\s*\w[-\w./]*=[-\w.]*\s*"
_FORMS: Final = {
    "image": (r"[\w\[][-\w./:@\[\]]*", "registry.example.com/traefik:v3.7"),
    "node_selector": (rf"{_LABEL}(,{_LABEL})*", "ingress=true"),
    "acme_email": (r"[^@\s,<>:]+@[^@\s,<>]+", "you@example.com"),
    "acme_server": (r"https://[^@\s]+", "https://ca.example.com/directory"),
}


def parse_options(flags: Mapping[str, str | None]) -> dict[str, Any]:
    """The settings that these flags change. `none` resets one. Raises Refusal."""
    return {name: _parse(name, "" if text == OFF else text) for name, text in flags.items() if text is not None}


def _parse(name: str, text: str) -> object:
    if text and name in _FORMS and not re.fullmatch(_FORMS[name][0], text):
        raise Refusal(f"{flag_of(name)} {text!r} is not valid", f"write it like {_FORMS[name][1]}")
    if name == "node_selector":
        return dict(each.split("=") for each in split_items(text))
    if text and name == "acme_ca":
        return _read_certificates(Path(text))
    try:
        return str(ip_address(text)) if text and name == "address" else text
    except ValueError:
        raise Refusal(f"--address {text!r} is not an IP address", "name one of load-balancer-pool") from None


def _read_certificates(file: Path) -> str:
    """Only the certificates: a key in the same file must not get into a ConfigMap."""
    try:
        return "".join(map(pem_of, x509.load_pem_x509_certificates(to_utf8(file.read_bytes()))))
    except OSError as cause:
        raise os_error_refusal(cause, file) from None
    except ValueError:
        raise Refusal(f"--acme-ca {file} has no certificate", "name a PEM file") from None
