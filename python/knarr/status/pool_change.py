"""Reports which Services have lost their address after a restart with a changed `load-balancer-pool`."""

from collections.abc import Collection, Iterable

from knarr.client.errors import ApiError
from knarr.client.resources import SERVICES
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.kits.objects import Object
from knarr.network.family import FAMILIES
from knarr.network.virtual.pool import former_addresses, parse_assignment, parse_pool
from knarr.status.conflicts import format_some_names
from knarr.status.reads import list_all


def report(config: Config, former_pool: tuple[str, ...], say: Say) -> None:
    try:
        services = list_all(config, SERVICES.path(), fieldSelector="spec.type=LoadBalancer")
    except (ApiError, Refusal) as error:
        say(f"warning: cannot tell whether Services lose their address with the new pool: {error.message}")
        return
    if lost := lost_addresses(services, parse_pool(former_pool), parse_pool(config.load_balancer_pool)):
        count = "1 Service loses its address" if len(lost) == 1 else f"{len(lost)} Services lose their address"
        undo = f"run `knarr down`, then `knarr up --load-balancer-pool {','.join(former_pool)}`"
        say(f"warning: with the new --load-balancer-pool, {count}: {format_some_names(lost)}\n  to undo that, {undo}")


def lost_addresses(services: Iterable[Object], before: Collection[str], after: Collection[str]) -> list[str]:
    """The Services whose address is in the pool `before`, but not in the pool `after`.

    The controller may already have given a Service a new address, so former addresses count too.
    """
    lost = []
    for service in services:
        former = former_addresses(service.get("status", {}).get("conditions"))
        addresses = []
        for family in FAMILIES:
            address = parse_assignment(service, family)[0]
            addresses.append(address if address in before else next(iter(family.select(former)), ""))
        if gone := [each for each in addresses if each in before and each not in after]:
            lost.append(f"{service['metadata']['namespace']}/{service['metadata']['name']} ({', '.join(gone)})")
    return lost
