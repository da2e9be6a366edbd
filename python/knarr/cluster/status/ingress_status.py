"""The built-in ingress in `knarr status`."""

from __future__ import annotations

from typing import Any, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Client
from knarr.cluster.api.admin_client import SECONDS_MAX, send_to_master
from knarr.cluster.config import Config
from knarr.cluster.ingress import health
from knarr.cluster.refusal import Refusal
from knarr.kits.log_format import escape_unprintable

ADDRESSES_SHOWN_MAX: Final = 4


def status(config: Config) -> dict[str, Any]:
    """Empty if ingress is off."""

    async def read(client: Client) -> dict[str, Any]:
        settings = await health.load_settings(client)
        return await health.inspect(client, settings) if settings.enabled else {}

    try:
        return send_to_master(config, read, seconds=SECONDS_MAX)
    except (ApiError, Refusal) as error:
        hint = getattr(error, "hint", "") or "try again"
        return {"problem": f"cannot read the state of ingress: {error.message}", "hint": hint}


def lines(found: dict[str, Any]) -> list[str]:
    if "addresses" not in found:
        return []
    addresses, ready = found["addresses"], found["readyNodes"]
    shown = ", ".join(addresses[:ADDRESSES_SHOWN_MAX]) + ", ..." * (len(addresses) > ADDRESSES_SHOWN_MAX)
    where = f"ports 80 and 443 at {shown}" if shown else "no address"
    warnings = (f"warning     {escape_unprintable(each)}" for each in found["warnings"])
    return [f"ingress     {where} (Traefik is ready on {ready} node{'s' * (ready != 1)})", *warnings]


def problem(found: dict[str, Any]) -> Refusal | None:
    return Refusal(found["problem"], found["hint"]) if found.get("problem") else None
