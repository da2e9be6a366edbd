"""This host as a member of the cluster: lists the masters, removes hosts, and records new addresses."""

import dataclasses
import re
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from knarr.client.drain import DrainOptions, cordon, drain_verdict, evict
from knarr.client.errors import ApiError, NotFound
from knarr.client.http import HttpClient
from knarr.cluster import address, lifecycle, startup, store_guard
from knarr.cluster.api import group_record
from knarr.cluster.api.admin_client import (
    MEMBERS,
    call,
    get_members,
    require_master,
    send_to_master,
    translate_api_errors,
)
from knarr.cluster.api.masters import api_address, known_addresses, save_addresses
from knarr.cluster.config import Config, bracket_ipv6
from knarr.cluster.hosts import deletion
from knarr.cluster.hosts.lost_host import LostHost
from knarr.cluster.pki.rotation_state import secret_value
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say, wait_until
from knarr.kits.deadline import Deadline
from knarr.kits.objects import Object, has_ended, labels_of, name_of
from knarr.kits.system.presence import is_dir
from knarr.settings.registration import CONTROL_PLANE
from knarr.volumes.conventions.backup_states import state_of
from knarr.volumes.master import objects
lazy from knarr.agent.node.duplicate import foreign_address
lazy from knarr.apiserver.routes.join import is_lease_current

if TYPE_CHECKING:
    from knarr.cluster.api.documents import Member, Standing

LEAVE = "/knarr/v1/leave"
VOLUMES = "/api/v1/persistentvolumes"
NODES, HOST_RECORDS = "/api/v1/nodes/", "/api/v1/namespaces/kube-system/secrets/knarr-host-"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/"
NAME = re.compile(r"[a-z0-9]([-.a-z0-9]{0,198}[a-z0-9])?")
DRAIN_SECONDS_MAX = 180.0  # A drain fails if no pod terminates within this time plus the longest grace period.
DRAIN = DrainOptions(force=True, ignore_daemonsets=True, delete_emptydir_data=True)


def expects_heartbeats(standing: Standing, member: Member) -> bool:
    """Whether this master should get messages from that member. A follower gets them only from the leader."""
    return bool(standing["leads"] or standing["leader"] is None or member["leads"])


def remove_member(config: Config, name: str) -> None:
    """Remove a master permanently, and revoke its certificates. Raises Refusal."""
    with translate_api_errors(f"{name} cannot be removed"):
        try:
            call(config, "DELETE", f"{MEMBERS}/{quote(name, safe='')}", seconds=60)
        except NotFound:
            raise Refusal(f"there is no member {name}", "see `knarr member list`") from None


def remove_host(config: Config, name: str, force: bool, say: Say) -> None:
    """Remove another host, and revoke its credentials. `force` allows an unknown host. Raises Refusal."""
    require_master(config)
    require_other_host(config, name)
    _require_known(config, name, force)
    report_stranded_volumes(config, name, expel(config, name, say), say)


def require_other_host(config: Config, name: str) -> None:
    if name == config.node_name:
        raise Refusal(f"{name} is this host", "check the name, or run this command on another master")
    if not NAME.fullmatch(name):
        raise Refusal(f"{name!r} is not the name of a host", "see `knarr get nodes`")


def require_removable(config: Config, name: str, force: bool) -> str:
    """Check that a host can be removed. Returns its ADDRESS:PORT for Raft if it is a master, else "".

    Raises Refusal if `expel` would refuse the host, or if the host is unknown and `force` is not set.
    """
    member = _require_known(config, name, force)
    if member is not None and not config.store:
        with translate_api_errors(f"{name} cannot be removed"):
            call(config, "GET", f"{MEMBERS}/{name}/removal")
    return member["address"] if member else ""


def _require_known(config: Config, name: str, force: bool) -> Member | None:
    member = next((each for each in get_members(config)["members"] if each["name"] == name), None)
    with translate_api_errors(f"{name} cannot be removed"):
        if not (member or force or any(get_object(config, path + name) for path in (NODES, HOST_RECORDS))):
            raise Refusal(f"there is no host {name}", "see `knarr get nodes`; if its Node is deleted, add --force")
    return member


def expel(config: Config, name: str, say: Say) -> str:
    """Remove a host's membership, credentials and Node. The call can be repeated.

    Returns the host name by which volumes refer to the host. Raises Refusal.
    """
    member_names = [each["name"] for each in get_members(config)["members"]]
    is_member = name in member_names
    with translate_api_errors(f"{name} cannot be removed"):
        node, record = (get_object(config, path + name) for path in (NODES, HOST_RECORDS))
        if is_member and not config.store:
            remove_member(config, name)
        if node:
            _note_on_volumes(config, name, node)
        call(config, "POST", LEAVE, {"name": name})
        with suppress(NotFound):  # the host's agent may have registered again before it lost its access
            call(config, "DELETE", NODES + name)
    labels = labels_of(node or None)
    if is_member or CONTROL_PLANE in labels or secret_value(record, "role") == "master":
        say(key_rotation_advice(config, name))
    if is_member and not config.store and len(member_names) == 3:
        say("Two masters remain, so the API stops while either is down. Join a third (docs/operating/cluster.md).")
    return labels.get(objects.HOSTNAME, name)


def _note_on_volumes(config: Config, name: str, node: Object) -> None:
    """Copy facts from the host's Node into an annotation on the host's volumes, for a later restore.

    A failure does not stop the removal, because the restore would only report fewer details.
    """
    label = labels_of(node).get(objects.HOSTNAME, name)
    with suppress(ApiError):
        own = [each for each in call(config, "GET", VOLUMES)["items"] if objects.host_of(each) == label]
        for volume in filter(objects.claim_of, own):
            host = LostHost.of(node, get_object(config, LEASES + name))
            path = f"{VOLUMES}/{name_of(volume)}"
            patch = {"metadata": {"annotations": {objects.LOST_HOST: host.text()}}}
            send_to_master(config, partial(_merge_patch, path, patch))


async def _merge_patch(path: str, patch: Object, http: HttpClient) -> None:
    await http.call("PATCH", path, None, patch, "application/merge-patch+json")


def report_stranded_volumes(config: Config, name: str, host: str, say: Say) -> None:
    """Name the claims whose data is on a removed host. The removal has succeeded, so a failure is only a warning."""
    try:
        volumes = call(config, "GET", VOLUMES)["items"]
    except (ApiError, Refusal) as error:
        say(f"warning: cannot list the volumes on {host}: {error.message}; see `knarr volume list`")
        return
    now = time.time()
    lines = [
        f"  {state.namespace}/{state.claim}: {state.describe_newest(now)}"
        for volume in volumes
        if objects.host_of(volume) == host and (state := state_of(volume, now))
    ]
    if lines:
        say("\n".join([f"The data of these claims is on {host}, so their pods cannot run:", *sorted(lines)]))
        say("Let that host join again under its name, or restore their backups on other nodes:")
        say(f"  knarr host remove {name} --restore")


def get_object(config: Config, path: str, others: bool = False) -> dict[str, Any]:
    """GET an object, or return {} if it does not exist."""
    try:
        return call(config, "GET", path, others=others)
    except NotFound:
        return {}


def key_rotation_advice(config: Config, name: str) -> str:
    etcd = "stop it, replace the client certificate for etcd, then " if config.store else ""
    return (
        f"{name} knew the cluster's keys, with which it can make new credentials. Unless its disk is safe,"
        f" {etcd}run `knarr keys rotate`, `knarr keys retire` and `knarr secrets rotate` on a master"
    )


def leave(config: Config, say: Say, confirm: Callable[[], None] = lambda: None, spares_volumes: bool = False) -> None:
    """Drain this host, remove it from the cluster, and delete its data, except for volumes that are to be retained.
    confirm: called once the volumes are listed, before anything changes. Raises Refusal.
    """
    if original := duplicate_host_address(config):
        raise store_guard.duplicate_master_error(config.node_name, original)
    if config.master:
        members = get_members(config)["members"]
        save_addresses(config, [api_address(each["address"]) for each in members])
        if not any(each["voter"] and each["name"] != config.node_name for each in members):
            raise Refusal(
                "this is the only master", "join another master first. Only to delete the whole cluster: `knarr reset`"
            )
        if not config.store:  # Check that the member can be removed before evicting its pods.
            with translate_api_errors("this master cannot leave"):
                call(config, "GET", f"{MEMBERS}/{config.node_name}/removal")
    # Do this first: a drained node cannot read its PVs.
    doomed = deletion.report_impact(config, say, leaving=True, spares_volumes=spares_volumes)
    offer_move(config, say)
    if config.master and config.volume_backup_dir:
        say(f"warning: this master backs up the cluster's volumes to {config.volume_backup_dir}")
        say("Keep those backups and their password. Set volume-backup-dir on another master, and restart it.")
    confirm()
    drain(config, say)
    if config.master and not config.store:
        with translate_api_errors("the group stays"):
            call(config, "DELETE", f"{MEMBERS}/{config.node_name}?leaving=true", others=True, seconds=30)
        say(f"{config.node_name} is no longer a master")
    lifecycle.down(config, say)
    with translate_api_errors("the Node stays"):
        call(config, "POST", LEAVE, {"name": config.node_name}, others=True)
    say(f"node {config.node_name} deleted")
    if config.master:
        say(key_rotation_advice(config, config.node_name))
    deletion.delete_after_leaving(config, doomed, say, spares_volumes)


def offer_move(config: Config, say: Say) -> None:
    volumes = deletion.volumes_in(config.paths.data_dir, config.volumes_dir)
    if claims := sorted({each.details.claim for each in volumes if each.details.claim and is_dir(each.path)}):
        say("To keep these claims working, first move their volumes to another node. On a master:")
        say(f"  knarr volume move {' '.join(claims)} --to NODE")


def drain(config: Config, say: Say) -> None:
    """Cordon this node and evict its pods, except DaemonSet pods and mirror pods. Raises Refusal if a pod does not
    terminate."""
    with translate_api_errors("cannot cordon the node"):
        try:
            send_to_master(config, lambda http: cordon(http, config.node_name))
        except NotFound:
            return  # the Node is already deleted, so it has no pods here
    pods = evictable_pods(config)
    uids = {pod["metadata"]["uid"] for pod in pods}  # Like kubectl, ignore pods that are created during the drain.
    grace = max((pod["spec"].get("terminationGracePeriodSeconds", 0) for pod in pods), default=0)
    deadline = Deadline(DRAIN_SECONDS_MAX + grace)

    def pending() -> str:
        remaining = [pod["metadata"] for pod in evictable_pods(config) if pod["metadata"]["uid"] in uids]
        deadline.progress(len(remaining))
        return "; ".join(request_eviction(config, meta) for meta in remaining)

    wait_until("the pods to terminate", pending, deadline, "delete them, then run the command again", say)
    say(f"node {config.node_name} drained")


def request_eviction(config: Config, meta: dict[str, Any]) -> str:
    """Evict a pod unless it is terminating already. Returns the reason why the pod still exists."""
    namespace, name = meta["namespace"], meta["name"]
    try:
        if "deletionTimestamp" not in meta:
            send_to_master(config, lambda http: evict(http, namespace, name, DRAIN))
    except ApiError as error:
        return f"{namespace}/{name}: {error.message}"
    return f"{namespace}/{name} is terminating"


def evictable_pods(config: Config) -> list[dict[str, Any]]:
    with translate_api_errors("cannot list the pods"):
        pods = call(config, "GET", f"/api/v1/pods?fieldSelector=spec.nodeName%3D{config.node_name}")["items"]
    return [pod for pod in pods if drain_verdict(pod, DRAIN).remove and not has_ended(pod)]


def duplicate_host_address(config: Config) -> str:
    """The address of another live host with this host's name; "" if there is none, or no master responds."""
    try:
        node, lease = (get_object(config, path + config.node_name, others=True) for path in (NODES, LEASES))
    except ApiError, Refusal:
        return ""
    # Trust the configured address only if it is local: a cloned host has the original's address until its first start.
    other = foreign_address(node, config.node_ip if address.is_local(config.node_ip) else "")
    return other if is_lease_current(lease) else ""


def update_master_addresses(config: Config, moved: Mapping[str, str], say: Say) -> None:
    """Tell this host the new IP addresses of masters, by name, and start it with them. Raises Refusal, OSError."""
    record = group_record.read(config)
    if config.master:
        names = {config.node_name, *(record.masters if record else ())}
        if unknown := sorted(moved.keys() - names):
            raise Refusal(f"there is no master {unknown[0]}", f"this host knows {', '.join(sorted(names))}")
        own = moved.get(config.node_name, config.node_ip)
        if config.node_name in moved and not address.is_local(own):
            raise Refusal(f"this host is {config.node_name}, and does not have the address {own}", "check the command")
        config = dataclasses.replace(config, node_ip=own)
    config = startup.with_current_address(config, say) if config.master else config
    lifecycle.stop_servers(config, say)
    record = group_record.read(config)  # Read the record again, because the server writes it when it stops.
    if config.master:
        ports = {name: each.rpartition(":")[2] for name, each in (record.masters if record else {}).items()}
        by_name = {name: f"{bracket_ipv6(ip)}:{ports.get(name, config.port)}" for name, ip in moved.items()}
        if record is not None:
            group_record.write(config, dataclasses.replace(record, masters=record.masters | by_name))
        save_addresses(config, list(by_name.values()))
    else:  # a node does not know the masters by name; they usually share one port
        known_ports = dict.fromkeys(each.rpartition(":")[2] for each in known_addresses(config))
        listed = save_addresses(config, [f"{bracket_ipv6(ip)}:{port}" for ip in moved.values() for port in known_ports])
        config = dataclasses.replace(config, join=listed[0])
    lifecycle.up_detached(startup.with_current_address(config, say), say)
