"""Checks that a membership change is safe.

Each master is probed directly. Heartbeats are not enough: only the leader gets them from all masters, and the leader
needs seconds to notice a failure.
"""

from collections.abc import Iterable
from pathlib import Path

from knarr import _core
from knarr.apiserver.context import RouteContext, is_on_etcd
from knarr.errors import Conflict
from knarr.kits.objects import Object

PROBE_SECONDS_MAX = 3.0
# etcd lists only the running masters, so each master also records its API port in this annotation of its Node.
PORT_ANNOTATION = "knarr.dev/api-port"


def api_addresses(members: Iterable[Object]) -> list[str]:
    """The members' API addresses. A member's API port is one below its Raft port."""
    found = [str(each["address"]).rpartition(":") for each in members]
    return [f"{host}:{int(port) - 1}" for host, _, port in found if port.isdigit()]


def other_masters(store: _core.Store) -> list[str]:
    """The API addresses of the other members."""
    standing = store.standing()
    members = [] if standing["alone"] else store.members()[1]
    return api_addresses(each for each in members if each["id"] != standing["member"])


def ready_members(context: RouteContext, members: list[Object]) -> list[Object]:
    """The members that are ready and belong to this server's group."""
    own = context.store.standing()["member"]
    others = [each for each in members if each["id"] != own]
    ca = Path(context.pki_dir or "", "ca.crt").read_bytes() if others else b""
    answers = _core.ask_masters(ca, api_addresses(others), PROBE_SECONDS_MAX) if others else []
    cluster, ready = context.store.members()[0], {own}
    for member, answer in zip(others, answers, strict=True):
        if answer and answer[0] and (answer[1] is None or (answer[1][0][0], answer[1][1]) == (cluster, member["id"])):
            ready.add(member["id"])
    return [each for each in members if each["id"] in ready]


def require_majority_without(context: RouteContext, member: Object) -> None:
    """Raises Conflict if the remaining masters would have no majority."""
    rest = [each for each in context.store.members()[1] if each["voter"] and each["id"] != member["id"]]
    if is_on_etcd(context) or not member["voter"] or not rest:
        return
    up = ready_members(context, rest)
    if 2 * len(up) <= len(rest):
        down = ", ".join(each["name"] for each in rest if each not in up)
        raise Conflict(f"without {member['name']} the masters would have no majority: first start or remove {down}")


def replaceable_member(context: RouteContext, name: str) -> Object | None:
    """The member that a host with this name would replace, if any. Raises Conflict if that member is healthy."""
    member = next((each for each in context.store.members()[1] if each["name"] == name), None)
    if member is None or is_on_etcd(context):
        return None
    if ready_members(context, [member]):
        raise Conflict(f"master {name} works, at {api_addresses([member])[0]}")
    require_majority_without(context, member)
    return member


def state_if_alone(store: _core.Store) -> object:
    """A value that changes with each write to a single master's store. Returns None with several masters or etcd,
    because a member can then fail without any write."""
    standing = store.standing()
    return standing if standing["alone"] and "applied" in standing else None
