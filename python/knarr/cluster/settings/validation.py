"""Validates the settings of a host, and brings them into their canonical form."""

from __future__ import annotations

import dataclasses
import ipaddress
import json
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import (
    audit,
    backup_settings,
    declarations,
    log_config,
    node_settings,
    registration,
    security,
    store_quota,
    store_settings,
)

if TYPE_CHECKING:
    from knarr.cluster.config import Config

DNS_1123_SUBDOMAIN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
PIDS_MAX = 1 << 22  # the kernel rejects a higher limit
GRACE_SECONDS_MIN = 12
NODES_BITS_MAX = 16
"""A cluster can have at most 2^16 node ranges, as in Kubernetes."""


def checked(config: Config) -> Config:
    """The validated settings, or a Refusal that names the flag and its valid values."""
    if len(config.node_name) > 253 or not DNS_1123_SUBDOMAIN.fullmatch(config.node_name):
        raise Refusal(
            f"--node-name {config.node_name!r} is not a node name",
            "use lower-case letters, digits, '-' and '.', at most 253, beginning and ending with a letter or digit",
        )
    address = parsed_address("--node-ip", config.node_ip)
    if address.is_unspecified or address.is_multicast or (address.version == 4 and address.is_reserved):
        raise Refusal(
            f"--node-ip {address} is not the address of a host", "use one of this host's, such as 192.168.1.10"
        )
    if not 1 <= config.port <= 65533:
        raise Refusal(
            f"--port {config.port} is not a port", "use a number from 1 to 65533; the next two ports are used as well"
        )
    if config.node_monitor_grace_period < GRACE_SECONDS_MIN:
        raise Refusal(
            f"--node-monitor-grace-period {config.node_monitor_grace_period} is too short for working nodes",
            f"use at least {GRACE_SECONDS_MIN}; nodes report every ten seconds",
        )
    for setting in declarations.HOST:
        if setting.choices and (value := getattr(config, setting.field)) not in setting.choices:
            raise Refusal(f"--{setting.key} {value!r} is not known", f"use one of: {', '.join(setting.choices)}")
    for runtime, endpoint in (("cri", config.cri), ("docker", config.docker)):
        if endpoint is None:
            continue
        if not re.fullmatch(r"(unix://)?/.+", endpoint):
            raise Refusal(f"--{runtime} {endpoint!r} is not an endpoint", "use unix:///path/to/socket")
        if config.runtime != runtime:
            combined = f"--{runtime} {endpoint} and --runtime {config.runtime} cannot be combined"
            raise Refusal(combined, "use only one of them")
    for name in config.tls_san:
        checked_san(name)
    if config.control_plane_endpoint:
        checked_endpoint(config.control_plane_endpoint)
    check_node(config)
    check_volumes_dir(config)
    store_settings.check(config)
    store_quota.check(config)
    security.check(config)
    audit.check(config)
    check_access(config)
    backup_settings.check(config)
    config = dataclasses.replace(
        checked_ranges(log_config.checked(config), address),
        cluster_domain=checked_domain(config.cluster_domain),
        service_node_port_range="{}-{}".format(*config.node_ports),
    )
    node_settings.stub_domains(config.dns_stub_domains, config.cluster_domain, config.service_address(10))
    return config


def check_access(config: Config) -> None:
    """Raises Refusal for invalid settings of login and admission. Most hosts have none, and need not load the code."""
    if any(security.is_set(config, each.field) for each in declarations.SECURITY):
        from knarr.cluster.settings import admission, authentication

        authentication.check(config)
        admission.check(config)


def check_node(config: Config) -> None:
    """Raises Refusal for invalid settings of the Node and its pods."""
    registration.labels(config.labels)
    registration.taints(config.taints)
    node_settings.reserved(config.system_reserved)
    node_settings.thresholds(config.eviction_hard)
    if not 0 <= config.max_pods < 1 << 31:
        raise Refusal(f"--max-pods {config.max_pods} is not a number of pods", "use one such as 110")
    if not -1 <= config.pod_max_pids <= PIDS_MAX:
        raise Refusal(
            f"--pod-max-pids {config.pod_max_pids} is out of range", f"use at most {PIDS_MAX}, or -1 for no limit"
        )
    if config.control_plane_only and not config.master:
        raise Refusal("--control-plane-only is for masters", "leave it out")


def check_volumes_dir(config: Config) -> None:
    """Raises Refusal for an unusable new value. A saved one passes, so that a host works while that disk is absent."""
    if config.volumes_dir is None or config.volumes_dir == saved_volumes_dir(config):
        return
    directory, flag = Path(config.volumes_dir), f"--volumes-dir {config.volumes_dir}"
    if directory == config.paths.data_dir / "volumes":
        return
    if Path(os.path.realpath(directory)).is_relative_to(os.path.realpath(config.data_dir)):
        raise Refusal(f"{flag} is in the data directory", f"name one outside it, or {config.data_dir}/volumes")
    if not os.path.isdir(directory):
        raise Refusal(f"{flag} is not a directory", "mount its disk and create it; knarr does not create it")
    if not os.access(directory, os.W_OK | os.X_OK):
        raise Refusal(f"{flag} cannot be written", "check its permissions, and that its disk is not read-only")


def saved_volumes_dir(config: Config) -> object:
    try:
        return json.loads(config.paths.config.read_bytes())["volumes_dir"]
    except (OSError, ValueError, KeyError, TypeError):  # config.py reports a damaged file
        return None


def checked_ranges(config: Config, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> Config:
    """The settings with the node's address and the address ranges in canonical form. Raises Refusal."""
    cluster = parsed_network("--cluster-cidr", config.cluster_cidr)
    service = parsed_network("--service-cidr", config.service_cidr)
    if service.num_addresses < 16:
        raise Refusal(
            f"--service-cidr {config.service_cidr} is too small",
            "use at least a /28, because cluster DNS gets the tenth address",
        )
    if service.prefixlen < 8:
        raise Refusal(f"--service-cidr {service} is too large", "use at most a /8, such as 10.0.0.0/8")
    if cluster.version != service.version:
        raise Refusal(
            "--cluster-cidr and --service-cidr have different address families", "use the same family for both"
        )
    if service.version != 4:
        raise Refusal(f"--service-cidr {service} is an IPv6 network", "use an IPv4 network, such as 10.96.0.0/16")
    if cluster.num_addresses < 16:
        raise Refusal(
            f"--cluster-cidr {cluster} is too small",
            "use at least a /28, because the bridge and every pod need an address",
        )
    if cluster.prefixlen < 8:
        raise Refusal(f"--cluster-cidr {cluster} is too large", "use at most a /8, such as 10.0.0.0/8")
    longest = min(28, cluster.prefixlen + NODES_BITS_MAX)
    if not cluster.prefixlen <= config.node_prefix <= longest:
        raise Refusal(
            f"--node-cidr-mask-size {config.node_prefix} does not fit into --cluster-cidr {cluster}",
            f"use a number from {cluster.prefixlen} to {longest}",
        )
    if cluster.overlaps(service):
        raise Refusal(
            f"--cluster-cidr {config.cluster_cidr} and --service-cidr {config.service_cidr} overlap",
            "use separate ranges",
        )
    for flag, network in (("--cluster-cidr", cluster), ("--service-cidr", service)):
        if address in network:
            raise Refusal(
                f"{flag} {network} contains this node's own address, {address}", f"use another range with {flag}"
            )
    return dataclasses.replace(config, node_ip=str(address), cluster_cidr=str(cluster), service_cidr=str(service))


def checked_domain(text: str) -> str:
    """The cluster domain in lower case, without a final dot. Raises Refusal."""
    domain = text.lower().removesuffix(".")
    too_long = len(f"kubernetes.default.svc.{domain}") > 253 or any(len(label) > 63 for label in domain.split("."))
    if too_long or not DNS_1123_SUBDOMAIN.fullmatch(domain) or domain.rpartition(".")[2].isdigit():
        raise Refusal(f"--cluster-domain {text!r} is not a DNS domain", "use one such as cluster.local")
    return domain


def parsed_port_range(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]{1,5}) *- *([0-9]{1,5})", text)
    if not found or not 1 <= int(found[1]) <= int(found[2]) <= 65535:
        raise Refusal(f"--service-node-port-range {text!r} is not a port range", "use FIRST-LAST, such as 30000-32767")
    return int(found[1]), int(found[2])


def checked_san(name: str) -> None:
    """Raises Refusal for anything but an address or a DNS name (which may begin with the label `*`)."""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        plain = name.lower().removeprefix("*.")
        if len(plain) > 253 or not DNS_1123_SUBDOMAIN.fullmatch(plain):
            raise Refusal(
                f"--tls-san {name!r} is neither a DNS name nor an IP address", "use one such as api.example.com"
            ) from None


def checked_endpoint(text: str) -> None:
    """Raises Refusal if it is not HOST:PORT."""
    host, _, port = text.rpartition(":")
    if not DNS_1123_SUBDOMAIN.fullmatch(host.lower()) or not port.isdigit() or not 1 <= int(port) <= 65535:
        raise Refusal(f"--control-plane-endpoint {text!r} is not HOST:PORT", "use one such as api.example.com:6443")


def parsed_address(flag: str, text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        raise Refusal(f"{flag} {text!r} is not an IP address", "use one of this host's, such as 192.168.1.10") from None


def parsed_network(flag: str, text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    try:
        return ipaddress.ip_network(text)
    except ValueError as cause:
        raise Refusal(f"{flag} {text!r} is not a network: {cause}", "use ADDRESS/BITS, such as 10.244.0.0/16") from None
