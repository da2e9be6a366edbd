"""knarr ranges: shows and extends the address ranges of pods."""

import click

from knarr.cli import options
from knarr.cli.confirmation import confirm_on_terminal
from knarr.cluster import ipv6_addition, pod_ranges
from knarr.cluster.config import load
from knarr.cluster.refusal import Refusal
from knarr.kits.text.printing import echo


@click.group()
def command() -> None:
    """List the address ranges of pods, and add more to the running cluster."""


@command.command("list")
@options.data_dir
def list_(data_dir: str | None) -> None:
    """List the ranges, how many nodes use each, and how many can."""
    uses = pod_ranges.list_ranges(load(data_dir), options.warn)
    width = max(21, *(len(str(each.network)) + 3 for each in uses))
    echo(f"{'RANGE':<{width}}{'NODES':<8}CAPACITY")
    for each in uses:
        echo(f"{each.network!s:<{width}}{each.nodes:<8}{each.capacity}")


@command.command()
@options.data_dir
@click.option("--restore", is_flag=True, help="The range was added before and lost; nodes still have their parts.")
@click.option("--services", metavar="CIDR", help="An IPv6 range for Services. The first IPv6 pod range needs one.")
@click.option(
    "--node-cidr-mask-size-ipv6",
    "node_prefix",
    type=int,
    metavar="BITS",
    help="The prefix length of each node's part of the IPv6 ranges.  [default: 64]",
)
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.argument("cidr")
def add(
    data_dir: str | None, restore: bool, services: str | None, node_prefix: int | None, yes: bool, cidr: str
) -> None:
    """Add a pod range, such as 10.245.0.0/16. New nodes get their part of it once the earlier ranges are full.

    A range cannot be removed, so the command asks on a terminal.

    To add IPv6: knarr ranges add fd00:10:244::/56 --services fd00:10:96::/112"""

    def confirm(risks: list[str]) -> None:
        for risk in risks:
            options.warn(f"warning: {risk}")
        if not yes:
            confirm_on_terminal("Continue?")

    if "," in cidr:
        raise Refusal(f"{cidr!r} is more than one range", "add one pod range at a time; for Services, use --services")
    if ":" in cidr:
        request = ipv6_addition.Request(cidr, services, node_prefix, restore)
        echo("\n".join(ipv6_addition.add(load(data_dir), request, options.warn, confirm)))
        return
    if services is not None or node_prefix is not None:
        message = f"{'--services' if services is not None else '--node-cidr-mask-size-ipv6'} needs an IPv6 pod range"
        raise Refusal(message, "leave it out; for more IPv4 addresses of Services, create a ServiceCIDR")
    added = pod_ranges.add(load(data_dir), cidr, options.warn, restore, confirm)
    echo(f"pod range {added.network} added; its capacity in nodes is {added.capacity}")
