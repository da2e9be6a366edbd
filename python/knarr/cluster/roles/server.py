"""`knarr server`: the API server with its store and scheduler."""

import logging
import os
import signal
import threading
import time
from typing import Any

from knarr.apiserver import ApiServer, Options
from knarr.apiserver.history.options import HistoryOptions
from knarr.apiserver.membership import state_if_alone
from knarr.apiserver.options import HostHooks
from knarr.apiserver.quota import MasterQuota
from knarr.apiserver.slow_syncs import SYNC_WATCH
from knarr.cluster import store_guard
from knarr.cluster.api import group_record, masters
from knarr.cluster.backup.backup_timer import BackupTimer
from knarr.cluster.child import compute_in_child
from knarr.cluster.config import Config, write_private
from knarr.cluster.pki import raft_ca, rotation_state
from knarr.cluster.pki.prepare import prepare
from knarr.cluster.refusal import Refusal
from knarr.cluster.roles import key_followers, master_node, service_range, settings_followers
from knarr.cluster.roles.api_address import ApiAddress
from knarr.cluster.roles.group_watch import GroupWatch
from knarr.cluster.roles.ipv6_listener import Ipv6Listener
from knarr.cluster.roles.metrics import master_metrics
from knarr.cluster.roles.server_handover import ServerHandover
from knarr.cluster.roles.upgrade_countdown import UpgradeCountdown
from knarr.cluster.roles.verdict_runner import VerdictRunner
from knarr.cluster.settings import (
    admission,
    audit,
    authentication,
    dual_stack,
    log_config,
    security,
    store_quota,
    store_settings,
    token_issuer,
)
from knarr.cluster.supervision import log_level, notify
from knarr.cluster.supervision.processes import role_process
from knarr.conventions import node_leases
from knarr.errors import OpenError
from knarr.kits.system.memory import release_memory
from knarr.kits.system.presence import exists
from knarr.kits.text.quantity import quantity
from knarr.kits.ticks import until_tick
from knarr.settings import parsing
from knarr.settings.setting import visible_flags
lazy from knarr.status.delivery_status import current_state

# How often the certificate files are checked.
POLL_SECONDS = 10
# How often a starting server looks for its Node. The server should label the Node soon after the agent registers it.
REGISTRATION_POLL_SECONDS = 0.05
REGISTRATION_SECONDS_MAX = 60
log = logging.getLogger(__name__)


def run(config: Config) -> None:
    """Serve until SIGTERM or SIGINT. Raises Refusal if the server cannot start."""
    paths = config.paths
    if not config.master:
        raise Refusal(f"{paths.data_dir} contains a node, not a master", "start it with `knarr up`")
    running = role_process(config, "server")
    if running is not None and running.pid != os.getpid():
        raise Refusal(
            f"a server already runs on {paths.data_dir}", "check `knarr status`, or stop it with `knarr down`"
        )
    store_settings.check_etcd(config)
    store_guard.check(config)
    prepare(config)
    if not notify.is_supervised():  # Without a supervisor, this is the start of the host.
        paths.log_level.unlink(missing_ok=True)
    log_level.follow(config)
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda _number, _frame: stop.set())
    # The server calls the hooks only while it listens, and `watch` exists by then.
    hooks = HostHooks(
        metrics=lambda: master_metrics(config),
        is_rotating_keys=lambda: rotation_state.is_switching_keys(paths.pki),
        group=lambda: watch.group(),
        on_peer_group=lambda group: watch.on_peer_group(group),
        set_log_level=lambda level: log_level.override(config, level),
        compute=lambda work: compute_in_child(work, "the built-in kinds could not be loaded"),
        verdict=VerdictRunner(config),
        notifier_state=lambda: notifier_state(config),
        restrict_login=authentication.with_reserved_names,
        pod_ranges=lambda system: service_range.pod_ranges(config, system),
    )
    options = server_options(config, hooks)
    try:
        server = ApiServer.open(options)
    except OpenError as error:
        is_unusable = getattr(error.__cause__, "unusable", False)
        raise Refusal(str(error), store_guard.repair_hint(config) if is_unusable else error.hint) from None
    if config.store:
        write_private(config.paths.external, b"")
    keys = key_followers.ServerKeyFollower(config, server.local, lambda: server.reload_certificates(options))
    settings = settings_followers.ServerSettingsFollower(config, server.local, server.apply_settings)
    backups = BackupTimer(config, lambda text: server.gateway.set_metrics("backups", text))
    watch: GroupWatch = GroupWatch(config, server.store, server.gateway, stop)
    countdown = UpgradeCountdown(server.store, server.local, config.node_name, watch.installation)
    api_address = ApiAddress(config, server)
    ipv6_listener = Ipv6Listener(config, server)
    try:
        watch.start()
        keys.catch_up()
        settings.exchange(publish=False)
        is_range_confirmed = service_range.confirm_service_cidr(server.local, config)
        announce_lease_interval(server, config)
        server.start(options)
        keys.start(stop, lambda: state_if_alone(server.store))
        api_address.start()
        ipv6_listener.follow()
        settings.start(stop, lambda: state_if_alone(server.store))
        countdown.advance(time.monotonic())
        supervised = notify.is_supervised()
        if supervised:
            ServerHandover(server.store, server.gateway, paths.handover, stop).listen()
        notify.report_ready()
        backups.start()
        # Signal handlers still run during the waits below.
        loaded_mtimes = certificate_mtimes(config)
        if supervised:  # Without a supervisor, no agent will register.
            label_new_node(server, config, stop)
        while not stop.wait(until_tick(POLL_SECONDS)):
            is_range_confirmed = is_range_confirmed or service_range.confirm_service_cidr(server.local, config)
            master_node.reconcile(server.local, config)
            countdown.advance(time.monotonic())
            announce_lease_interval(server, config)
            api_address.follow()
            ipv6_listener.follow()
            SYNC_WATCH.sample(time.monotonic())
            release_memory()
            if (now := certificate_mtimes(config)) != loaded_mtimes and try_reload_certificates(server, options):
                loaded_mtimes = now
        watch.raise_if_refused()
        keys.raise_if_missed()
    except OpenError as error:
        raise Refusal(str(error), error.hint) from None
    finally:
        stop.set()
        api_address.stop()
        backups.stop()
        keys.join()
        settings.join()
        server.stop()
        watch.finish()


def announce_lease_interval(server: ApiServer, config: Config) -> None:
    try:
        nodes = server.store.count_nodes()
    except OSError:  # The store has stopped, so this master is not ready.
        return
    level = server.store.standing()["level"]
    seconds = node_leases.announced_interval(nodes, level, config.node_lease_interval, config.node_monitor_grace_period)
    server.gateway.announce(seconds, nodes)


def notifier_state(config: Config) -> bytes:
    return current_state(config)


def server_options(config: Config, hooks: HostHooks) -> Options:
    return Options(
        host_settings=config,
        store_dir=str(config.paths.store),
        pki_dir=str(config.paths.pki),
        address=config.node_ip,
        port=config.port,
        service_cidr=config.service_cidr,
        node_ports=config.node_ports,
        settings=config.shared(),
        pod_ranges=(config.cluster_cidr, config.node_prefix),
        ipv6=dual_stack.configured_ranges(config) if config.ipv6_cluster_cidr else None,
        member=None if config.store else member_options(config),
        etcd=store_settings.etcd_connection_settings(config) if config.store else None,
        shares=store_settings.settings_for_joining(config),
        logs=log_config.log_settings(config),
        audit=audit.options(config),
        security=security.shared_settings(config),
        security_fingerprints=security.fingerprints(security.shared_settings(config)),
        encrypt_new=not config.join,
        login=authentication.login_options(config, security.saved_file_contents(config)),
        admission=admission.plugin_settings(config, security.saved_file_contents(config)),
        checkpoint=store_guard.required_checkpoint(config),
        quota=MasterQuota(store_quota.quota_bytes(config), config.node_name, bool(config.store_quota)),
        issuers=token_issuer.issuers(config),
        audiences=token_issuer.audiences(config),
        host=hooks,
        flags=visible_flags(config),
        history=history_options(config),
    )


def history_options(config: Config) -> HistoryOptions:
    bytes_max = int(quantity(config.history_size))
    return HistoryOptions(str(config.paths.history), bytes_max, parsing.parse_history_age(config.history_keep))


def label_new_node(server: ApiServer, config: Config, stop: threading.Event) -> None:
    """Wait briefly for this master's Node, and label it. If the Node appears later, the periodic checks label it."""
    end = time.monotonic() + REGISTRATION_SECONDS_MAX
    while not master_node.reconcile(server.local, config) and time.monotonic() < end:
        if stop.wait(REGISTRATION_POLL_SECONDS):
            return


def member_options(config: Config) -> dict[str, Any]:
    """This master's membership in the group of masters."""
    paths = config.paths
    invitation = paths.invitation.read_bytes() if exists(paths.invitation) else None
    record = group_record.read(config)
    others = record.others(config.node_name) if record else {}
    return {
        "name": config.node_name,
        "address": config.member_address,
        "tls": raft_ca.tls_files(config),
        "invitation": invitation,
        "addresses": {name: masters.raft_address(address) for name, address in others.items()},
    }


def certificate_mtimes(config: Config) -> list[int]:
    names = "apiserver", "kubelet-client", "front-proxy-client"
    return [(config.paths.pki / f"{name}.crt").stat().st_mtime_ns for name in names]


def try_reload_certificates(server: ApiServer, options: Options) -> bool:
    """Load the current certificate files; returns False if a key that is being replaced does not match yet."""
    try:
        server.reload_certificates(options)
    except (OSError, ValueError) as error:
        log.warning("the renewed certificates could not be loaded", extra={"error": str(error)})
        return False
    return True
