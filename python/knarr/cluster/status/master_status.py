"""For `knarr status` and the repairs: asks each master whether it serves, and what its clock says."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from knarr.client.kubeconfig import Connection
from knarr.client.tunnel import server_time
from knarr.cluster.api import admin_client, group_record, masters, peers
from knarr.cluster.config import Config
from knarr.cluster.refusal import JOIN_AGAIN, Refusal
from knarr.kits.text.human_time import duration

if TYPE_CHECKING:
    from knarr.cluster.api.documents import MasterAddress, Member
    from knarr.cluster.status.document import Master

PATH: Final = "/knarr/v1/masters"
CLOCK_SECONDS_MAX: Final = 60.0  # A join has the same limit.
CLOCK_RESPONSE_SECONDS_MAX: Final = 6.0  # Longer than the timeout of `peers.probe`, so that it finds slow masters.
SET_CLOCK: Final = "set the clock that is wrong, preferably with NTP on all hosts"


def status(config: Config, members: Sequence[Member]) -> list[Master]:
    """The name, address and problem of each master. members: used if the server is too old to list the masters."""
    listed: list[MasterAddress] | None = json.loads(admin_client.get(config, PATH) or b"{}").get("masters")
    if listed is None:
        several = members if len(members) > 1 else ()
        listed = [{"name": each["name"], "address": masters.api_address(each["address"])} for each in several]

    def probe(master: MasterAddress) -> Master:
        is_own = config.master and master["name"] == config.node_name
        why = "" if is_own else admin_client.probe(config, "/readyz", master["address"])[1]
        return {"name": master["name"], "address": master["address"], "problem": why}

    with ThreadPoolExecutor(len(listed) or 1) as pool:
        return list(pool.map(probe, listed))


def problem(probed: Sequence[Master]) -> Refusal | None:
    stopping = [each["name"] for each in probed if each["problem"] == admin_client.STOPPING]
    down = [each for each in probed if each["problem"] and each["name"] not in stopping]
    if not down:
        return stopping_problem(stopping[0]) if stopping else None
    name = down[0]["name"]
    return Refusal(
        "; ".join(f"master {each['name']} is down: {each['problem']}" for each in down),
        f"run `knarr status` on {name}. Only if it is lost for good: `knarr host remove {name}` on another master",
    )


def stopping_problem(name: str) -> Refusal:
    return Refusal(
        f"master {name} is stopping, and hands its nodes over to the other masters",
        f"that takes at most a minute; then `knarr up` on {name} starts it again",
    )


def group_problem(config: Config) -> Refusal | None:
    """Reports a node that reaches only masters of earlier groups."""
    record = None if config.master else group_record.read(config)
    responding = peers.probe(config, masters.known_addresses(config)) if record else []
    if record is None or not responding or any(record.group.admits(each.group) for each in responding):
        return None
    return Refusal(
        f"no master of this node's {record.group} responds; the one at {responding[0].address} is of an earlier group",
        f"start the master that was recovered or restored last. Only if it is lost for good, {JOIN_AGAIN}",
    )


def clock_problem(config: Config) -> Refusal | None:
    """Reports a clock that differs from those of all other masters that respond. If one agrees, the wrong clock is
    another host's."""
    others = [
        each for each in masters.known_addresses(config) if not config.master or f"https://{each}" != config.server_url
    ]
    return _clock_problem(config, _clock_differences(others).values())


def refuse_unverified(config: Config, asked: Iterable[str], verified: Iterable[peers.Peer]) -> None:
    """Raises Refusal if a master failed the probe but accepts connections. It is slow or its certificate is not
    trusted, so it may still work, and no new group must be founded."""
    differences = _clock_differences(sorted(set(asked) - {each.address for each in verified}))
    if differences:
        message = f"a master runs at {', '.join(differences)}, but is too slow or has a certificate that is not trusted"
        hint = f"check {config.paths.pki / 'ca.crt'} and `knarr status` there. If that master is of no use, stop it"
        raise _clock_problem(config, differences.values()) or Refusal(message, hint)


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
    return Refusal(f"this host's clock is {how} that of the {'other ' * config.master}masters", SET_CLOCK)


async def _seconds_ahead(address: str) -> float | None:
    """How far this clock is ahead of a master's. Only for hints: TLS is unverified, as a wrong clock breaks it."""
    try:
        theirs = await server_time(Connection((f"https://{address}",), insecure=True), CLOCK_RESPONSE_SECONDS_MAX)
    except (OSError, EOFError, ValueError):
        return None
    return time.time() - theirs.timestamp() if theirs else None
