"""knarr upgrade: finishes an upgrade."""

from typing import Final

import click

from knarr.cli import options
from knarr.client.errors import NotFound
from knarr.cluster.api.admin_client import call, require_master, translate_api_errors
from knarr.cluster.config import Config, load
from knarr.cluster.refusal import Refusal
from knarr.ingress import install
from knarr.kits.text.printing import echo
from knarr.status import ingress_status

_TRAEFIK_SECONDS_MAX: Final = 300


@click.group()
def command() -> None:
    """Finish an upgrade. `install.sh` installs the new release."""


@command.command()
@options.data_dir
def finish(data_dir: str | None) -> None:
    """Raise the feature level now, and update the built-in Traefik. Run it on a master, once all are upgraded.

    A release with a lower feature level cannot open the cluster's data afterwards. Without this command, the level
    rises three days after the last master was upgraded.
    """
    config = load(data_dir)
    require_master(config)
    _raise_level(config)
    _update_traefik(config)


def _raise_level(config: Config) -> None:
    hint = "upgrade and start every master, and try again; `knarr host remove` removes one that is lost"
    with translate_api_errors("cannot finish the upgrade", hint):
        try:
            levels = call(config, "POST", "/knarr/v1/upgrade/finish", {})
        except NotFound:
            raise Refusal("this master still runs the previous release", "restart knarr on it") from None
    if levels["level"] == levels["previousLevel"]:
        echo(f"the feature level is already {levels['level']}, and nothing is held back")
    else:
        echo(f"the feature level has risen from {levels['previousLevel']} to {levels['level']}")


def _update_traefik(config: Config) -> None:
    with translate_api_errors("cannot read the state of ingress"):
        outdated = ingress_status.status(config).get("outdated")
    if outdated is None:
        return
    if outdated["isPinned"]:
        echo(f"warning: {outdated['message']}; {outdated['hint']}")
        return
    echo(f"{outdated['message']}: updating it")
    install.enable(config, {}, None, echo)
    ingress_status.wait_until_serving(config, _TRAEFIK_SECONDS_MAX, echo)
    echo("Traefik is up to date")
