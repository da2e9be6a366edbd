"""Checks and parses the values of single settings. An invalid value raises a Refusal that names its flag."""

import ipaddress
import re
import time
from collections.abc import Iterable

from knarr.cluster.refusal import Refusal
from knarr.settings.k3s_settings import PART_HINTS
from knarr.settings.node_settings import duration_seconds, is_quantity
lazy from knarr.kits.cron import Schedule
lazy from knarr.kits.crypto import age

DNS_1123_SUBDOMAIN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
PIDS_MAX = 1 << 22  # the kernel rejects a higher limit
NODES_BITS_MAX = 16  # A pod range is split into at most 2^16 node subnets, as in Kubernetes.
GRACE_SECONDS_MIN = 12
AGE_SECONDS_MIN, AGE_SECONDS_MAX = 60, 36_500 * 24 * 3600
SIZE_BYTES_MIN = 16 << 20  # The minimum size for the store quota, the log store and the history.
PARTS = (
    *("load-balancer", "local-path", "pod-network", "network-policy", "service-proxy"),
    *("dns", "metrics", "log-store", "history"),
)
NEVER = "none"  # This schedule makes no backups.
_ADDRESS_HINT = "use one of this host's, such as 192.168.1.10"


def check_node_name(name: str) -> None:
    if len(name) > 253 or not DNS_1123_SUBDOMAIN.fullmatch(name):
        raise Refusal(
            f"--node-name {name!r} is not a node name",
            "use lower-case letters, digits, '-' and '.', at most 253, beginning and ending with a letter or digit",
        )


def check_node_ip(text: str) -> None:
    address = parse_address("--node-ip", text)
    if address.is_unspecified or address.is_multicast or (address.version == 4 and address.is_reserved):
        raise Refusal(f"--node-ip {address} is not the address of a host", _ADDRESS_HINT)


def check_port(port: int) -> None:
    if not 1 <= port <= 65533:
        raise Refusal(
            f"--port {port} is not a port", "use a number from 1 to 65533; the next two ports are used as well"
        )


def check_grace_period(seconds: int) -> None:
    if seconds < GRACE_SECONDS_MIN:
        raise Refusal(
            f"--node-monitor-grace-period {seconds} is too short for working nodes",
            f"use at least {GRACE_SECONDS_MIN}; nodes report every ten seconds",
        )


def check_max_pids(count: int) -> None:
    if not -1 <= count <= PIDS_MAX:
        raise Refusal(f"--pod-max-pids {count} is out of range", f"use at most {PIDS_MAX}, or -1 for no limit")


def check_retention(count: int) -> None:
    if count < 1:
        hint = f"use 1 or more; to make no backups, set --snapshot-schedule-cron {NEVER}"
        raise Refusal(f"--snapshot-retention {count} would keep no backup", hint)


def check_schedule(text: str, flag: str = "--snapshot-schedule-cron") -> None:
    if text != NEVER:
        hint = f"use one such as '0 */12 * * *' or '@every 6h', or {NEVER}"
        try:
            problem = "" if parse_schedule(text).after(int(time.time())) else "that time never comes"
        except ValueError as cause:
            problem = str(cause)
        if problem:
            raise Refusal(f"{flag} {text!r} is invalid: {problem}", hint)


def parse_schedule(text: str) -> Schedule:
    """Parse a cron schedule in the host's time zone. Raises ValueError."""
    if "TZ=" in text:
        raise ValueError("the time zone is always the host's")
    return Schedule(text, None)


def check_recipients(recipients: Iterable[str]) -> None:
    for recipient in recipients:
        if not age.is_recipient(recipient):
            shown = f"{recipient!r} is not a public key of age"
            shown = "has a private key" if "AGE-SECRET" in recipient.upper() else shown
            raise Refusal(f"--snapshot-recipients {shown}", "use the age1... of `knarr snapshot keygen`")


def check_store_quota(text: str) -> None:
    _check_size("--store-quota", text, "use one such as 512Mi or 2Gi")


def check_log_size(text: str) -> None:
    _check_size("--logs-max-size", text, "use one such as 500Mi or 2Gi")


def check_history_size(text: str) -> None:
    _check_size("--history-size", text, "use one such as 500Mi or 2Gi; for no history, add history to --disable")


def _check_size(flag: str, text: str, hint: str) -> None:
    if not is_quantity(text, least=SIZE_BYTES_MIN):
        raise Refusal(f"{flag} {text!r} is not a size of at least {SIZE_BYTES_MIN >> 20}Mi", hint)


def parse_log_age(text: str) -> int:
    return _parse_age("--logs-max-age", text, "use one such as 36h or 7d")


def parse_history_age(text: str) -> int:
    return _parse_age("--history-keep", text, "use one such as 36h or 90d; for no history, add history to --disable")


def _parse_age(flag: str, text: str, hint: str) -> int:
    seconds = duration_seconds(text)
    if seconds is None or not AGE_SECONDS_MIN <= seconds <= AGE_SECONDS_MAX:
        raise Refusal(f"{flag} {text!r} is not a duration from 1m to 36500d", hint)
    return int(seconds)


def check_sans(names: Iterable[str]) -> None:
    """Raises Refusal for anything but an address or a DNS name (which may begin with the label `*`)."""
    for name in names:
        try:
            ipaddress.ip_address(name)
        except ValueError:
            plain = name.lower().removeprefix("*.")
            if len(plain) > 253 or not DNS_1123_SUBDOMAIN.fullmatch(plain):
                raise Refusal(
                    f"--tls-san {name!r} is neither a DNS name nor an IP address", "use one such as api.example.com"
                ) from None


def parse_domain(text: str) -> str:
    """The cluster domain in lower case, without a final dot. Raises Refusal."""
    domain = text.lower().removesuffix(".")
    too_long = len(f"kubernetes.default.svc.{domain}") > 253 or any(len(label) > 63 for label in domain.split("."))
    if too_long or not DNS_1123_SUBDOMAIN.fullmatch(domain) or domain.rpartition(".")[2].isdigit():
        raise Refusal(f"--cluster-domain {text!r} is not a DNS domain", "use one such as cluster.local")
    return domain


def parse_port_range(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]{1,5}) *- *([0-9]{1,5})", text)
    if not found or not 1 <= int(found[1]) <= int(found[2]) <= 65535:
        raise Refusal(f"--service-node-port-range {text!r} is not a port range", "use FIRST-LAST, such as 30000-32767")
    return int(found[1]), int(found[2])


def check_endpoint(text: str) -> None:
    """Raises Refusal if the text is not HOST:PORT."""
    host, _, port = text.rpartition(":")
    if not DNS_1123_SUBDOMAIN.fullmatch(host.lower()) or not port.isdigit() or not 1 <= int(port) <= 65535:
        raise Refusal(f"--control-plane-endpoint {text!r} is not HOST:PORT", "use one such as api.example.com:6443")


def parse_address(flag: str, text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        raise Refusal(f"{flag} {text!r} is not an IP address", _ADDRESS_HINT) from None


def parse_network(flag: str, text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    try:
        return ipaddress.ip_network(text)
    except ValueError as cause:
        raise Refusal(f"{flag} {text!r} is not a network: {cause}", "use ADDRESS/BITS, such as 10.244.0.0/16") from None


def check_routed_ranges(texts: Iterable[str]) -> None:
    for text in texts:
        if "%" in text or "/" not in text or str(parse_network("--routed-cidr", text)) != text:
            raise Refusal(
                f"--routed-cidr {text!r} is not a range in its shortest form",
                "write it as `knarr ranges list` shows it",
            )


def check_parts(names: tuple[str, ...]) -> None:
    for name in names:
        if name not in PARTS:
            hint = PART_HINTS.get(name, f"use some of {', '.join(PARTS)}; or only none")
            raise Refusal(f"--disable {name!r} is not a built-in part", hint)


def check_issuers(urls: tuple[str, ...]) -> None:
    for url in urls:
        if not re.fullmatch(r"https://[-\w.:\[\]]+(/[^\s?#]*)?", url):
            message = f"--service-account-issuer {url!r} is not an https URL without a query"
            raise Refusal(message, "use one such as https://oidc.example.com")


def check_jwks_uri(url: str) -> None:
    if not re.fullmatch(r"https://[-\w.:\[\]]+(/\S*)?", url):
        message = f"--service-account-jwks-uri {url!r} is not an https URL"
        raise Refusal(message, "use one such as https://oidc.example.com/keys.json")
