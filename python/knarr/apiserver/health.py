"""The named checks of /healthz, /livez and /readyz, besides the gateway's own `ping` and `etcd`.

Monitoring and scripts select checks by kube-apiserver's names. So each post-start hook of kube-apiserver has a check
here. Each check belongs to the step of knarr's startup that does the hook's job, and fails until that step is done.

Source: kube-apiserver, staging/src/k8s.io/apiserver/pkg/server/hooks.go and healthz/healthz.go.
"""

import logging
import threading
from typing import Final, Literal

from knarr import _core

Step = Literal["kinds", "aggregator", "leading", "definitions"]

HOOKS: Final[dict[Step, tuple[str, ...]]] = {
    # Compiling the kinds also sets up their admission plugins, so the admission hook belongs to this step. The repair
    # hooks have nothing to do, because a Service's addresses are allocated in the transaction that stores the Service.
    "kinds": (
        "poststarthook/start-apiserver-admission-initializer",
        "poststarthook/generic-apiserver-start-informers",
        "poststarthook/storage-readiness",
        "poststarthook/start-service-ip-repair-controllers",
    ),
    "aggregator": (
        "poststarthook/start-kube-aggregator-informers",
        "poststarthook/apiservice-registration-controller",
        "poststarthook/apiservice-status-local-available-controller",
        "poststarthook/apiservice-status-remote-available-controller",
        "poststarthook/apiservice-openapi-controller",
        "poststarthook/kube-apiserver-autoregistration",
        "autoregister-completion",
    ),
    "leading": (
        "poststarthook/bootstrap-controller",
        "poststarthook/rbac/bootstrap-roles",
        "poststarthook/start-system-namespaces-controller",
        "poststarthook/scheduling/bootstrap-system-priority-classes",
        "poststarthook/start-cluster-authentication-info-controller",
    ),
    "definitions": (
        "poststarthook/start-apiextensions-informers",
        "poststarthook/start-apiextensions-controllers",
        "poststarthook/crd-informer-synced",
    ),
}
LOG_PERIOD_SECONDS = 60.0
LOG_BLOCKED_SECONDS_MAX = 120.0


class HealthChecks:
    """Reports the start-up steps as health checks, and periodically checks that logging is not blocked."""

    def __init__(self, gateway: _core.Gateway) -> None:
        self._gateway = gateway
        self._pending = set(HOOKS)
        self._ended = threading.Event()
        # Use a daemon thread, because it may be waiting for the blocked log when the process exits.
        self._thread = threading.Thread(target=self._run, name="knarr-health", daemon=True)

    def start(self) -> None:
        """Register the checks. Call this before the first step."""
        self.check_log()
        for names in HOOKS.values():
            for name in names:
                self._gateway.set_live(name, False)
        self._gateway.set_ready("informer-sync", False)
        self._thread.start()

    def stop(self) -> None:
        self._ended.set()

    def done(self, step: Step) -> None:
        """Mark a step as done, so that its checks pass."""
        for name in HOOKS[step]:
            self._gateway.set_live(name, True)
        self._pending.discard(step)
        # The gateway's caches read the local store, so they are in sync once all steps are done.
        self._gateway.set_ready("informer-sync", not self._pending)

    def check_log(self) -> None:
        """Update the check `log`, which fails once a write to the log has been blocked for two minutes."""
        self._gateway.set_live("log", all(map(_is_handler_unblocked, logging.getLogger().handlers)))

    def _run(self) -> None:
        while not self._ended.wait(LOG_PERIOD_SECONDS):
            self.check_log()


def _is_handler_unblocked(handler: logging.Handler) -> bool:
    """Whether a log handler releases its lock in time. A handler holds the lock while writing."""
    if handler.lock is None:
        return True
    if not handler.lock.acquire(timeout=LOG_BLOCKED_SECONDS_MAX):
        return False
    handler.lock.release()
    return True
