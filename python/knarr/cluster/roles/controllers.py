"""`knarr controllers`: the controllers, against this machine's server or any other."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from knarr.cluster.api import group_record
from knarr.cluster.config import Config
from knarr.cluster.pki import rotation_state
from knarr.cluster.refusal import Refusal
from knarr.cluster.roles import admin_tasks, key_followers, settings_followers
from knarr.cluster.settings import synced
from knarr.cluster.supervision import notify
from knarr.controllers.runtime import RunConfig, run
from knarr.controllers.runtime.main import run_until_outdated
from knarr.kits.system.memory import release_memory
from knarr.kits.ticks import until_tick
lazy from knarr.client.kubeconfig import ConfigError  # loads HTTP and TLS
lazy from knarr.controllers.runtime.lease import LostLease


def run_for_cluster(config: Config) -> None:
    """Run the controllers next to this machine's server until SIGTERM. New keys or settings restart them."""

    def configure() -> tuple[RunConfig, Coroutine[Any, Any, None]]:
        nonlocal config
        # Read the rotation's serial first, so that the key files read afterwards are at least as new.
        serial = key_followers.loaded_serial(config, "server")
        config = settings_followers.with_changes(config, synced.read_copy(config.paths))
        return _run_config(config, serial), admin_tasks.run_until(config, lambda: _await_change(config, serial))

    run_until_outdated(configure)


def _run_config(config: Config, serial: int) -> RunConfig:
    def ready() -> None:
        notify.report_ready()
        key_followers.mark_loaded(config, "controllers", serial)
        release_memory()

    paths = config.paths
    rotation = rotation_state.read_local(paths.pki)
    record = group_record.read(config)
    return RunConfig(
        kubeconfig=str(paths.kubeconfig("controllers")),
        root_ca=str(paths.pki / "ca.crt"),
        beside_server=True,
        on_ready=ready,
        metrics_socket=paths.controllers_metrics,
        settings={
            "host": config,
            "signing_key": (paths.pki / "ca.key").read_text(),
            "server_url": config.external_url,
            "old_token_keys": rotation.old_token_keys if rotation else [],
            "restored_group": record.group.id if record and record.group.recoveries else "",
            # On etcd, the controllers must always assume that the store was restored, because etcd's own tools can
            # restore it without leaving a record.
            "is_on_etcd": bool(config.store),
        },
    )


def run_for_kubeconfig(kubeconfig: str, root_ca: str | None) -> None:
    """Run against the cluster in a kubeconfig. A Lease selects one of several instances."""
    try:
        run(RunConfig(kubeconfig=kubeconfig, root_ca=root_ca, leader_elect=True, on_ready=notify.report_ready))
    except ConfigError as error:
        raise Refusal(str(error), "name another file with --kubeconfig") from None
    except LostLease as error:
        raise Refusal(f"the Lease {error}", "start it again to wait for the Lease") from None


async def _await_change(config: Config, serial: int) -> None:
    """Wait until this master's server loads a rotation state with another serial, or the synced settings change."""
    while key_followers.loaded_serial(config, "server") == serial:
        changes = synced.read_copy(config.paths)
        if changes and settings_followers.with_changes(config, changes) != config:
            return
        await asyncio.sleep(until_tick(key_followers.POLL_SECONDS))
