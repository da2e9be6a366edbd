"""`knarr upgrade finish`. It can be repeated after an interruption."""

from __future__ import annotations

from typing import Final

from knarr.client.errors import NotFound
from knarr.cluster.api.admin_client import call, require_master, translate_api_errors
from knarr.cluster.config import Config
from knarr.cluster.ingress import install
from knarr.cluster.refusal import Refusal
from knarr.cluster.status import ingress_status
from knarr.cluster.waiting import Say

_TRAEFIK_SECONDS_MAX: Final = 300


def finish(config: Config, say: Say) -> None:
    """Raises Refusal."""
    require_master(config)
    _raise_level(config, say)
    _update_traefik(config, say)


def _raise_level(config: Config, say: Say) -> None:
    hint = "upgrade and start every master, and try again; `knarr host remove` removes one that is lost"
    with translate_api_errors("cannot finish the upgrade", hint):
        try:
            levels = call(config, "POST", "/knarr/v1/upgrade/finish", {})
        except NotFound:
            raise Refusal("this master still runs the previous release", "restart knarr on it") from None
    if levels["level"] == levels["previousLevel"]:
        say(f"the feature level is already {levels['level']}, and nothing is held back")
    else:
        say(f"the feature level has risen from {levels['previousLevel']} to {levels['level']}")


def _update_traefik(config: Config, say: Say) -> None:
    with translate_api_errors("cannot read the state of ingress"):
        outdated = ingress_status.status(config).get("outdated")
    if outdated is None:
        return
    if outdated["isPinned"]:
        say(f"warning: {outdated['message']}; {outdated['hint']}")
        return
    say(f"{outdated['message']}: updating it")
    install.enable(config, {}, None, say)
    ingress_status.wait_until_serving(config, _TRAEFIK_SECONDS_MAX, say)
    say("Traefik is up to date")
