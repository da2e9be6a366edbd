"""`knarr join`: adds this host to a cluster, as a node or a master. It writes no files before the cluster has accepted
the host. rejoin.py handles a host that has joined before.
"""

import dataclasses
import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from knarr.cluster import lifecycle
from knarr.cluster.address import bracket_ipv6, is_on_vpn, routed_address, source_address
from knarr.cluster.config import DEFAULTS, Config, is_given, load, resolve_config, resolve_data_dir, saved_settings
from knarr.cluster.hosts.join_ipv6 import check_ipv6
from knarr.cluster.hosts.join_request import (
    NEW_COMMAND_HINT,
    JoinTarget,
    fetch_cluster_settings,
    fetch_pinned_ca,
    inherit_security,
    inherit_settings,
    join_as_master,
    join_as_node,
    save_identity,
)
from knarr.cluster.hosts.tokens import TOKEN
from knarr.cluster.pki.prepare import is_unused, make_data_dir, remove_partial_cluster
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import audit, dual_stack, log_config, security
from knarr.cluster.waiting import Say
from knarr.kits.system.presence import exists
from knarr.settings.setting import flag_of
lazy from knarr.cluster.hosts.rejoin import rejoin


def join(
    data_dir: str | None,
    server: str,
    token: str,
    ca_hash: str,
    master: bool,
    given: Mapping[str, Any],
    say: Say,
) -> None:
    """Join and start; returns once the node is Ready. Raises Refusal."""
    url = parse_server_url(server)
    if not TOKEN.fullmatch(token):
        raise Refusal("--token is invalid; a token looks like abcdef.0123456789abcdef", NEW_COMMAND_HINT)
    if not re.fullmatch(r"sha256:[0-9a-f]{64}", ca_hash):
        raise Refusal(f"--ca-hash {ca_hash!r} is invalid; a hash looks like sha256:HEX", NEW_COMMAND_HINT)
    directory = resolve_data_dir(data_dir)
    if saved_settings(directory):
        known = load(directory)
        rejoin(known, JoinTarget(url, token, ca_hash), master, {**given, **_move_to_vpn(known, url, given)}, say)
        return
    for name in ("kubeconfig", "tls_san"):
        if given.get(name) and not master:
            raise Refusal(f"{flag_of(name)} is for masters", "leave it out")
    given = dual_stack.split_families(given)
    detect = given.get("node_ip") in (None, "auto")
    node_ip = source_address_for_url(url) if detect else given["node_ip"]
    chosen = {
        "node_ip": node_ip,
        "node_ip_on_vpn": is_on_vpn(node_ip),
        "node_ip_detected": detect,
        "port": given.get("port") or urlsplit(url).port,
        "role": "master" if master else "node",
        "join": url.removeprefix("https://"),
    }
    config = security.load_security_files(resolve_config(directory, {**given, **chosen}), say)
    given = {name: getattr(config, name) for name, value in given.items() if name in DEFAULTS and is_given(value)}
    if exists(config.paths.store):
        raise Refusal(
            f"{directory} holds a cluster's data, and {config.paths.config} is gone",
            "start it with `knarr up` and its flags, or name another directory with --data-dir",
        )
    existed = exists(config.paths.data_dir)
    make_data_dir(config.paths)  # An unusable directory must fail before the cluster accepts this host.
    was_empty = is_unused(config.paths)
    try:
        authority = fetch_pinned_ca(url, ca_hash)
        cluster = fetch_cluster_settings(url, authority, token, say)
        settings = inherit_settings(dict(cluster.get("settings", {})), given)
        if master and "security" in cluster:
            settings |= inherit_security(config, cluster["security"])
        inherited = resolve_config(directory, {**dataclasses.asdict(config), **settings})
        check_ipv6(config, inherited, cluster, say)
        config = security.load_security_files(inherited, say)
        log_config.check_files(config, None)
        audit.check_log_path(config, None)
        # Skip the warnings and the external store, whose cluster id is not known yet. The start below covers both.
        lifecycle.run_preflight(dataclasses.replace(config, store=""), lambda _warning: None)
        response = (join_as_master if master else join_as_node)(config, url, authority, token, given, say)
    except BaseException:  # This includes KeyboardInterrupt.
        if was_empty:
            remove_partial_cluster(config.paths, existed)
        raise
    config = resolve_config(directory, {**dataclasses.asdict(config), **response.settings})
    save_identity(config, response)
    say(f"joined {url} as {config.node_name}")
    lifecycle.up_detached(config, say)


def _move_to_vpn(known: Config, url: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """The settings that move a node to its VPN address.

    Empty unless the node detected a non-VPN address earlier, and now reaches the server through a VPN.
    """
    if known.master or not known.node_ip_detected or known.node_ip_on_vpn or given.get("node_ip") not in (None, "auto"):
        return {}
    source = routed_address([urlsplit(url).hostname or ""])
    return {"node_ip": source, "node_ip_detected": True} if source and is_on_vpn(source) else {}


def parse_server_url(text: str) -> str:
    """--server as a URL without a path. Raises Refusal."""
    parts = urlsplit(text if "://" in text else f"https://{text}")
    try:
        port = parts.port or 6443
    except ValueError:
        port = 0
    if parts.scheme != "https" or not parts.hostname or not port or parts.path not in ("", "/"):
        raise Refusal(f"--server {text!r} is not a server's URL", "use one such as https://192.168.1.10:6443")
    return f"https://{bracket_ipv6(parts.hostname)}:{port}"


def source_address_for_url(url: str) -> str:
    """The local IPv4 address for connections to a server. Raises Refusal."""
    try:
        source = source_address(urlsplit(url).hostname or "")
    except OSError as cause:
        raise Refusal(f"{url} cannot be reached: {cause.strerror}", "check --server and this host's routes") from None
    if ":" in source:
        raise Refusal(f"{url} has only IPv6, and hosts join by IPv4", "give the master's IPv4 address in --server")
    return source
