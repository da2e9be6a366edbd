"""The checks that a server's start sets, on a stand-in for the gateway."""

import logging
import threading

from knarr.apiserver import health


class Gateway:
    def __init__(self):
        self.checks = {}

    def set_live(self, name, passed):
        self.checks[name] = passed

    set_ready = set_live


def test_a_hook_fails_until_its_step_is_done():
    gateway = Gateway()
    checks = health.HealthChecks(gateway)
    checks.start()
    checks.stop()
    checks.done("definitions")
    assert gateway.checks["poststarthook/crd-informer-synced"]
    assert "poststarthook/storage-readiness" in gateway.checks
    assert not gateway.checks["poststarthook/bootstrap-controller"] and not gateway.checks["informer-sync"]
    for step in health.HOOKS:
        checks.done(step)
    assert all(gateway.checks.values())


def test_the_check_log_fails_while_a_write_is_blocked(monkeypatch):
    gateway, handler = Gateway(), logging.StreamHandler()
    checks = health.HealthChecks(gateway)
    monkeypatch.setattr(logging.getLogger(), "handlers", [handler])
    monkeypatch.setattr(health, "LOG_BLOCKED_SECONDS_MAX", 0.01)
    with handler.lock:
        checker = threading.Thread(target=checks.check_log)
        checker.start()
        checker.join()
    assert gateway.checks == {"log": False}
    checks.check_log()
    assert gateway.checks == {"log": True}
