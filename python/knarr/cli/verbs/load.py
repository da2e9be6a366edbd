"""knarr load: runs load tests against any Kubernetes API server, and checks Kubernetes' service levels."""

import json
import os
from pathlib import Path
lazy import asyncio
lazy import logging

import click
from click.core import ParameterSource

from knarr.cli.global_flags import connection_flags, given_flags, open_connection
from knarr.cluster.lifecycle import say_on_stderr
from knarr.cluster.refusal import Refusal
from knarr.kits.system.presence import is_dir
from knarr.kits.text.printing import echo, print_data
lazy from knarr.client.kubeconfig import ConfigError, Connection, NoKubeconfigError
lazy from knarr.load import html_report, report
lazy from knarr.load.remove import clean
lazy from knarr.load.run import run
lazy from knarr.load.scenario import load_scenario


@click.command()
@click.argument("scenario", metavar="SCENARIO|FILE | compare A B | clean", nargs=-1, required=True)
@connection_flags
@click.option("--nodes", type=click.IntRange(0), help="Number of hollow nodes. 0: use the cluster's own nodes.")
@click.option("--watches", type=click.IntRange(1), help="Number of watches per hollow node. A real node has 18.")
@click.option("--profile", type=click.Choice(["kubelet", "agent"]), help="What the hollow nodes imitate.")
@click.option(
    "--rate", type=click.FloatRange(0, min_open=True), help="Requests per second, for steps that do not set it."
)
@click.option(
    "--duration",
    type=click.FloatRange(0, min_open=True),
    metavar="SECONDS",
    help="How long a step lasts, for steps that do not set it.",
)
@click.option("--count", type=click.IntRange(1), help="Number of objects or watches, for steps that do not set it.")
@click.option("-o", "--output", type=click.Choice(["table", "json"]), default="table", show_default=True)
@click.option("--html", metavar="FILE", help="Also write an HTML page with the latencies over time.")
@click.option("--yes-load-this-server", is_flag=True, help="Run even if the cluster has workloads.")
@click.pass_context
def command(
    context: click.Context,
    /,
    scenario: tuple[str, ...],
    output: str,
    html: str | None,
    yes_load_this_server: bool,
    **given: float | str | None,
) -> None:
    """Run a load test against a Kubernetes API server, and check Kubernetes' service levels.

    Included scenarios: churn, density, failover, list-storm, operator, rollout, watch-storm, workloads. The exit code
    is 1 if a level is missed, or the result is inconclusive. `compare` shows two results of `-o json` side by side.
    `clean` removes what killed runs have left behind."""
    flags = [name for name in context.params if context.get_parameter_source(name) is ParameterSource.COMMANDLINE]
    if scenario[0] == "compare":
        if len(scenario) != 3 or not {*flags} <= {"scenario", "html"} or given_flags():
            raise click.UsageError("compare takes two files, and no option but --html")
        results = report.load_result(scenario[1]), report.load_result(scenario[2])
        echo(report.format_comparison(*results))
        if html is not None:
            Path(html).write_text(html_report.comparison_page(*results))
        return
    if scenario[0] == "clean":
        if len(scenario) != 1 or {*flags} & {"output", "html", "yes_load_this_server", *given}:
            raise click.UsageError("clean takes no argument, and only the options of the connection")
        _clean()
        return
    if len(scenario) != 1:
        raise click.UsageError("only one scenario can run at a time")

    chosen = load_scenario(scenario[0], {name: value for name, value in given.items() if value is not None})
    connection = _connect()
    if html is not None and (is_dir(Path(html)) or not os.access(Path(html).absolute().parent, os.W_OK)):
        raise Refusal(f"{html} cannot be written", "name a file in an existing, writable folder")
    logging.getLogger("knarr").addHandler(logging.NullHandler())  # Hide logs: failures are in the result.
    held = False

    def show(result: report.Result) -> None:
        nonlocal held
        held = result["held"]
        if html is not None:
            Path(html).write_text(html_report.render_page(result))
        print_data(json.dumps(result) if output == "json" else report.format_result(result))

    asyncio.run(run(chosen, connection, say_on_stderr, show, yes_load_this_server))
    context.exit(0 if held else 1)


def _clean() -> None:
    asyncio.run(clean(_connect(), say_on_stderr))


def _connect() -> Connection:
    try:
        return open_connection(local=False)
    except NoKubeconfigError:
        hint = "name one with --kubeconfig or KUBECONFIG; `knarr status` shows that of this host's cluster"
        raise Refusal("no kubeconfig names the server to put load on", hint) from None
    except ConfigError as error:
        raise Refusal(str(error)) from None  # The message includes a hint.
