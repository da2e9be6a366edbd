"""`knarr join` on a host that has joined before.

The command starts the host. It first replaces the store or the certificates if they are lost, damaged or no longer
accepted. The host's volumes, images, logs and backups stay.
"""

import dataclasses
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

lazy from cryptography.x509 import load_pem_x509_certificates

from knarr.client.errors import ApiError, ConnectionFailed, Unauthorized
from knarr.client.kubeconfig import ConfigError, Connection, load_kubeconfig
from knarr.cluster import lifecycle, startup, store_guard
from knarr.cluster.api import group_record, masters, peers
from knarr.cluster.api.admin_client import MEMBERS, call_at, send
from knarr.cluster.api.group_record import GroupRecord
from knarr.cluster.config import Config, resolve_config, with_defaults
from knarr.cluster.hosts import store_replacement
from knarr.cluster.hosts.join_request import (
    RESPONSE_SECONDS_MAX,
    JoinTarget,
    fetch_cluster_settings,
    fetch_pinned_ca,
    find_ca,
    inherit_security,
    join_as_master,
    join_as_node,
    save_identity,
)
from knarr.cluster.hosts.membership import duplicate_host_address
from knarr.cluster.pki import keyring, rotation_state
from knarr.cluster.pki.credentials import certificate_problem
from knarr.cluster.pki.key_file import key_file_problem
from knarr.cluster.pki.prepare import lock_directory
from knarr.cluster.refusal import JOIN_AS_MASTER, Refusal
from knarr.cluster.settings.host_config import HOST, SECURITY
from knarr.cluster.settings.security import load_security_files
from knarr.cluster.settings.validation import validate
from knarr.cluster.supervision.processes import STOP_SECONDS_MAX, role_process, supervisor_of
from knarr.cluster.waiting import Say

_MASTER_PREFIXES = ("store", "audit_")
MASTER_FIELDS = (
    *("kubeconfig", "tls_san", "scheduler_config", "encryption_provider_config"),
    *(each.field for each in HOST if each.scope in ("master", "security")),
    *(each.name for each in dataclasses.fields(Config) if each.name.startswith(_MASTER_PREFIXES)),
)


def rejoin(known: Config, cluster: JoinTarget, master: bool, given: Mapping[str, Any], say: Say) -> None:
    """Start a host that has joined before. Raises Refusal if its cluster, role or name conflicts with the request."""
    try:
        authority = fetch_pinned_ca(cluster.url, cluster.ca_hash)
    except Refusal:
        if not find_ca(saved_ca_bundle(known), cluster.ca_hash) or describe_local_file_problem(known):
            raise
        authority = ""  # Continue without the named master: a provisioning script may name a master that is gone.
    if authority:
        require_same_cluster(known, cluster, authority)
        if reason := reason_to_replace_identity(known, cluster, authority, given):
            replace_identity(known, cluster, authority, master, given, reason, say)
            return
    if known.master != master:
        hint = (
            "add --master" if known.master else "leave out --master; see docs/operating/cluster.md to change its role"
        )
        raise Refusal(f"this host has already joined as a {known.role}", hint)
    say(f"this host is already the {known.role} {known.node_name} of that cluster, so the token is not checked")
    # Repair ca.crt here. A start would do it too, but this host may be running already.
    with lock_directory(known.paths.data_dir):
        keyring.apply_local_state(known.paths.pki, master)
    if not master:
        add_known_master(known, cluster, authority, say)
    try:
        lifecycle.up_detached(startup.configure(startup.RequestedSettings(known.data_dir, dict(given), {}), say), say)
    except Refusal:
        # Check the store again, because the other masters detect a rollback only once this master runs.
        if not (authority and master and (reason := describe_store_problem(known))):
            raise
        replace_identity(known, cluster, authority, master, given, reason, say)


def require_same_cluster(known: Config, cluster: JoinTarget, authority: str) -> None:
    """Raises Refusal if this host belongs to another cluster."""
    if is_same_cluster(known, cluster, authority):
        return
    hint = "check that this is the right host and command, or name another directory with --data-dir"
    if not saved_ca_bundle(known):
        hint = f"if it is this host's cluster after all, copy pki/ca.crt from a master. Otherwise {hint}"
    elif rotation_state.read_local(known.paths.pki) is not None:
        hint = (
            f"if the command or a restored snapshot is older than the present CA, see docs/operating/keys.md. Or {hint}"
        )
    raise Refusal(f"{known.data_dir} belongs to another cluster", hint)


def is_same_cluster(known: Config, cluster: JoinTarget, authority: str) -> bool:
    if not (bundle := saved_ca_bundle(known)):  # Without a CA, only the group identifies the cluster.
        record, named = group_record.read(known), peers.probe(known, [cluster.address], authority.encode())
        return record is None or all(record.group.admits(each.group) for each in named)
    if find_ca(bundle, cluster.ca_hash):
        return True
    try:  # Try a handshake with the saved CAs: the server's certificate chains to every recent CA of its cluster.
        connection = Connection((cluster.url,), bundle.encode())
        send(connection, lambda http: http.request("GET", "/ca.crt"), RESPONSE_SECONDS_MAX)
    except ConnectionFailed:
        return False
    return True


def saved_ca_bundle(known: Config) -> str:
    """This host's CAs (PEM), from their file or else from its kubeconfig; "" if both are lost."""
    for read in ((known.paths.pki / "ca.crt").read_bytes, lambda: load_kubeconfig(known.paths.admin_kubeconfig).ca):
        with suppress(OSError, ValueError, ConfigError):
            bundle = read() or b""
            load_pem_x509_certificates(bundle)
            return bundle.decode()
    return ""


def describe_local_file_problem(known: Config) -> str:
    """Describe the problem in this host's files that prevents a start; "" if there is none."""
    problem = key_file_problem(known) or store_guard.local_file_problem(known) or certificate_problem(known)
    return problem.message if problem else ""


def describe_store_problem(known: Config) -> str:
    """Why this master's store cannot be used; "" if it can."""
    if any(each.ready for each in peers.probe(known, [masters.own_address(known)])):
        return ""
    lifecycle.stop_servers(known, lambda _text: None)  # A crash-looping server would hold the store's lock.
    problem = store_guard.data_problem(known)
    return problem.message if problem else ""


def reason_to_replace_identity(known: Config, cluster: JoinTarget, authority: str, given: Mapping[str, Any]) -> str:
    """Why this host needs a new store or new certificates; "" if it does not. Raises Refusal."""
    record = group_record.read(known)
    theirs = next((each.group for each in peers.probe(known, [cluster.address], authority.encode())), None)
    if known.master and record and theirs and record.group.succeeds(theirs) and not record.removed:
        message = f"the master at {cluster.address} belongs to {theirs}, which this host's has succeeded"
        raise Refusal(
            message, "that master has to join this one, not the other way round; see docs/operating/recovery.md"
        )
    if reason := describe_local_file_problem(known):
        return reason
    try:
        listed = call_at(known, cluster.address, "GET", MEMBERS if known.master else "/version")
    except Unauthorized:
        return "the cluster rejects its certificate"
    except ApiError, Refusal:
        listed = {}
    if given.get("node_name") not in (None, known.node_name) and (address := duplicate_host_address(known)):
        return f"it is a copy of {known.node_name} at {address}"
    if not known.master:
        return ""
    if record and theirs and theirs.id != record.group.id:
        return f"the cluster continues as {theirs}"
    if listed and not known.store and all(each["name"] != known.node_name for each in listed["members"]):
        return store_guard.removed_error().message
    return describe_store_problem(known)


def add_known_master(known: Config, cluster: JoinTarget, authority: str, say: Say) -> None:
    """Add the master from the join command to this node's list of masters, in case all listed masters are lost.

    Raises Refusal, OSError.
    """
    is_new = cluster.address not in masters.known_addresses(known) and (
        bool(authority) or cluster.address != known.join
    )
    if adopt_masters_group(known, cluster, authority, say) or is_new:
        masters.save_addresses(known, [cluster.address])
        if supervisor_of(known) is not None and (agent := role_process(known, "agent")) is not None:
            agent.end(STOP_SECONDS_MAX["agent"])  # The restarted agent reads the new list, and adopts the pods.


def adopt_masters_group(known: Config, cluster: JoinTarget, authority: str, say: Say) -> bool:
    """Let a node use the named master, even if that master's group is not a successor of the node's recorded group.

    Such a group results from a restore with a wrong clock, or from a restore by an earlier release.
    Returns whether the record has changed. Raises Refusal.
    """
    record = group_record.read(known)
    named = peers.probe(known, [cluster.address], authority.encode()) if authority else []
    if record is None or not named or record.group.admits(named[0].group):
        return False
    for peer in peers.probe(known, masters.known_addresses(known)):
        if record.group.admits(peer.group):
            message = f"the master at {cluster.address} is not part of this node's {record.group}"
            raise Refusal(message, f"use the command that the master at {peer.address} prints")
    say(f"warning: leaving {record.group}, of which no master responds, for an earlier or unrelated one")
    if named[0].group is None:
        known.paths.group.unlink()
    else:
        group_record.write(known, GroupRecord(named[0].group))
    return True


def replace_identity(
    known: Config, cluster: JoinTarget, authority: str, master: bool, given: Mapping[str, Any], reason: str, say: Say
) -> None:
    """Join anew, then start. Nothing is replaced before the cluster has accepted this host. Raises Refusal."""
    if known.master and not master and given.get("master") is not False:
        hint = f"add --master: {JOIN_AS_MASTER}. To make it a node instead, add --no-master"
        raise Refusal("this host is a master, and this command is for nodes", hint)
    say(f"joining anew, because {reason}")
    config = startup.with_current_address(new_settings(known, cluster, master, given), say)
    lifecycle.stop_servers(known, say)  # the cluster does not replace a host that is alive
    if master:
        security = fetch_cluster_settings(cluster.url, authority, cluster.token, say).get("security", {})
        config = load_security_files(apply_settings(config, inherit_security(config, security)), say)
        response = join_as_master(config, cluster.url, authority, cluster.token, given, say, replaces=True)
    else:
        response = join_as_node(config, cluster.url, authority, cluster.token, given, say)
    config = apply_settings(config, response.settings)
    if aside := store_replacement.move_store_and_keys_aside(config):
        say(f"{'the store and keys' if known.master else 'the keys'} that were here are kept in {aside}")
    known.paths.masters.unlink(missing_ok=True)
    save_identity(config, response)
    say(f"joined {cluster.url} again as {config.node_name}, a {config.role}")
    lifecycle.up_detached(config, say)


def new_settings(known: Config, cluster: JoinTarget, master: bool, given: Mapping[str, Any]) -> Config:
    """This host's settings in its new role. Raises Refusal."""
    config = resolve_config(known.data_dir, given)
    lost = [
        each.field
        for each in SECURITY
        if each.key.endswith(("-config", "-file")) and is_inherited_file_missing(config, each.field)
    ]
    config = with_defaults(config, lost if master else MASTER_FIELDS)  # a master inherits the lost files again
    config = dataclasses.replace(config, role="master" if master else "node", join=cluster.address)
    lifecycle.refuse_abandoning_pods(config)
    return validate(config)


def is_inherited_file_missing(config: Config, field: str) -> bool:
    path = getattr(config, field)
    return bool(path) and path.startswith(str(config.paths.pki)) and not os.path.exists(path)


def apply_settings(config: Config, values: Mapping[str, Any]) -> Config:
    changes: dict[str, Any] = {name: tuple(each) if isinstance(each, list) else each for name, each in values.items()}
    return validate(dataclasses.replace(config, **changes))
