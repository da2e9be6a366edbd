"""The built-in ingress in `knarr status`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Client
from knarr.cluster.api.admin_client import SECONDS_MAX, send_to_master
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say, wait_until
from knarr.conventions.faults import FaultType, Finding
from knarr.ingress import health
from knarr.kits.deadline import Deadline
from knarr.network.family import FAMILIES
from knarr.status import address_status
from knarr.status.findings import CLUSTER, from_refusal

if TYPE_CHECKING:
    from knarr.ingress.documents import IngressStatus

ADDRESSES_SHOWN_MAX: Final = 4  # the most addresses shown per family
INGRESS_DOWN: Final = FaultType("IngressDown")
# `why` tells whether Traefik's pods and their nodes are failing, or only starting.
INGRESS_NOT_READY: Final = FaultType("IngressNotReady", "progressing")
INGRESS_OUTDATED: Final = FaultType("IngressOutdated")
INGRESS_WARNING: Final = FaultType("IngressWarning", "warning")


def status(config: Config) -> IngressStatus:
    """The status of ingress; empty if ingress is off. Raises ApiError, Refusal."""

    async def inspect(client: Client) -> IngressStatus:
        settings = await health.load_settings(client)
        return await health.inspect(client, settings) if settings.enabled else await health.inspect_leftovers(client)

    return send_to_master(config, inspect, seconds=SECONDS_MAX)


def wait_until_serving(config: Config, seconds: float, say: Say) -> IngressStatus:
    """Wait for Traefik, and for a holder of its virtual address. Returns the status. Raises Refusal."""
    ingress: IngressStatus = {}
    cause: Refusal | None = None

    def pending() -> str:
        nonlocal ingress, cause
        try:
            ingress = status(config)
            cause = problem(ingress) or _address_problem(config, ingress.get("addresses", []))
        except (ApiError, Refusal) as error:
            cause = Refusal(f"cannot read the state of ingress: {error.message}", "try again")
        else:
            if not ingress:
                raise Refusal("ingress has been disabled meanwhile", "run the command again")
        return cause.message if cause else ""

    try:
        wait_until("ingress", pending, Deadline(seconds), "", say)
    except Refusal as refusal:
        if cause and not refusal.hint:
            refusal.hint = f"it stays enabled; {cause.hint}"
        raise
    return ingress


def _address_problem(config: Config, addresses: list[str]) -> Refusal | None:
    entries = [each for each in address_status.status(config, is_ready=True) if each["address"] in addresses]
    if waiting := [each["waiting"] for each in entries if "waiting" in each]:
        return Refusal(waiting[0], "check --node-selector and load-balancer-pool")
    return next((Refusal(each.message, each.hint) for each in address_status.faults(entries)), None)


def lines(ingress: IngressStatus) -> list[str]:
    if "addresses" not in ingress:
        return []
    addresses = ingress["addresses"]
    ready = ingress["readyNodes"]
    first = [each for family in FAMILIES for each in family.select(addresses)[:ADDRESSES_SHOWN_MAX]]
    shown = ", ".join(first)
    if len(addresses) > len(first):
        shown += ", ..."
    where = f"ports 80 and 443 at {shown}" if shown else "no address"
    texts = [*ingress["warnings"], *ingress["routeFaults"]]
    if outdated := ingress.get("outdated"):
        texts.append(f"{outdated['message']}; {outdated['hint']}")
    warnings = (f"warning     {each}" for each in texts)
    return [f"ingress     {where} (Traefik is ready on {ready} node{'' if ready == 1 else 's'})", *warnings]


def problem(ingress: IngressStatus) -> Refusal | None:
    return Refusal(ingress["problem"], ingress["hint"]) if ingress.get("problem") else None


def faults(ingress: IngressStatus) -> Iterator[Finding]:
    """The faults of ingress. `knarr why` reports the faults of routes."""
    fault = INGRESS_NOT_READY if ingress.get("waitsForPods") else INGRESS_DOWN
    yield from from_refusal(fault, CLUSTER, problem(ingress))
    for text in ingress.get("warnings", ()):
        yield INGRESS_WARNING.finding(CLUSTER, text)


def outdated_faults(ingress: IngressStatus, is_upgrade_held: bool) -> Iterator[Finding]:
    """The fault of an outdated Traefik.

    The fault is only a warning if the user has pinned the image, or while knarr's upgrade can still be rolled back.
    """
    if outdated := ingress.get("outdated"):
        fault = INGRESS_WARNING if outdated["isPinned"] or is_upgrade_held else INGRESS_OUTDATED
        yield fault.finding(CLUSTER, outdated["message"], outdated["hint"])
