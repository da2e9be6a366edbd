"""Goal: a tenant over its share waits, with some settings only while others compete. Method: clocks that the test
sets."""

from types import SimpleNamespace

import pytest
from knarr.kits.cpu_share import BURST_CPU_SECONDS, CONTENTION_SECONDS, DELAY_SECONDS_MAX, CpuShare, TenantRate


@pytest.fixture
def clocks(monkeypatch):
    clocks = SimpleNamespace(now=0.0, cpu=0.0)
    monkeypatch.setattr("knarr.kits.cpu_share.time", SimpleNamespace(thread_time=lambda: clocks.cpu))
    return clocks


def test_a_busy_tenant_waits_only_while_another_is_active(clocks):
    share = CpuShare(0.5, lambda: clocks.now)

    def delay_after(tenant, seconds):
        share.record_request(tenant)
        with share.charging(tenant):
            clocks.cpu += seconds
        return share.delay(tenant)

    assert delay_after("busy", BURST_CPU_SECONDS + 1) == 0
    assert delay_after("other", 0.5) == 0 and share.delay("busy") == 2
    assert delay_after("busy", 1000) == DELAY_SECONDS_MAX
    clocks.now += CONTENTION_SECONDS
    assert delay_after("busy", 1000) == 0


def test_long_work_does_not_hide_the_tenants_that_it_has_blocked(clocks):
    rate = TenantRate(1.0, 0.0, lambda: clocks.now, only_if_contended=True)
    rate.record_request("other")
    with rate.charging("busy"):
        clocks.now += 3 * CONTENTION_SECONDS
        clocks.cpu += 3 * CONTENTION_SECONDS
    assert rate.delay("busy") == 3 * CONTENTION_SECONDS


def test_debts_add_up_and_idle_time_earns_no_more_than_the_burst(clocks):
    rate = TenantRate(0.5, 1.0, lambda: clocks.now)
    rate.charge(2.0, "a")
    rate.charge(1.0, "a")
    rate.charge(1.0, "b")
    assert (rate.delay("a"), rate.delay("b"), rate.delay("new")) == (4, 0, 0)
    clocks.now += 1000
    rate.charge(2.0, "a")
    assert rate.delay("a") == 2


def test_a_tenant_without_debt_is_forgotten(clocks):
    rate = TenantRate(1.0, 0.0, lambda: clocks.now)
    rate.charge(1.0, "repaid")
    rate.charge(9.0, "in debt")
    clocks.now += 2
    rate.charge(1.0, "new")
    assert rate._debts.keys() == {"in debt", "new"}
