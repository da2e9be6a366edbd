"""Validates the settings of a host, and brings them into their canonical form."""

import dataclasses
import ipaddress
import json
import os
import re
from pathlib import Path

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import audit, backup_settings, dual_stack, host_config, log_config, security, store_settings
from knarr.cluster.settings.host_config import Config
from knarr.conventions import node_leases
from knarr.settings import k3s_settings, node_settings
from knarr.settings.parsing import NODES_BITS_MAX, parse_domain, parse_network
from knarr.settings.setting import Setting
lazy from knarr.cluster.settings import admission, authentication, virtual_settings


def validate(config: Config) -> Config:
    """The validated settings, or a Refusal that names the flag and its valid values."""
    for setting in host_config.HOST:
        check_setting(setting, config)
    for runtime, endpoint in (("cri", config.cri), ("docker", config.docker)):
        if endpoint is None:
            continue
        if not re.fullmatch(r"(unix://)?/.+", endpoint):
            hint = k3s_settings.DOCKER_HINT if runtime == "docker" else "use unix:///path/to/socket"
            raise Refusal(f"--{runtime} {endpoint!r} is not an endpoint", hint)
        if config.runtime != runtime:
            combined = f"--{runtime} {endpoint} and --runtime {config.runtime} cannot be combined"
            raise Refusal(combined, "use only one of them")
    check_volumes_dir(config)
    check_lease_interval(config)
    store_settings.check(config)
    audit.check(config)
    check_login_and_admission(config)
    backup_settings.check(config)
    config = dataclasses.replace(
        dual_stack.validate(validate_ranges(log_config.validate(config))),
        disable=tuple(sorted(set(config.disable))),
        cluster_domain=parse_domain(config.cluster_domain),
        service_node_port_range="{}-{}".format(*config.node_ports),
    )
    node_settings.parse_stub_domains(config.dns_stub_domains, config.cluster_domain, config.service_address(10))
    if config.has_virtual_addresses:
        virtual_settings.check(config)
    return config


def check_setting(setting: Setting, config: Config) -> None:
    flag, value = f"--{setting.key}", getattr(config, setting.field)
    if value == setting.default:
        return
    if setting.scope in ("master", "security") and not config.master:
        raise Refusal(f"{flag} is for masters", "leave it out")
    if setting.choices and value not in setting.choices:
        raise Refusal(f"{flag} {value!r} is not known", f"use one of: {', '.join(setting.choices)}")
    if setting.between and not setting.between[0] <= value <= setting.between[1]:
        raise Refusal(f"{flag} {value} is out of range", "use {} to {}".format(*setting.between))
    if setting.check is not None:
        setting.check(value)


def check_lease_interval(config: Config) -> None:
    interval, grace = config.node_lease_interval, config.node_monitor_grace_period
    # The default grace period always fits: it grows with the interval.
    if interval is not None and grace != node_leases.USUAL_GRACE_SECONDS:
        check_grace_fits(interval, grace)


def check_grace_fits(interval: int, grace: int) -> None:
    if (needed := node_leases.grace_seconds(interval, grace)) > grace:
        raise Refusal(
            f"--node-monitor-grace-period {grace} is too short for --node-lease-interval {interval}",
            f"use at least {needed}, or a shorter interval",
        )


def check_login_and_admission(config: Config) -> None:
    """Raises Refusal for invalid settings of login and admission. Most hosts have none, and need not load the code."""
    if any(security.is_set(config, each.field) for each in host_config.SECURITY):
        authentication.check(config)
        admission.check(config)


def check_volumes_dir(config: Config) -> None:
    """Raises Refusal for an unusable new value.

    A saved value passes, so that a host works while that disk is absent.
    """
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
    except OSError, ValueError, KeyError, TypeError:  # config.py reports a damaged file
        return None


def validate_ranges(config: Config) -> Config:
    """The settings with the node's address and the address ranges in canonical form. Raises Refusal."""
    address = ipaddress.ip_address(config.node_ip)
    dual_stack.refuse_ipv6_alone("cluster_cidr", config.cluster_cidr)
    dual_stack.refuse_ipv6_alone("service_cidr", config.service_cidr)
    cluster = parse_network("--cluster-cidr", config.cluster_cidr)
    service = parse_network("--service-cidr", config.service_cidr)
    if service.num_addresses < 16:
        raise Refusal(
            f"--service-cidr {config.service_cidr} is too small",
            "use at least a /28, because cluster DNS gets the tenth address",
        )
    if service.prefixlen < 8:
        raise Refusal(f"--service-cidr {service} is too large", "use at most a /8, such as 10.0.0.0/8")
    if cluster.num_addresses < 16:
        raise Refusal(
            f"--cluster-cidr {cluster} is too small",
            "use at least a /28, because the bridge and every pod need an address",
        )
    if cluster.prefixlen < 8:
        raise Refusal(f"--cluster-cidr {cluster} is too large", "use at most a /8, such as 10.0.0.0/8")
    longest = min(28, cluster.prefixlen + NODES_BITS_MAX)
    if not cluster.prefixlen <= config.node_prefix <= longest:
        mask_flag = "--node-cidr-mask-size" if config.node_cidr_mask_size_ipv4 is None else "--node-cidr-mask-size-ipv4"
        raise Refusal(
            f"{mask_flag} {config.node_prefix} does not fit into --cluster-cidr {cluster}",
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
