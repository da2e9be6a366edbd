"""knarr ingress: installs and removes the ingress controller."""

from pathlib import Path

import click

from knarr.cli import options
from knarr.cluster.config import load
from knarr.ingress.settings import IMAGE
from knarr.kits.text.printing import echo
lazy from knarr.ingress import install
lazy from knarr.ingress.crashes import find_crash
lazy from knarr.ingress.options import parse_options, parse_traefik_args
lazy from knarr.status import ingress_status


@click.group()
def command() -> None:
    """Serve Ingresses and Gateways on ports 80 and 443."""


@command.command()
@options.data_dir
@click.option("--acme-email", metavar="ADDRESS", help="Get certificates by ACME. This accepts the server's terms.")
@click.option("--acme-server", metavar="URL", help="The ACME server's directory.  [default: Let's Encrypt]")
@click.option("--acme-ca", metavar="FILE", help="The CA of that server's certificate.  [default: the public CAs]")
@click.option("--address", metavar="IPV4[,IPV6]", help="An address of load-balancer-pool, or two.  [default: any]")
@click.option("--node-selector", metavar="KEY=VALUE,...", help="Run only on nodes with these labels.  [default: all]")
@click.option("--trusted-proxies", metavar="CIDR,...", help="Keep the X-Forwarded headers of these.  [default: none]")
@click.option("--proxy-protocol", metavar="CIDR,...", help="Accept the PROXY protocol from these.  [default: none]")
@click.option(
    "--traefik-arg",
    multiple=True,
    metavar="NAME=VALUE",
    help="A further option of Traefik; repeatable. Together they replace the earlier ones.",
)
@click.option("--image", metavar="IMAGE", help=f"Traefik's image.  [default: {IMAGE}]")
@click.option("--gateway-api/--no-gateway-api", default=None, help="Serve Gateways too.  [default: on]")
@click.option("--gateway-crds", metavar="PATH", help="A file or directory with their CRDs.  [default: download them]")
@click.option(
    "--timeout",
    type=click.IntRange(0),
    default=300,
    metavar="SECONDS",
    help="How long to wait until it serves; 0 does not wait.  [default: 300]",
)
def enable(
    data_dir: str | None,
    gateway_api: bool | None,
    gateway_crds: str | None,
    traefik_arg: tuple[str, ...],
    timeout: int,
    **flags: str | None,
) -> None:
    """Install or update Traefik. An option keeps its last value unless it is given; `none` resets it."""
    if gateway_crds and gateway_api is False:
        raise click.UsageError("--gateway-crds contradicts --no-gateway-api")
    changes = parse_options(flags)
    if traefik_arg:
        changes["traefik_args"] = parse_traefik_args(traefik_arg)
    if gateway_crds or gateway_api is not None:
        changes["gateway_api"] = gateway_api is not False
    config = load(data_dir)
    settings = install.enable(config, changes, Path(gateway_crds) if gateway_crds else None, echo)
    if not timeout:
        echo("ingress is enabled; `knarr status` shows when it serves")
        return

    def report_delay(cause: str) -> None:
        echo(cause)
        if crash := find_crash(config):
            raise crash

    echo("\n".join(ingress_status.lines(ingress_status.wait_until_serving(config, timeout, report_delay))))
    tls = ",tls=web-tls' --annotation kubernetes.io/tls-acme=true" if settings.acme_email else "'"
    echo(f"next        knarr create ingress web --class traefik --rule 'HOST/*=SERVICE:PORT{tls}")


@command.command()
@options.data_dir
def disable(data_dir: str | None) -> None:
    """Remove Traefik. CRDs, routes, certificates and the options stay."""
    was_enabled = install.disable(load(data_dir))
    echo("ingress is disabled; CRDs, routes and certificates stay" if was_enabled else "ingress is not enabled")
