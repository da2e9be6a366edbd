"""The pods of the comparison. Each module has the cases of one area; `generated` mixes the areas at random."""

from functools import cache

from tests.peers.kubelet.cases import (
    environment,
    generated,
    interruptions,
    lifecycle,
    resources,
    restart_rules,
    security,
    volumes,
)
from tests.peers.kubelet.cases.base import Case


@cache
def all_cases() -> dict[str, Case]:
    areas = (lifecycle, interruptions, restart_rules, resources, volumes, environment, security, generated)
    cases = [case for area in areas for case in area.cases()]
    by_name = {case.name: case for case in cases}
    assert len(by_name) == len(cases), "two cases have the same name"
    return by_name
