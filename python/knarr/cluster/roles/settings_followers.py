"""How the processes of a host follow the synced settings (settings/synced.py).

    a master's server --> Secret kube-system/knarr-keys --> every server and agent --> their host's copy on disk

Every node already watches that Secret. A server applies a change while it runs. The controllers and the agent read
their settings only at startup, so they restart to apply a change.
"""

import dataclasses
import logging
import random
import signal
import threading
from collections.abc import Callable, Mapping
from typing import Any, Final
lazy import asyncio

from knarr.client.resources import NODES
from knarr.cluster.config import Config
from knarr.cluster.pki.rotation_state import NAMESPACE, SECRET, secret_value
from knarr.cluster.settings import synced
from knarr.cluster.settings.host_config import HOST
from knarr.cluster.settings.validation import check_setting
from knarr.errors import NotFound
from knarr.kits.ticks import ticks_with_changes
lazy from knarr.agent.agent import Companion
lazy from knarr.apiserver.hosts import update_secret
lazy from knarr.apiserver.local import Local
lazy from knarr.kits.tasks import Latch, report_healthy

log = logging.getLogger(__name__)

CHANGES_KEY: Final = "settings"
NODE_COUNT_KEY: Final = "settings-nodes"
RESTARTS_PER_SECOND: Final = 50  # An agent lists its objects when it starts, so a large cluster spreads the restarts.
POLL_SECONDS: Final = 1.0
RECHECK_SECONDS: Final = 30.0


def with_changes(config: Config, changes: synced.Changes) -> Config:
    """A copy of `config` with `changes` applied. A change is skipped unless it is newer than the value in `config`.

    Raises Refusal for an invalid value.
    """
    fields = synced.as_fields(synced.merge(synced.changes_in(config.shared()), changes))
    values: dict[str, Any] = {name: tuple(each) if isinstance(each, list) else each for name, each in fields.items()}
    changed = dataclasses.replace(config, **values)
    for setting in HOST:
        if getattr(changed, setting.field) != getattr(config, setting.field):
            check_setting(setting, changed)
    return changed


def _adopt(config: Config, stored: synced.Changes) -> Config:
    """Apply the store's changes, and keep them for a start without the API. Raises Refusal, OSError."""
    if changes := synced.merge(synced.read_copy(config.paths), stored):
        config = with_changes(config, changes)
        synced.save_copy(config)
    return config


class ServerSettingsFollower:
    """Exchanges the settings with the store. It has its own thread, because a write may wait for a leader."""

    def __init__(self, config: Config, local: Local, on_change: Callable[[Mapping[str, Any]], None]) -> None:
        self._config, self._local, self._on_change = config, local, on_change
        self._failure = ""
        self._thread: threading.Thread | None = None

    def start(self, stop: threading.Event, store_state: Callable[[], object]) -> None:
        def state() -> object:
            stored = None if self._failure else store_state()
            return stored and (stored, synced.read_copy(self._config.paths))

        def run() -> None:
            for _ in ticks_with_changes(stop, POLL_SECONDS, state):
                self.exchange(publish=True)

        self._thread = threading.Thread(target=run, name="knarr-settings")
        self._thread.start()

    def join(self) -> None:
        if self._thread is not None:
            self._thread.join(POLL_SECONDS)

    def exchange(self, publish: bool) -> None:
        try:
            stored, before = self._read(), self._config
            self._config = _adopt(before, stored)
            if self._config.shared() != before.shared():
                log.info("the cluster's settings have changed", extra={"flags": self._config.differing_flags(before)})
                self._on_change(self._config.shared())
            if publish and synced.merge(stored, synced.changes_in(self._config.shared())) != stored:
                self._publish()
            self._failure = ""
        except Exception as error:  # noqa: BLE001 - the thread must go on
            if str(error) != self._failure:
                log.warning("could not follow the cluster's settings", extra={"error": str(error)})
            self._failure = str(error)

    def _read(self) -> synced.Changes:
        try:
            secret = self._local.request("get", "", "v1", "secrets", NAMESPACE, SECRET, query={"resourceVersion": "0"})
        except NotFound:
            return {}
        return synced.decode(secret_value(secret, CHANGES_KEY))

    def _publish(self) -> None:
        page = self._local.request("list", "", "v1", "nodes", query={"limit": "1"})
        nodes = len(page["items"]) + page["metadata"].get("remainingItemCount", 0)

        def change(data: dict[str, str]) -> dict[str, str]:
            merged = synced.merge(synced.decode(data.get(CHANGES_KEY, "")), synced.changes_in(self._config.shared()))
            return data | {CHANGES_KEY: synced.encode(merged), NODE_COUNT_KEY: str(nodes)}

        update_secret(self._local, SECRET, change)


class AgentSettingsFollower:
    """Saves the synced settings, and restarts the agent if a change affects it. Labels the Node with the fingerprint
    of the settings in effect."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._secret: Mapping[str, Any] | None = None
        self._changed = Latch()

    def on_secret(self, secret: Mapping[str, Any]) -> None:
        self._secret = secret
        self._changed.set()

    async def follow_settings(self, companion: Companion) -> None:
        while True:
            config = self._config
            if stored := synced.decode(secret_value(self._secret, CHANGES_KEY)):
                config = await asyncio.to_thread(_adopt, config, stored)
            if synced.agent_values(config) != synced.agent_values(self._config):
                nodes = secret_value(self._secret, NODE_COUNT_KEY)
                await asyncio.sleep(random.uniform(0, int(nodes) / RESTARTS_PER_SECOND) if nodes.isdecimal() else 0)
                log.warning("the cluster's settings have changed: restarting the agent")
                signal.raise_signal(signal.SIGTERM)
                await asyncio.Event().wait()
            self._config, label = config, synced.fingerprint(config) or None
            if (companion.node()["metadata"].get("labels") or {}).get(synced.LABEL) != label:
                await companion.client.patch(NODES, config.node_name, {"metadata": {"labels": {synced.LABEL: label}}})
            report_healthy()
            await self._changed.wait(RECHECK_SECONDS)
