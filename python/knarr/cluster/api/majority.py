"""Finds out whether the masters lose their majority when this one stops."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Literal

from knarr.client.errors import ApiError
from knarr.cluster.api import admin_client
from knarr.cluster.api.masters import api_address, known_addresses, own_address
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal

PROBE_SECONDS: Final = 2.0

State = Literal["ready", "not ready", "down"]


def stop_warning(config: Config) -> str:
    """The warning to show before this host stops, or "".

    With etcd as the store there is no warning, because no master needs the others.
    """
    if not config.master or config.store:
        return ""
    if not (voters := _other_voters(config)):
        return ""
    with ThreadPoolExecutor(len(voters)) as pool:
        states = pool.map(lambda address: _probe(config, address), voters.values())
        return describe_loss(dict(zip(voters, states, strict=True)))


def _other_voters(config: Config) -> dict[str, str]:
    """The API addresses of the other voting masters, by name; empty if this master does not vote."""
    try:
        listed = admin_client.call(config, "GET", admin_client.MEMBERS, seconds=PROBE_SECONDS)["members"]
    except ApiError, Refusal:  # This server may just be slow, so assume that it votes, and use the known addresses.
        return {each: each for each in known_addresses(config) if each != own_address(config)}
    voters = {each["name"]: api_address(each["address"]) for each in listed if each["voter"]}
    return voters if voters.pop(config.node_name, None) else {}


def _probe(config: Config, address: str) -> State:
    try:
        admin_client.send_to_master(
            config, lambda http: http.request("GET", "/readyz"), seconds=PROBE_SECONDS, at=address
        )
    except ApiError:  # The master is starting, catching up or stopping.
        return "not ready"
    except Refusal:
        return "down"
    return "ready"


def describe_loss(others: Mapping[str, State]) -> str:
    """A warning that the masters lose their majority without this master's vote.

    others: the other masters that vote. Returns "" if they are a majority, or if there is no majority even with this
    master.
    """
    needed = (len(others) + 1) // 2 + 1
    states = list(others.values())
    if not others or states.count("ready") >= needed or len(others) - states.count("down") + 1 < needed:
        return ""
    causes = [f"{name} is {state}" for name, state in sorted(others.items()) if state != "ready"]
    cause = ", ".join(causes) or "there are only two"
    return (
        f"without this master, the masters have no majority ({cause})."
        " The API then stops working until they have one again; the pods of other hosts keep running"
    )
