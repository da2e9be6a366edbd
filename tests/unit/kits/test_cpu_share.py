"""Goal: a tenant over its share waits only while others compete. Method: clocks that the test sets."""

from __future__ import annotations

from knarr.kits.cpu_share import BURST_CPU_SECONDS, CONTENTION_SECONDS, DELAY_SECONDS_MAX, CpuShare


def test_a_busy_tenant_waits_only_while_another_is_active() -> None:
    now = cpu = 0.0
    share = CpuShare(0.5, lambda: now, lambda: cpu)

    def delay_after(tenant: str, seconds: float) -> float:
        nonlocal cpu
        share.record_request(tenant)
        with share.charging(tenant):
            cpu += seconds
        return share.delay(tenant)

    assert delay_after("busy", BURST_CPU_SECONDS + 1) == 0
    assert delay_after("other", 0.5) == 0 and share.delay("busy") == 2
    assert delay_after("busy", 1000) == DELAY_SECONDS_MAX
    now += CONTENTION_SECONDS
    assert delay_after("busy", 1000) == 0
