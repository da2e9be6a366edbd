"""knarr certs: shows when this host's certificates expire, and renews them."""

import click

from knarr.cli import options
from knarr.cluster.config import load
from knarr.kits.text.printing import echo
from knarr.kits.text.timestamps import format_time
lazy from knarr.cluster.pki import renewal
lazy from knarr.cluster.pki.renewal import list_certificates

EXTENDED_HINT = (
    "the CA was extended, and all hosts and pods get it from this master while it runs."
    " Then restart pods that read the CA only at their start, and replace copies of admin.conf"
)


@click.group()
def command() -> None:
    """Show and renew this host's certificates. A running `knarr up` renews them automatically."""


@command.command()
@options.data_dir
@options.json_output
def status(data_dir: str | None, output: str | None) -> None:
    """Show when each certificate expires."""
    found = list_certificates(load(data_dir))
    if output == "json":
        return options.print_json([{"name": each.name, "expires": format_time(each.expires)} for each in found])
    width = max(map(len, ["CERTIFICATE", *(each.name for each in found)]))
    echo(f"{'CERTIFICATE':<{width}}  {'EXPIRES':<22}LEFT")
    for each in found:
        echo(f"{each.name:<{width}}  {format_time(each.expires)}  {each.days}d")


@command.command()
@options.data_dir
@click.option("--due", is_flag=True, help="Only those with less than a third of their lifetime left.")
def renew(data_dir: str | None, due: bool) -> None:
    """Renew the certificates. Running processes load them within a minute, without a restart."""
    names = renewal.renew(load(data_dir), due)
    echo(f"renewed: {', '.join(names)}" if names else "no certificate needs renewal")
    if "ca" in names:
        echo(EXTENDED_HINT)
