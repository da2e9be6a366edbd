"""For `knarr status` and the repairs: asks each master whether it serves, and what its clock says."""

import asyncio
import base64
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Final

from knarr.client.kubeconfig import Connection
from knarr.client.resources import NODES, SECRETS
from knarr.client.tunnel import server_time
from knarr.cluster.api import admin_client, group_record, masters, peers
from knarr.cluster.config import Config
from knarr.cluster.refusal import JOIN_AGAIN, Refusal
from knarr.conventions.faults import FaultType, Finding, host_ref
from knarr.kits.objects import Object, at, condition
from knarr.kits.text.human_time import duration
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.status.findings import CLUSTER
from knarr.status.reads import find
lazy from knarr.apiserver import hosts

if TYPE_CHECKING:
    from knarr.cluster.api.documents import MasterAddress, Member, Members
    from knarr.status.document import Master

PATH: Final = "/knarr/v1/masters"
CLOCK_SECONDS_MAX: Final = 60.0  # A join has the same limit.
# Longer than the timeout of `peers.probe`, so that a master that is too slow for that probe still responds here.
CLOCK_RESPONSE_SECONDS_MAX: Final = 6.0
JOIN_GRACE_SECONDS: Final = 300.0  # A new master copies the store before it serves.
SET_CLOCK: Final = "set the clock that is wrong, preferably with NTP on all hosts"
MASTER_DOWN: Final = FaultType("MasterDown")
MASTER_STOPPING: Final = FaultType("MasterStopping", "progressing")
MASTER_SILENT: Final = FaultType("MasterSilent", explained_by=("MasterDown", "MasterStopping"))
TOO_FEW_MASTERS: Final = FaultType("TooFewMasters", grace_seconds=120)  # A third master may be about to join.
TWO_MASTERS: Final = "with two masters, the API stops if either of them does"
ADD_MASTER: Final = "add a third, with the command that `knarr token create --master --print-join-command` prints"


def status(config: Config, members: Sequence[Member]) -> list[Master]:
    """The name, address and problem of each master. members: used if the server is too old to list the masters."""
    listed: list[MasterAddress] | None = find(config, PATH).get("masters")
    if listed is None:
        several = members if len(members) > 1 else ()
        listed = [{"name": each["name"], "address": masters.api_address(each["address"])} for each in several]
    with ThreadPoolExecutor(len(listed) or 1) as pool:
        return list(pool.map(partial(probe, config), listed))


def probe(config: Config, master: MasterAddress | Master) -> Master:
    is_own = config.master and master["name"] == config.node_name
    why = "" if is_own else admin_client.probe(config, "/readyz", master["address"])[1]
    return {"name": master["name"], "address": master["address"], "problem": why}


def faults(probed: Sequence[Master], has_volumes: Callable[[str], bool] = lambda _name: False) -> Iterator[Finding]:
    for each in probed:
        name = each["name"]
        if each["problem"] == admin_client.STOPPING:
            yield stopping_finding(name)
        elif each["problem"]:
            flag = " --restore" if has_volumes(name) else ""
            removal = f"Only if it is lost for good: `knarr host remove {name}{flag}` on another master"
            hint = f"run `knarr status` on {name}. {removal}"
            yield MASTER_DOWN.finding(host_ref(name), f"master {name} is down: {each['problem']}", hint)


def is_joining(config: Config, name: str, node: Object, now: float) -> bool:
    """Whether a master has just joined, and has not started yet. Its agent starts only once its server is ready.
    node: the master's Node; empty if there is none. Raises ApiError, Refusal, ValueError."""
    record = find(config, SECRETS.path(hosts.NAMESPACE, hosts.SECRET_PREFIX + name))
    joined = int(base64.b64decode(at(record, "data", "valid-from") or "") or 0)
    has_started = seconds_or_zero(condition(node, "Ready").get("lastHeartbeatTime")) >= joined
    return not has_started and -CLOCK_SECONDS_MAX < now - joined < JOIN_GRACE_SECONDS


def stopping_finding(name: str) -> Finding:
    return MASTER_STOPPING.finding(
        host_ref(name),
        f"master {name} is stopping, and hands its nodes over to the other masters",
        f"that takes at most a minute; then `knarr up` on {name} starts it again",
    )


def silent_members(cluster: Members) -> Iterator[Finding]:
    """The masters that send this leader no Raft messages, even if their API responds."""
    for each in cluster.get("members", ()):
        if not each["heard"] and cluster["standing"]["leads"]:
            name = each["name"]
            yield MASTER_SILENT.finding(host_ref(name), f"{name} does not respond", "run `knarr check` there")


def has_two_voters(members: Sequence[Member], is_on_etcd: bool) -> bool:
    """Whether the majority needs both masters. On etcd, one master is enough."""
    return not is_on_etcd and sum(each["voter"] for each in members) == 2


def too_few_masters(config: Config, members: Sequence[Member]) -> Iterator[Finding]:
    if not has_two_voters(members, is_on_etcd=bool(config.store)):
        return
    nodes = (find(config, NODES.path("", each["name"])) for each in members)
    joined = max(seconds_or_zero(at(node, "metadata", "creationTimestamp")) or time.time() for node in nodes)
    yield TOO_FEW_MASTERS.finding(CLUSTER, TWO_MASTERS, ADD_MASTER, age_seconds=max(time.time() - joined, 0))


def group_problem(config: Config) -> Refusal | None:
    """The problem to report if this node reaches only outdated masters.

    Each recovery or restore starts a new group of masters. A master is outdated if its group is older than the node's.
    """
    record = None if config.master else group_record.read(config)
    responding = peers.probe(config, masters.known_addresses(config)) if record else []
    if record is None or not responding or any(record.group.admits(each.group) for each in responding):
        return None
    return Refusal(
        f"no master of this node's {record.group} responds; the one at {responding[0].address} is of an earlier group",
        f"start the master that was recovered or restored last. Only if it is lost for good, {JOIN_AGAIN}",
    )


def clock_problem(config: Config) -> Refusal | None:
    """The problem to report if this host's clock differs from the clock of every other master that responds.

    If any master agrees with this host, then the wrong clock is on another host.
    """
    others = [
        each for each in masters.known_addresses(config) if not config.master or f"https://{each}" != config.server_url
    ]
    return _clock_problem(config, _clock_differences(others).values())


def refuse_unverified(config: Config, asked: Iterable[str], verified: Iterable[peers.Peer]) -> list[str]:
    """Raises Refusal if a master failed the probe but accepts connections. That master is slow, or its certificate is
    not trusted. The master may still work, so the caller must not start a new group of masters.

    Returns the masters that cannot be reached. They cause no refusal, because a lost host looks the same.
    """
    unverified = sorted(set(asked) - {each.address for each in verified})
    differences = _clock_differences(unverified)
    states = {each: "held" if each in differences else peers.try_connection(each) for each in unverified}
    if running := [each for each in unverified if states[each] == "held"]:
        message = f"a master runs at {', '.join(running)}, but is too slow or has a certificate that is not trusted"
        hint = f"check {config.paths.pki / 'ca.crt'} and `knarr status` there. If it is of no use, stop it or its host"
        raise _clock_problem(config, differences.values()) or Refusal(message, hint)
    return [each for each in unverified if states[each] == "unreachable"]


def unreachable_warning(addresses: Sequence[str]) -> str:
    return (
        f"warning: {', '.join(addresses)} cannot be reached, which does not prove that no master runs there."
        " Masters that are only cut off from this host can go on accepting writes, which are then lost:"
        " make sure that they are stopped"
    )


def _clock_differences(addresses: Sequence[str]) -> dict[str, float]:
    """For each master that responds: how many seconds this host's clock is ahead."""

    async def probe_all() -> list[float | None]:
        return await asyncio.gather(*map(_seconds_ahead, addresses))

    answers = zip(addresses, asyncio.run(probe_all()), strict=True)
    return {address: seconds for address, seconds in answers if seconds is not None}


def _clock_problem(config: Config, differences: Iterable[float]) -> Refusal | None:
    ahead = min(differences, key=abs, default=0.0)
    if abs(ahead) <= CLOCK_SECONDS_MAX:
        return None
    how = f"{duration(abs(ahead))} {'ahead of' if ahead > 0 else 'behind'}"
    whose = "the other masters" if config.master else "the masters"
    return Refusal(f"this host's clock is {how} that of {whose}", SET_CLOCK)


async def _seconds_ahead(address: str) -> float | None:
    """How far this clock is ahead of a master's. Use the result only for hints.

    The master's certificate is not verified, because a wrong clock would make the verification fail.
    """
    try:
        theirs = await server_time(Connection((f"https://{address}",), insecure=True), CLOCK_RESPONSE_SECONDS_MAX)
    except OSError, EOFError, ValueError:
        return None
    return time.time() - theirs.timestamp() if theirs else None
