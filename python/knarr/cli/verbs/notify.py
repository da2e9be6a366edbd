"""knarr notify: sends a test message to the receivers of fault notifications."""

import click

from knarr.cli import options
from knarr.cluster import startup
from knarr.cluster.config import Config, load
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision.processes import supervisor_of
from knarr.kits.text.printing import echo
from knarr.notifications import trial


@click.group()
def command() -> None:
    """Try the receivers that this master reports faults to."""


@command.command()
@options.data_dir
def test(data_dir: str | None) -> None:
    """Send a message to notify-url and notify-command, and request heartbeat-url."""
    config = load(data_dir)
    _require_current_settings(config, startup.preview_config(options.merge_settings(data_dir, {}), lambda _: None))
    trial.adopt_supervisor_environment(config)
    failed = []
    for setting, error in trial.try_receivers(config):
        echo(f"{setting:<16}{f'FAILED: {error}' if error else 'ok'}")
        if error:
            failed.append(setting)
    if supervisor_of(config) is None:
        options.warn("warning: knarr is not running on this host, so it reports nothing; start it with `knarr up`")
    if failed:
        hint = "check the receiver; after a change of a setting, restart knarr on this host"
        raise Refusal(f"the test failed for {' and '.join(failed)}", hint)


def _require_current_settings(saved: Config, configured: Config) -> None:
    """Refuse to test receivers whose settings have changed since knarr started.

    The test would reach the old receivers, but the user would believe that the new receivers had been tested.
    """
    for field in ("notify_url", "notify_command", "heartbeat_url"):
        if getattr(saved, field) != getattr(configured, field):
            message = f"the configuration file has another {field.replace('_', '-')} than knarr was started with"
            raise Refusal(message, "restart knarr on this host, and test again")
