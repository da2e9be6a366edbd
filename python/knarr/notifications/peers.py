"""Exchanges ledgers with the notifiers of other masters, through /knarr/v1/notifier. It needs no Raft majority."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict
from typing import Any, Final, NamedTuple

from knarr.client.errors import ApiError
from knarr.cluster.api import admin_client, masters
from knarr.cluster.api.peers import peer_addresses
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.notifications.ledger import DAMAGED, Ledger

PATH: Final = "/knarr/v1/notifier"
SECONDS_MAX: Final = 2.0  # A master that is gone must not delay a message for long.


class Peer(NamedTuple):
    """Another master with a notifier. handicap: as in `State`."""

    address: str
    host: str
    handicap: int | None


class Exchange(NamedTuple):
    """What this master has fetched from the others.

    is_reachable: whether the others can read this master's state, which requires its server to run.
    """

    peers: Sequence[Peer] = ()
    ledgers: Sequence[Ledger] = ()
    is_reachable: bool = True


class Masters:
    def __init__(self, config: Config) -> None:
        self._config = config

    def fetch(self) -> Exchange:
        own = masters.own_address(self._config)
        addresses = list(dict.fromkeys([own, *peer_addresses(self._config)]))
        if len(addresses) == 1:
            return Exchange()
        with ThreadPoolExecutor(len(addresses)) as pool:
            responses = dict(zip(addresses, pool.map(lambda each: self._call(each, "GET"), addresses), strict=True))
        peers, ledgers = [], []
        for address, response in responses.items():
            with suppress(*DAMAGED):  # The master does not respond, or has received nothing.
                ledgers.append(Ledger.from_dict(response["received"]))
            with suppress(*DAMAGED):  # The master does not respond, or has no notifier.
                if (state := response["state"])["host"] != self._config.node_name:
                    ledgers.append(Ledger.from_dict(state["ledger"]))
                    peers.append(_peer_of(address, state))
        return Exchange(peers, ledgers, is_reachable=bool(responses[own]))

    def share(self, peers: Sequence[Peer], ledger: Ledger) -> None:
        """Send the ledger to the other masters. If a send fails, that master fetches the ledger at its next check."""
        body = asdict(ledger)
        with ThreadPoolExecutor(len(peers) or 1) as pool:
            list(pool.map(lambda peer: self._call(peer.address, "PUT", body), peers))

    def _call(self, address: str, method: str, body: object = None) -> dict[str, Any]:
        try:
            return admin_client.call(self._config, method, PATH, body, seconds=SECONDS_MAX, at=address)
        except Refusal, ApiError, ValueError:
            return {}


def _peer_of(address: str, state: Mapping[str, Any]) -> Peer:
    handicap = None if state["handicap"] is None else int(state["handicap"])
    return Peer(address, str(state["host"]), handicap)
