"""The NoExecute taints of allocated devices, and how long the devices' claims tolerate these taints."""

from collections.abc import Iterator
from typing import Annotated, Final

from knarr.client.protocol import Object
from knarr.controllers.devices._rows import RESULTS, Pod, ReservedClaim
from knarr.controllers.runtime.cached import core_lens
from knarr.controllers.runtime.declare import ObjectRow, Views
from knarr.kits.text.timestamps import time_or_none

NO_EXECUTE: Final = "NoExecute"
POOL: Final = "spec.pool.name"
RULE_EFFECT: Final = "spec.taint.effect"
SLICE_EFFECT: Final = "spec.devices[max].taints[effect=NoExecute].effect"  # Set if any device has such a taint.


class Claim(ReservedClaim):
    results: Annotated[list[Object] | None, RESULTS]


class Slice(ObjectRow):
    driver: Annotated[str, "spec.driver"]
    pool: Annotated[str, POOL]
    pool_generation: Annotated[int | None, "spec.pool.generation"]
    # Nodes with equal devices share this value in the view.
    devices: Annotated[list[Object] | None, "spec.devices{name,taints}"]


class Rule(ObjectRow):
    generation: Annotated[int | None, "metadata.generation"]
    selector: Annotated[Object | None, "spec.deviceSelector"]
    taint: Annotated[Object, "spec.taint"]
    conditions: Annotated[list[Object] | None, "status.conditions"]

    def selects(self, device: Object) -> bool:
        """Whether the rule selects a device, given by `driver`, `pool` and `device`.

        An empty selector matches all devices, and a missing selector matches none.
        """
        return self.selector is not None and self.selector.items() <= device.items()


def has_evicting_taints(views: Views) -> bool:
    return bool(views[Slice].field_values(SLICE_EFFECT)) or NO_EXECUTE in views[Rule].field_values(RULE_EFFECT)


def published_devices(views: Views, pool: str) -> Iterator[Object]:
    """The devices in the pools named `pool`. Only the newest generation of each driver's pool counts."""
    slices = views[Slice].with_field(POOL, pool)
    slices.sort(key=lambda each: each.pool_generation or 0)
    newest = {each.driver: each.pool_generation for each in slices}
    for each in slices:
        if each.pool_generation == newest[each.driver]:
            for device in each.devices or ():
                yield {"driver": each.driver, "pool": pool, "device": device["name"], "taints": device.get("taints")}


def claims_of_rule(views: Views, rule: Rule) -> list[Claim]:
    """The claims that have a device which the rule selects."""
    if rule.selector is None:
        return []
    member = next((each for each in ("pool", "device", "driver") if each in rule.selector), None)
    lens = core_lens(views, Claim)
    claims = lens.with_item(RESULTS, member, rule.selector[member]) if member else lens.all()
    return [claim for claim in claims if any(map(rule.selects, claim.results or ()))]


def is_evictable(pod: Pod, claim: Claim) -> bool:
    return bool(pod.node) and pod.is_active and pod.uid in claim.pods and pod.uses(claim)


def evicting_taints(views: Views, result: Object) -> Iterator[tuple[Object, Rule | None]]:
    """The NoExecute taints of an allocated device, each with its rule. A slice's taints have no rule."""
    for taint in _taints_of_pool(views, result["pool"]).get((result["driver"], result["device"]), ()):
        if taint["effect"] == NO_EXECUTE:
            yield taint, None
    rules = _evicting_rules(views)
    for rule in (*rules.get(None, ()), *rules.get(result["pool"], ())):
        if rule.selects(result):
            yield rule.taint, rule


def _taints_of_pool(views: Views, pool: str) -> dict[tuple[str, str], list[Object]]:
    """The taints by driver and device."""
    cache: dict[str, dict[tuple[str, str], list[Object]]] = core_lens(views, Slice).cache()
    if pool not in cache:
        devices = published_devices(views, pool)
        cache[pool] = {(each["driver"], each["device"]): each["taints"] for each in devices if each["taints"]}
    return cache[pool]


def _evicting_rules(views: Views) -> dict[str | None, list[Rule]]:
    """The NoExecute rules by the pool that they select."""
    cache: dict[str | None, list[Rule]] = core_lens(views, Rule).cache()
    if not cache:
        for rule in views[Rule].with_field(RULE_EFFECT, NO_EXECUTE):
            cache.setdefault((rule.selector or {}).get("pool"), []).append(rule)
    return cache


def tolerated_until(result: Object, taint: Object) -> float | None:
    """The POSIX time at which a NoExecute taint evicts the users of an allocated device, or None for never."""
    limits = [each.get("tolerationSeconds") for each in result.get("tolerations") or () if _tolerates(each, taint)]
    added = time_or_none(taint.get("timeAdded"))
    if None in limits or added is None:
        return None
    return added.timestamp() + max(0.0, float(min(limits, default=0)))


def _tolerates(toleration: Object, taint: Object) -> bool:
    """Whether a toleration prevents the eviction for a taint.

    As in Kubernetes, a toleration without an effect allows the allocation, but does not prevent the eviction.
    """
    if toleration.get("effect") != NO_EXECUTE or toleration.get("key", "") not in ("", taint["key"]):
        return False
    return bool(toleration.get("operator") == "Exists" or toleration.get("value", "") == taint.get("value", ""))
