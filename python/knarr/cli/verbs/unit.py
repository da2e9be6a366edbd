"""knarr unit: prints a systemd unit."""

import click

from knarr.cli import options
from knarr.cluster.config import resolve_data_dir, saved_settings
from knarr.cluster.supervision import systemd_unit
from knarr.cluster.supervision.processes import knarr_command as program
from knarr.kits.text.printing import print_data


@click.command()
@options.data_dir
def command(data_dir: str | None) -> None:
    """Print a systemd unit that starts knarr at boot, and restarts it when it is killed.

    Packages include it. The proxy variables of this shell are saved for it, if the cluster exists.

    \b
    knarr unit > /etc/systemd/system/knarr.service
    systemctl enable --now knarr
    """
    directory = resolve_data_dir(data_dir)
    if saved_settings(directory):
        systemd_unit.save_proxies(directory)
    print_data(systemd_unit.render(program(), directory), nl=False)
