"""`knarr recover`: starts a new Raft group from one master, after a majority of the masters is lost for good."""

from collections.abc import Callable

from knarr.client.errors import ApiError
from knarr.cluster import lifecycle, store_guard
from knarr.cluster.api import group_record, masters, peers
from knarr.cluster.api.admin_client import MEMBERS, call_at
from knarr.cluster.api.group_record import GroupRecord
from knarr.cluster.api.peers import Peer
from knarr.cluster.config import Config
from knarr.cluster.hosts import restore_undo, store_replacement
from knarr.cluster.pki.key_file import check_key_file
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision.failures import forget_refusal
from knarr.cluster.waiting import Say
from knarr.kits.system.presence import exists
from knarr.status import master_status
lazy from knarr import _core


def recover(config: Config, say: Say, confirm: Callable[[str], object] = lambda _: None) -> None:
    """Start a new group with only this master. Raises Refusal, OSError.

    confirm: asks the user a question, and raises if the answer is no.
    """
    if not config.master:
        raise Refusal("this host is a node, and has no copy of the data", "run it on one of the remaining masters")
    if config.store:
        raise Refusal("the data of this cluster is in etcd", "recover etcd with its own tools, then run `knarr up`")
    check_key_file(config)  # Check before stopping the server, which may have the last copy of the key.
    record = group_record.read(config)
    peer_list = peers.peer_addresses(config)
    responding = peers.probe(config, peer_list)
    require_lost_quorum(config, record, peer_list, responding)
    unreachable = master_status.refuse_unverified(config, peer_list, responding)
    if not peer_list and any(each.ready for each in peers.probe(config, [masters.own_address(config)])):
        say(f"{config.node_name} is the only master, and it works: there is nothing to recover")
        return
    kept = restore_undo.find_origin_of_store(config)
    if not store_guard.has_data(config) and not (kept and exists(config.paths.external)):
        raise Refusal(f"{config.paths.store} has no data to recover", store_guard.repair_hint(config))
    if unreachable:
        say(master_status.unreachable_warning(unreachable))
        confirm("Are those masters lost for good?")
    lifecycle.stop_servers(config, say)
    is_up_to_date = kept or store_guard.is_rescued(config) or store_guard.data_problem(config) is None
    former = [*peer_list, *(record.former if record else ())]
    if kept:
        store_replacement.bring_back_history(config.paths, kept)
        restored_id, config = config.cluster_id, restore_undo.bring_back_settings(config, kept, say)
        if config.cluster_id != restored_id:  # The current peers belong to another cluster, so do not stop them.
            former = restore_undo.former_masters(kept)
    new_id = config.store_cluster if config.store else recover_store(config)
    group = group_record.new_successor_group(
        new_id, record.latest if record else None, *(each.group for each in responding)
    )
    config.paths.invitation.unlink(missing_ok=True)
    record_new_group(config, group, former)
    say(f"{config.node_name} is now the only master, of {group}")
    if not is_up_to_date:
        say("this master's store was not up to date: the writes that it lacks are lost")
    elif peer_list:
        say("writes that had not reached this master are lost")
    if peer_list:
        say("the other masters stop when they meet this one; to bring one back, run `knarr join --master` on it")
    lifecycle.up_detached(config, say)


def require_lost_quorum(
    config: Config, record: GroupRecord | None, peer_list: list[str], responding: list[Peer]
) -> None:
    """Raises Refusal if the cluster works or can work, or if another master has more of its data."""
    current = [each for each in responding if record is None or record.group.admits(each.group)]
    problem = store_guard.local_file_problem(config)
    if working := next((each for each in current if each.ready), None):
        is_outdated = problem is not None or (
            record is not None and peers.find_successor_peer(record, current) is not None
        )
        healthy_hint = "nothing needs to be recovered; `knarr status` checks this host"
        hint = store_guard.REPLACE_HINT if is_outdated else healthy_hint
        raise Refusal(f"the cluster works: the master at {working.address} has a leader", hint)
    is_majority = 2 * (len(current) + 1) > len(peer_list) + 1
    if current and is_majority and store_guard.data_problem(config) is None:
        addresses = ", ".join(each.address for each in current)
        hint = "start this master with `knarr up`, and check that the masters reach each other"
        raise Refusal(f"this master and {addresses} are a majority, so nothing needs to be recovered", hint)
    for peer in current:
        if problem is not None or (
            record is not None and peer_applied_index(config, peer) > own_applied_index(config, record)
        ):
            message = f"the master at {peer.address} has more of the cluster's data than this one"
            raise Refusal(message, "run `knarr recover --force-new-cluster` there")


def peer_applied_index(config: Config, peer: Peer) -> int:
    """The last entry that a master has applied. Raises Refusal if it does not say, because it may have more data."""
    try:
        return int(call_at(config, peer.address, "GET", MEMBERS)["standing"].get("applied", 0))
    except (ApiError, Refusal) as error:
        message = f"the master at {peer.address} does not say how much of the cluster's data it has: {error.message}"
        raise Refusal(message, "check `knarr status` there. If it is of no use, stop it or its host") from None


def own_applied_index(config: Config, record: GroupRecord) -> int:
    """The last entry that this master has applied; 0 if its store has lost data."""
    return 0 if store_guard.data_problem(config) else record.applied


def recover_store(config: Config) -> str:
    """Turn this master's store into a new single-member group, and return the group's id. Raises Refusal, OSError."""
    member = config.paths.store / "member"
    damaged = member.with_name("member.damaged")
    try:
        try:
            return _core.Store.recover(config.paths.store, config.node_name, config.member_address)
        except OSError as cause:
            if not getattr(cause, "unusable", False) or not exists(member):
                raise
        member.rename(damaged)  # Retry without this file: it is no longer needed, and the rest may be intact.
        try:
            return _core.Store.recover(config.paths.store, config.node_name, config.member_address)
        except OSError:
            damaged.replace(member)
            raise
    except OSError as cause:
        if getattr(cause, "unusable", False):
            hint = "recover on another master, or run `knarr snapshot restore FILE` with the newest backup"
            raise Refusal(str(cause), hint) from None
        raise Refusal(str(cause), f"check the disk of {config.paths.store}, then run the command again") from None


def record_new_group(config: Config, group: group_record.Group, former: list[str]) -> None:
    """Record that this master's store is the first member of a new group. former: the addresses of masters that must
    stop if they return. Raises OSError."""
    own = masters.own_address(config)
    others = tuple(each for each in dict.fromkeys(former) if each != own)[: masters.ADDRESSES_MAX]
    if not config.store:
        group_record.write_label(config.paths.store, group)
    group_record.write(config, GroupRecord(group, member=1, masters={config.node_name: own}, former=others))
    config.paths.masters.unlink(missing_ok=True)
    forget_refusal(config)
