"""knarr check: probes whether this host can run a node."""

from typing import Any

import click

from knarr import checks
from knarr.checks.result import Result
from knarr.cli import options
from knarr.cli.colors import highlight
from knarr.cluster import startup
from knarr.cluster.refusal import Refusal
from knarr.kits.text.printing import echo
from knarr.status.sources import host_checks


@click.command()
@options.data_dir
@options.host_settings
@options.json_output
def command(data_dir: str | None, output: str | None, **given: Any) -> None:
    """Check this host and its settings, and show how to fix each problem.

    It changes nothing. The exit code is 1 if there is an error or a check cannot be made, and 0 if there are only
    warnings.
    """
    config = startup.preview_config(options.merge_settings(data_dir, given), options.warn)
    results = checks.run(config, host_checks(config))
    failed = list(dict.fromkeys(name for name, result in results if result.status == "error"))
    if output == "json":
        options.print_json({"ok": not failed, "checks": [_row(name, each) for name, each in results]})
    else:
        for name, result in results:
            echo(f"{result.status:9}{name:15}{result.message}", painter=highlight)
            if result.fix:
                echo(f"{'':24}fix: {result.fix}", painter=highlight)
    if failed:
        raise Refusal(f"these checks failed: {', '.join(failed)}", "apply the fixes, then run `knarr check` again")


def _row(name: str, result: Result) -> dict[str, Any]:
    row = {"name": name, "status": result.status, "message": result.message, "fix": result.fix}
    if finding := result.finding:
        return {**row, "code": finding.reason, "fields": dict(finding.fields)}
    return row
