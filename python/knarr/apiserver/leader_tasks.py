"""The tasks that only the leader of the store's Raft group does.

The leader creates and repairs the bootstrap objects, and type-checks new policies. It also sets the endpoints of
Service default/kubernetes to the masters that can serve. Its writes are refused once another master leads.
"""

import ipaddress
import logging
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from knarr import _core
from knarr.apiserver import bootstrap
from knarr.apiserver.bootstrap.ipv6 import ensure_ranges
from knarr.apiserver.bootstrap.objects import create_service_range, ensure_bare, kept_objects, publish_client_ca
from knarr.apiserver.bootstrap.repair import Create, Repairer
from knarr.apiserver.local import Local, fenced_client
from knarr.apiserver.membership import api_addresses, state_if_alone
from knarr.apiserver.options import Options
from knarr.apiserver.policies import TypeChecker
from knarr.apiserver.quota import SharedQuota
from knarr.apiserver.registry import Registry
from knarr.errors import StatusError
from knarr.kits.system.presence import exists
from knarr.kits.ticks import until_tick

log = logging.getLogger("knarr.apiserver")

_POLL_SECONDS: Final = 1.0  # A master that cannot serve is removed from the endpoints within 5 seconds.
_REPAIR_SECONDS: Final = 10.0  # How often deleted objects and changed endpoints are restored.
_API_SERVICE: Final = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": {"namespace": "default", "name": "kubernetes"},
}


class LeaderTasks:
    """The thread that waits until this master leads, and then does the leader's tasks."""

    def __init__(self, store: _core.Store, registry: Registry, quota: SharedQuota) -> None:
        self._registry = registry
        self._store = store
        self._quota = quota
        self.settings: Mapping[str, Any] = {}
        self._applied_settings: Mapping[str, Any] = self.settings
        self._term = 0
        self._published: list[str] = []
        self._published_at = 0.0
        # The writes that have not yet succeeded in this term, each with its last error.
        self._pending: dict[Callable[[Local, Options], None], str] = {}
        self._repairer: Repairer | None = None  # Reset when the term or the settings change.
        self._checked_at = time.monotonic()  # No repair check is needed right after the start.
        self._ipv6_obstacle = ""
        self._type_checker = TypeChecker(registry)
        self._stopped = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self, options: Options) -> None:
        """Start the background thread that runs the leader's tasks until `stop`."""
        self._thread = threading.Thread(target=self._run, args=(options,), name="knarr-leading")
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread. The caller must stop the gateway first, because the thread blocks in a gateway call."""
        self._stopped.set()
        if self._thread is not None:
            self._thread.join()

    def reconcile(self, options: Options, seconds: float) -> None:
        """Wait up to `seconds` for a new term, then do the leader's tasks. Raises StatusError for a rejected write."""
        term = self._registry.gateway.leads(self._term, seconds)
        if not term:
            self._term = term
            return
        local = fenced_client(self._registry.local, term)
        if term != self._term:
            self._pending = {self._ensure_objects: "", self._publish_client_ca: ""}
            self._published = []
            self._repairer = None
            self._term = term
        if self.settings is not self._applied_settings:
            self._applied_settings = self.settings
            self._pending.setdefault(self._ensure_objects, "")
            self._repairer = None
        self._write_pending(local, options)
        self._repair(local, options)
        masters = self._serving_masters(options)
        # The member list must include masters that are down. etcd lists only live masters, so publish no list on etcd.
        members = [] if options.etcd else api_addresses(self._store.members()[1])
        if [*masters, *members] != self._published or time.monotonic() - self._published_at > _REPAIR_SECONDS:
            bootstrap.publish(local, masters, options.port, members)
            self._published = [*masters, *members]
            self._published_at = time.monotonic()
        self._type_checker.reconcile(local)

    def _write_pending(self, local: Local, options: Options) -> None:
        """Try the pending writes. If an admission policy or webhook rejects one, log it and retry later: the server
        must keep serving, so that the policy can be corrected."""
        for write, last_error in list(self._pending.items()):
            try:
                write(local, options)
                del self._pending[write]
            except StatusError as error:
                if local.get(_API_SERVICE) is None:
                    raise
                self._pending[write] = str(error)
                if str(error) != last_error:
                    log.warning("could not write a bootstrap object", extra={"error": str(error)})

    def _repair(self, local: Local, options: Options) -> None:
        if not self._is_check_due():
            return
        self._checked_at = time.monotonic()
        if self._repairer is None:
            services, disabled = ipaddress.ip_network(options.service_cidr), self.settings.get("disable", ())
            creators: dict[str, Create] = {
                "configmaps": lambda client, _: self._publish_client_ca(client, options),
                "servicecidrs": create_service_range,
            }
            objects = kept_objects(services, options.port, disabled, options.bare)
            self._repairer = Repairer(self._registry.machinery, local, objects, creators)
        self._repairer.check()
        self._ensure_ipv6(local, options)

    def _is_check_due(self) -> bool:
        is_urgent = self._repairer is not None and self._repairer.is_urgent
        return time.monotonic() - self._checked_at > (_POLL_SECONDS if is_urgent else _REPAIR_SECONDS)

    def _ensure_objects(self, local: Local, options: Options) -> None:
        services = ipaddress.ip_network(options.service_cidr)
        if options.bare:
            ensure_bare(local, services, options.port)
        else:
            bootstrap.ensure(local, services, options.port, disabled=self.settings.get("disable", ()))
        self._ensure_ipv6(local, options)

    def _ensure_ipv6(self, local: Local, options: Options) -> None:
        """Store the IPv6 ranges. A failure must not hold up the other tasks. The next check tries again."""
        if options.ipv6 is None:
            return
        try:
            obstacle = ensure_ranges(local, options.ipv6)
        except StatusError as error:
            obstacle = str(error)
        if obstacle and obstacle != self._ipv6_obstacle:
            log.warning("the configured IPv6 ranges are not in effect", extra={"reason": obstacle})
        self._ipv6_obstacle = obstacle

    def _publish_client_ca(self, local: Local, options: Options) -> None:
        authority, front_proxy = (Path(options.pki_dir, name) for name in ("ca.crt", "front-proxy-ca.crt"))
        publish_client_ca(local, authority.read_text(), front_proxy.read_text() if exists(front_proxy) else "")

    def _serving_masters(self, options: Options) -> list[str]:
        """The addresses that can currently serve the API, as far as the leader knows."""
        _, members = self._store.members()
        hosts = {each["address"].rpartition(":")[0].strip("[]") for each in members if each["voter"] and each["heard"]}
        return sorted({options.address, *hosts} - {""})

    def _wait_for_work(self, state: object) -> None:
        """On a single master, wait until the store or the settings change, or a repair or retry is due."""
        while not self._stopped.wait(until_tick(_POLL_SECONDS)):
            is_due = self._pending or self._is_check_due() or time.monotonic() - self._published_at > _REPAIR_SECONDS
            if is_due or self.settings is not self._applied_settings or state_if_alone(self._store) != state:
                return

    def _run(self, options: Options) -> None:
        while not self._stopped.is_set():
            try:
                state = state_if_alone(self._store)
                self._quota.reconcile(options.quota)  # Followers do this too.
                self.reconcile(options, 0 if state else _POLL_SECONDS)
                if state:
                    self._wait_for_work(state)
            except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception; the thread must go on
                log.warning("a task of the leader failed", extra={"error": str(error)})
                self._stopped.wait(_POLL_SECONDS)
